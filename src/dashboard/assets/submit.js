// @ts-check
// Ignores the second click of a double click on a form without an idempotency key. The browser would show only the
// second response, such as "already exists" in place of a new token's secret.

/** After this long the form can be sent again, because the visitor may have stopped the first request. */
const IGNORE_MS = 5000;
/** @type {{ form: HTMLFormElement, atMs: number } | null} */
let latest = null;

addEventListener("submit", (event) => {
  const form = event.target;
  if (event.defaultPrevented || !(form instanceof HTMLFormElement) || !form.matches("[method=post]:not(:has([name=key]))")) return;

  if (latest?.form === form && event.timeStamp - latest.atMs < IGNORE_MS) event.preventDefault();
  else latest = { form, atMs: event.timeStamp };
});
addEventListener("pageshow", () => (latest = null));
