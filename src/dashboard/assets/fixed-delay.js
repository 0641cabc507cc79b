// @ts-check
// The task form suggests persistent retries, which a fixed delay refuses. This selects the default policy instead.

const kind = document.querySelector("#edit [name=kind]");
const retry = document.querySelector("#edit [name=retry]");
let wasPersistent = false;

/** @returns {void} */
function adjustRetryPolicy() {
  if (!(kind instanceof HTMLSelectElement && retry instanceof HTMLSelectElement)) return;

  if (kind.value === "fixed_delay") {
    wasPersistent = retry.value === "persistent";
    if (wasPersistent) retry.value = "";
  } else {
    if (wasPersistent && retry.value === "") retry.value = "persistent";
    wasPersistent = false;
  }
}

kind?.addEventListener("change", adjustRetryPolicy);
// The visitor may have chosen the type before this script was loaded.
adjustRetryPolicy();
