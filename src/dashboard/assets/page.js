// Starts what a page needs. Every page can be read and used without it.

import "./zone.js";
import "./dialogs.js";
import "./keys.js";
import "./submit.js";
import { follow } from "./live.js";
import { labelCells, showTimes } from "./parts.js";

const WAIT_MS = 1000;

/** The page of a node that starts: it becomes the wanted page as soon as the node serves. */
async function waitForNode() {
  const answer = await fetch("/v1/limits").catch(() => null);
  // Not `reload`, which would send a form again.
  if (answer?.ok) location.replace(location.pathname + location.search);
  else setTimeout(waitForNode, WAIT_MS);
}

async function copy(button) {
  const code = button.previousElementSibling;
  try {
    await navigator.clipboard.writeText(code.textContent);
    button.textContent = button.dataset.copy;
  } catch {
    // Over plain HTTP only pages on loopback have a clipboard.
    getSelection().selectAllChildren(code);
  }
}

document.addEventListener("click", ({ target }) => target.dataset.copy && copy(target));
labelCells();
showTimes();
setInterval(showTimes, 1000);

const has = (id) => document.getElementById(id);
if ("waits" in document.body.dataset) waitForNode();
if (has("preview")) import("./preview.js");
if (has("open-failures") || has("selection") || has("year")) import("./grids.js");
if (has("edit") || has("year")) import("./unsaved.js");
if (has("retry-progress")) import("./retry.js");
if (has("dev")) import("./dev.js");
if (document.body.dataset.events) follow(has("activity") ? (await import("./charts.js")).show : () => {});
