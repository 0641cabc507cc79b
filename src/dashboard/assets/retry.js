// @ts-check
// Continues a bulk retry to its end, so that the visitor need not press Continue after every few pages.

const TIMEOUT_MS = 60_000;

/**
 * Submits the form, and returns the form in the response, or `null` if there is none.
 * @param {HTMLFormElement} form
 * @returns {Promise<HTMLElement | null>}
 */
async function submit(form) {
  const body = new URLSearchParams();
  for (const [name, value] of new FormData(form)) body.append(name, String(value));

  try {
    const signal = AbortSignal.timeout(TIMEOUT_MS);
    const response = await fetch(form.action, { method: "POST", headers: { accept: "text/html" }, body, signal });
    // The last response comes from the result's own URL, which a reload should show.
    if (response.redirected) history.replaceState(null, "", response.url);
    return new DOMParser().parseFromString(await response.text(), "text/html").getElementById(form.id);
  } catch {
    return null;
  }
}

/**
 * @param {HTMLFormElement} form
 * @returns {Promise<void>}
 */
async function continueToEnd(form) {
  while (form.querySelector("[data-automatic]")) {
    form.querySelector("button")?.setAttribute("disabled", "");
    const next = await submit(form);
    if (!next) break;
    form.replaceChildren(...next.childNodes);
  }

  // The form of a finished retry has neither of these elements.
  form.querySelector("button")?.removeAttribute("disabled");
  form.querySelector("#interrupted")?.removeAttribute("hidden");
}

const progress = document.getElementById("retry-progress");
if (progress instanceof HTMLFormElement) void continueToEnd(progress);
