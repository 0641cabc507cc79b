// The keyboard shortcuts. The dialog in the frame of the pages lists them.

const PAGES = { go: "/", gs: "/schedules", gt: "/timers", gr: "/runs", gf: "/runs", gc: "/cluster", n: "/new" };
let before = "";

const help = () => document.getElementById("keys")?.showModal();
const search = document.querySelector("[role=search] input");

/** Follows the link of the navigation, which has the namespace, and is missing if the token may not go there. */
function go(path) {
  const link = [...document.querySelectorAll("nav a, header a.button")].find((link) => link.pathname === path);
  if (link) location.assign(link.href);
}

document.addEventListener("keydown", (event) => {
  if (event.key === "k" && (event.ctrlKey || event.metaKey) && search) return event.preventDefault(), search.focus();
  if (event.ctrlKey || event.metaKey || event.altKey || event.target.closest("input, textarea, select, dialog")) return;
  const path = PAGES[before + event.key];
  before = event.key === "g" ? "g" : "";
  if (path) go(path);
  else if (event.key === "?") help();
  else if (event.key !== "/") return;
  else search?.focus();
  event.preventDefault();
});
document.getElementById("help")?.addEventListener("click", help);
if (location.hash === "#search") search?.focus();
