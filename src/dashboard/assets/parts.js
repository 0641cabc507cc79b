// Replaces parts of the page by newer ones from the node, and keeps relative times up to date.

import { updateOutput } from "./output.js";
import { isSelected, keepingPlace, setText } from "./reading.js";

const TIMEOUT_MS = 15000;
const UNITS = [[86400, "day"], [3600, "hour"], [60, "minute"], [1, "second"]];
const language = document.documentElement.lang;
const relative = new Intl.RelativeTimeFormat(language);
const NOW = new Intl.RelativeTimeFormat(language, { numeric: "auto" }).format(0, "second");
// The node's clock decides what is due, whatever the viewer's says.
let nodeMs = Number(document.body.dataset.now);
let offsetMs = nodeMs - Date.now();
/** A test clock reports the same time twice, and must not be counted forward between its reports. */
let isFrozen = false;

export function setClock(at) {
  isFrozen = Date.parse(at) === nodeMs;
  nodeMs = Date.parse(at);
  offsetMs = nodeMs - Date.now();
}

export function showTimes() {
  const nowMs = isFrozen ? nodeMs : Date.now() + offsetMs;
  for (const time of document.querySelectorAll("time")) {
    const at = Date.parse(time.dateTime);
    const seconds = (at - nowMs) / 1000;
    const [size, unit] = UNITS.find(([size]) => Math.abs(seconds) >= 1.5 * size) ?? UNITS.at(-1);
    // A due time that has passed since the page came was most likely fired: it must not look overdue.
    time.wasAhead ??= seconds > -1 && !time.closest("[data-past]");
    const distance = Math.sign(seconds) * Math.round(Math.abs(seconds) / size);
    const text = !distance || (time.wasAhead && seconds < 0) ? NOW : relative.format(distance, unit);
    setText(time, text);
  }
}

/** Gives each cell the name of its column: a phone shows rows as cards. */
export function labelCells() {
  for (const cell of document.querySelectorAll("table:not(.matrix) td:not([colspan])")) {
    cell.dataset.label = cell.closest("table").rows[0].cells[cell.cellIndex].textContent;
  }
}

/** A page and its status; `null` without an answer. With a `body`, it submits a form. */
export async function load(url, isRefresh = true, body = undefined) {
  try {
    const headers = { accept: "text/html", ...(isRefresh && { "xcron-refresh": "true" }) };
    const answer = await fetch(url, { method: body ? "POST" : "GET", body, headers, signal: AbortSignal.timeout(TIMEOUT_MS) });
    return { status: answer.status, page: new DOMParser().parseFromString(await answer.text(), "text/html") };
  } catch {
    return null;
  }
}

/** Nothing changes under the hands of somebody who types, ticks or selects. */
function isInUse(part) {
  if (document.querySelector("dialog[open]")) return true;
  return part.querySelector(":checked, :is(input:not([type=checkbox]), textarea, select):focus, :active") || isSelected(part);
}

/** The words with which a part states how things stand. Times and progress are not among them. */
const claims = (part) => [...part.querySelectorAll(".badge, .tag, .key, h2, button")].map((element) => element.textContent).join();

/** A part that has the keyboard's focus or an opened section is replaced only when what it claims is no longer true. */
function mayBeReplaced(part, newer) {
  if (isInUse(part)) return false;
  return !part.querySelector("details[open], :focus-visible") || claims(part) !== claims(newer);
}

/** Replaces a part by that of the loaded page, or greys it if that has none. */
export function replace(part, loaded) {
  const newer = loaded?.page.getElementById(part.id);
  const isKnown = newer && !("unknown" in newer.dataset);
  part.classList.toggle("stale", !isKnown);
  if (!isKnown) return;

  if (part.id === "output") {
    part.classList.toggle("stale", !updateOutput(part, newer));
  } else if (mayBeReplaced(part, newer)) {
    keepingPlace(part, () => {
      part.replaceChildren(...newer.childNodes);
      labelCells();
    });
  }
  showTimes();
}
