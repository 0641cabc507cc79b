// @ts-check
// Keeps the reader's scroll positions and selection while a page is refreshed.

/** The elements of refreshed parts that can have their own scroll bars. */
const SCROLL_BOXES = ".foreign, .table, .pipeline";
/** Scroll positions are fractional on a zoomed page, so a box may stop just short of its end. */
const END_TOLERANCE_PX = 2;

/**
 * @param {Node} node
 * @returns {boolean}
 */
export function isSelected(node) {
  const selection = getSelection();
  return selection !== null && !selection.isCollapsed && selection.containsNode(node, true);
}

/**
 * Sets an element's text, unless that would destroy the selection.
 * @param {Element} element
 * @param {string} text
 * @returns {void}
 */
export function setText(element, text) {
  if (element.textContent !== text && !isSelected(element)) element.textContent = text;
}

/**
 * @param {Element} box
 * @returns {boolean}
 */
export function isAtEnd(box) {
  return box.scrollHeight - box.clientHeight - box.scrollTop <= END_TOLERANCE_PX;
}

/**
 * Replaces the content of `part`, and scrolls each new box to where its predecessor was.
 * @param {Element} part
 * @param {() => void} replaceContent
 * @returns {void}
 */
export function keepingScroll(part, replaceContent) {
  const positions = [...part.querySelectorAll(SCROLL_BOXES)].map((box) => ({
    left: box.scrollLeft,
    top: box.scrollTop,
    follows: box.scrollTop > 0 && isAtEnd(box),
  }));

  replaceContent();

  part.querySelectorAll(SCROLL_BOXES).forEach((box, index) => {
    const position = positions[index];
    if (position) box.scrollTo(position.left, position.follows ? box.scrollHeight : position.top);
  });
}
