// Replaces parts of the page by newer ones from the node, and adds the viewer's own time to instants.

const TIMEOUT_MS = 15000;
const UNITS = [[86400, "day"], [3600, "hour"], [60, "minute"], [1, "second"]];
const language = document.documentElement.lang;
const relative = new Intl.RelativeTimeFormat(language, { style: "narrow" });
// Swedish has the order of ISO 8601, like all other instants on the pages.
const local = new Intl.DateTimeFormat("sv", { dateStyle: "short", timeStyle: "medium" });
// The node's clock decides what is due, whatever the viewer's says.
let offsetMs = Number(document.body.dataset.now) - Date.now();

export function setClock(at) {
  offsetMs = Date.parse(at) - Date.now();
}

const inOwnZone = (ms) => `${local.format(ms)} ${local.resolvedOptions().timeZone}`;

export function showTimes() {
  for (const time of document.querySelectorAll("time")) {
    const at = Date.parse(time.dateTime);
    const seconds = (at - Date.now() - offsetMs) / 1000;
    const [size, unit] = UNITS.find(([size]) => Math.abs(seconds) >= 2 * size) ?? UNITS.at(-1);
    // A due time that has passed since the page came was most likely fired: it must not look overdue.
    time.wasAhead ??= seconds > -1;
    time.dataset.distance = time.wasAhead && seconds < 0 ? "" : relative.format(Math.round(seconds / size), unit);
    time.title ||= inOwnZone(at);
  }
  for (const cell of document.querySelectorAll("[data-local]:empty")) {
    cell.textContent = inOwnZone(Number(cell.dataset.local));
  }
}

/** Gives each cell the name of its column: a phone shows rows as cards. */
export function labelCells() {
  for (const cell of document.querySelectorAll("table:not(.matrix) td:not([colspan])")) {
    cell.dataset.label = cell.closest("table").rows[0].cells[cell.cellIndex].textContent;
  }
}

/** A page and its status; `null` without an answer. */
export async function load(url) {
  try {
    const answer = await fetch(url, { headers: { accept: "text/html" }, signal: AbortSignal.timeout(TIMEOUT_MS) });
    return { status: answer.status, page: new DOMParser().parseFromString(await answer.text(), "text/html") };
  } catch {
    return null;
  }
}

/** Nothing changes under the hands of somebody who types, selects, or has opened something. */
function isInUse(part) {
  const selection = getSelection();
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
