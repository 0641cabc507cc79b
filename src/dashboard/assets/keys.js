// The keyboard shortcuts. The dialog in the frame of the pages lists them.

const PAGES = { go: "/", gt: "/tasks", gf: "/failed", gc: "/cluster", n: "/new" };
let before = "";

const help = () => document.querySelector("dialog")?.showModal();
const search = document.querySelector("[role=search] input");

/** Follows the link of the navigation, which has the namespace, and is missing if the token may not go there. */
function go(path, hash = "") {
  const link = [...document.querySelectorAll("nav a")].find((link) => link.pathname === path);
  if (link) location.assign(link.href + hash);
}

document.addEventListener("keydown", (event) => {
  if (event.ctrlKey || event.metaKey || event.altKey || event.target.closest("input, textarea, select")) return;
  const path = PAGES[before + event.key];
  before = event.key === "g" ? "g" : "";
  if (path) go(path);
  else if (event.key === "?") help();
  else if (event.key !== "/") return;
  else if (search) search.focus();
  else go("/tasks", "#search");
  event.preventDefault();
});
document.getElementById("help")?.addEventListener("click", help);
if (location.hash === "#search") search?.focus();
