// @ts-check
// Shows the question before an action as a dialog instead of a page, and closes the menus of the frame.

import { load } from "./parts.js";

/**
 * @param {HTMLFormElement} form
 * @param {HTMLElement | null} button
 * @returns {Promise<void>}
 */
async function ask(form, button) {
  const url = new URL(form.action);
  for (const [name, value] of new FormData(form, button)) url.searchParams.set(name, String(value));
  // The key makes Back safe if the question is a page. Each dialog is a new question, and gets a new key.
  url.searchParams.delete("key");
  const question = (await load(url, false))?.page.getElementById("question");
  // The page says what went wrong.
  if (!question) return location.assign(url);
  document.getElementById("asking")?.remove();
  const dialog = Object.assign(document.createElement("dialog"), { id: "asking" });
  dialog.setAttribute("aria-labelledby", "question-title");
  dialog.setAttribute("aria-describedby", "question-effect");
  dialog.append(question);
  dialog.addEventListener("close", () => dialog.remove());
  dialog.querySelector("[data-close]")?.addEventListener("click", (event) => {
    event.preventDefault();
    dialog.close();
  });
  document.body.append(dialog);
  dialog.showModal();
}

/**
 * @param {Node | null} except
 * @returns {void}
 */
function closeMenus(except) {
  for (const menu of document.querySelectorAll("details.menu[open]")) {
    if (menu.contains(except)) continue;
    if (menu.contains(document.activeElement)) menu.querySelector("summary")?.focus();
    menu.removeAttribute("open");
  }
}

document.addEventListener("submit", (event) => {
  if (!(event.target instanceof HTMLFormElement && event.target.matches("#ask"))) return;
  event.preventDefault();
  void ask(event.target, event.submitter);
});
document.addEventListener("click", ({ target }) => closeMenus(target instanceof Node ? target : null));
document.addEventListener("keydown", ({ key }) => key === "Escape" && closeMenus(null));
