// @ts-check
// Keeps the reader's scroll positions, focus and selection while a page is refreshed.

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
 * Tells a link or button from its neighbours, also from the same button in another row.
 * @param {Element} control
 * @returns {string}
 */
function identityOf(control) {
  const rowLink = control.closest("tr, li, .failure, .group")?.querySelector("a");
  return `${rowLink?.getAttribute("href")} ${control.outerHTML}`;
}

/**
 * Gives the focus to the successor of a control. Without one, the part takes it, so that no key starts another action.
 * @param {HTMLElement} part
 * @param {string} identity
 * @returns {void}
 */
function refocus(part, identity) {
  const successor = [...part.querySelectorAll("a, button, input, summary, [tabindex]")].find((control) => identityOf(control) === identity);
  if (!successor) part.tabIndex = -1;
  (successor instanceof HTMLElement ? successor : part).focus({ preventScroll: true });
}

/**
 * Replaces the content of `part`. Keeps its opened sections, the focus, and the scroll position of each box.
 * @param {HTMLElement} part
 * @param {() => void} replaceContent
 * @returns {void}
 */
export function keepingPlace(part, replaceContent) {
  const positions = [...part.querySelectorAll(SCROLL_BOXES)].map((box) => ({
    left: box.scrollLeft,
    top: box.scrollTop,
    follows: box.scrollTop > 0 && isAtEnd(box),
  }));
  const opened = [...part.querySelectorAll("details")].map((section) => section.open);
  const focused = part.querySelector(":focus");
  const identity = focused && identityOf(focused);

  replaceContent();

  part.querySelectorAll("details").forEach((section, index) => (section.open ||= opened[index] ?? false));
  if (identity) refocus(part, identity);
  part.querySelectorAll(SCROLL_BOXES).forEach((box, index) => {
    const position = positions[index];
    if (position) box.scrollTo(position.left, position.follows ? box.scrollHeight : position.top);
  });
}
