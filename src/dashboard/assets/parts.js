// Replaces parts of the page by newer ones from the node, and keeps relative times up to date.

const TIMEOUT_MS = 15000;
const UNITS = [[86400, "day"], [3600, "hour"], [60, "minute"], [1, "second"]];
const language = document.documentElement.lang;
const relative = new Intl.RelativeTimeFormat(language);
const NOW = new Intl.RelativeTimeFormat(language, { numeric: "auto" }).format(0, "second");
// The node's clock decides what is due, whatever the viewer's says.
let offsetMs = Number(document.body.dataset.now) - Date.now();

export function setClock(at) {
  offsetMs = Date.parse(at) - Date.now();
}

export function showTimes() {
  for (const time of document.querySelectorAll("time")) {
    const at = Date.parse(time.dateTime);
    const seconds = (at - Date.now() - offsetMs) / 1000;
    const [size, unit] = UNITS.find(([size]) => Math.abs(seconds) >= 2 * size) ?? UNITS.at(-1);
    // A due time that has passed since the page came was most likely fired: it must not look overdue.
    time.wasAhead ??= seconds > -1;
    const distance = Math.round(seconds / size);
    const text = !distance || (time.wasAhead && seconds < 0) ? NOW : relative.format(distance, unit);
    if (time.textContent !== text) time.textContent = text;
  }
}

/** Gives each cell the name of its column: a phone shows rows as cards. */
export function labelCells() {
  for (const cell of document.querySelectorAll("table:not(.matrix) td:not([colspan])")) {
    cell.dataset.label = cell.closest("table").rows[0].cells[cell.cellIndex].textContent;
  }
}

/** A page and its status; `null` without an answer. */
export async function load(url, isRefresh = true) {
  try {
    const answer = await fetch(url, { headers: { accept: "text/html", ...(isRefresh && { "xcron-refresh": "true" }) }, signal: AbortSignal.timeout(TIMEOUT_MS) });
    return { status: answer.status, page: new DOMParser().parseFromString(await answer.text(), "text/html") };
  } catch {
    return null;
  }
}

/** Nothing changes under the hands of somebody who types, selects, or has opened something. */
function isInUse(part) {
  const selection = getSelection();
  if (document.querySelector("dialog[open]")) return true;
  return part.querySelector("details[open], :focus-visible, :active") || (!selection.isCollapsed && selection.containsNode(part, true));
}

/** Replaces a part by that of the loaded page, or greys it if that has none. */
export function replace(part, loaded) {
  const newer = loaded?.page.getElementById(part.id);
  part.classList.toggle("stale", !newer);
  if (!newer || isInUse(part)) return;
  const scrolled = part.querySelector(".table")?.scrollLeft;
  part.replaceChildren(...newer.childNodes);
  showTimes();
  labelCells();
  if (scrolled) part.querySelector(".table")?.scrollTo(scrolled, 0);
}
