// The form of a task: shows its schedule and next runs while somebody types.

import { load, replace } from "./parts.js";

const PAUSE_MS = 250;
const form = document.getElementById("edit");
const { timezone } = form.elements;
let latest;

async function preview() {
  const own = latest;
  const fields = new URLSearchParams(new FormData(form));
  fields.set("do", "preview");
  const loaded = await load(form.getAttribute("action"), false, fields);
  // A slow answer must not replace that to a later keystroke.
  if (own === latest) replace(document.getElementById("preview"), loaded);
}

function changed() {
  clearTimeout(latest);
  latest = setTimeout(preview, PAUSE_MS);
}

const zones = Object.assign(document.createElement("datalist"), { id: "zones" });
zones.append(...Intl.supportedValuesOf("timeZone").map((zone) => new Option(zone)));
form.append(zones);
timezone.setAttribute("list", zones.id);
form.addEventListener("input", changed);
// Somebody has typed before this script was there.
if ([...form.querySelectorAll("input")].some((input) => input.value !== input.defaultValue)) changed();
