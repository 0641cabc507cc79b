// @ts-check
// Lets the browser ask before it leaves a long form whose changes are not saved.

const form = document.querySelector("form#edit, form#year");
let isUnsaved = document.querySelector("#review button, #tested, #unfilled, #error") !== null;

form?.addEventListener("input", () => (isUnsaved = true));
form?.addEventListener("submit", () => (isUnsaved = false));
addEventListener("beforeunload", (event) => isUnsaved && event.preventDefault());
