// @ts-check
// Updates a job's output on the run's page in place.
//
// The node has only the end of the output. A box that is scrolled to its end shows exactly that tail, and follows it.
// While the reader has scrolled up or selected text, new lines are appended instead, so that nothing moves.

import { isAtEnd, isSelected } from "./reading.js";

/** A box with this many characters takes no more until the reader returns to its end. */
const LENGTH_MAX = 256 * 1024;
const HEADINGS = /^── .*\n/gm;

/** The newest tail that the box shows. */
let shownTail = "";

/**
 * On a task's page, the tail has a heading before each attempt's output, and each output may be cut by itself.
 * Returns the part of the tail that follows the last heading that is shown, or else the whole tail.
 * @param {string} shown
 * @param {string} tail
 * @returns {string}
 */
function afterLastShownHeading(shown, tail) {
  const heading = shown.match(HEADINGS)?.at(-1);
  if (!heading || !tail.includes(heading)) return tail;
  return tail.slice(tail.lastIndexOf(heading) + heading.length);
}

/**
 * Joins the shown text and a newer tail at the lines that they share. Without any, the tail's mark shows the gap.
 * @param {string} shown
 * @param {string} tail
 * @param {string} cutMark
 * @returns {string}
 */
function joined(shown, tail, cutMark) {
  const completeLines = shown.slice(0, shown.lastIndexOf("\n") + 1);
  const newer = afterLastShownHeading(completeLines, tail);
  const text = newer.startsWith(cutMark) ? newer.slice(cutMark.length) : newer;

  for (let end = text.length; end > 0; end--) {
    if (text[end - 1] === "\n" && completeLines.endsWith(text.slice(0, end))) return completeLines + text.slice(end);
  }
  return completeLines + newer;
}

/**
 * Rewrites only the characters from the first difference on, so that a selection before it survives.
 * @param {Element} box
 * @param {string} text
 * @returns {void}
 */
function rewrite(box, text) {
  box.normalize();
  const node = box.firstChild instanceof Text ? box.firstChild : box.appendChild(new Text());
  const shown = node.data;

  let same = 0;
  while (same < shown.length && shown[same] === text[same]) same++;
  node.replaceData(same, shown.length - same, text.slice(same));
}

/**
 * Starts to follow a box that has just appeared.
 * @returns {void}
 */
function startAtEnd() {
  const box = document.querySelector("#output pre");
  shownTail = box?.textContent ?? "";
  box?.scrollTo(0, box.scrollHeight);
}

/**
 * Shows the output of a refreshed page. Returns false if the older text has to stay.
 * @param {HTMLElement} part
 * @param {HTMLElement} newer
 * @returns {boolean}
 */
export function updateOutput(part, newer) {
  const box = part.querySelector("pre");
  const isBeingRead = box !== null && (!isAtEnd(box) || isSelected(box));

  if (!box || part.dataset.attempt !== newer.dataset.attempt) {
    if (isBeingRead || isSelected(part)) return false;

    part.replaceWith(newer);
    startAtEnd();
    return true;
  }

  // After a failover, the new leader has no output until the job sends it again.
  const tail = newer.querySelector("pre")?.textContent;
  if (!tail) return false;

  if (!isBeingRead) {
    rewrite(box, tail);
    box.scrollTo(0, box.scrollHeight);
  } else if (tail !== shownTail) {
    const shown = box.textContent ?? "";
    if (shown.length > LENGTH_MAX) return false;
    rewrite(box, joined(shown, tail, part.dataset.cutMark ?? ""));
  }
  shownTail = tail;

  const age = part.querySelector("#output-age");
  if (age && !isSelected(age)) age.replaceWith(newer.querySelector("#output-age") ?? "");
  return true;
}

startAtEnd();
