// The form of a new task: shows the schedule in words while somebody types it.

import { load, replace } from "./parts.js";

const PAUSE_MS = 250;
const NAMES = ["kind", "value", "timezone", "jitter", "id"];
const EXAMPLES = { after: "30m", every: "1h", cron: "0 1 * * *", at: "2030-01-01T08:00:00Z" };
const form = document.getElementById("new");
const { kind, value, timezone } = form.elements;
let latest;

function fitToKind() {
  value.placeholder = EXAMPLES[kind.value];
  timezone.parentElement.hidden = !["cron", "at"].includes(kind.value);
}

async function preview() {
  const [own, url] = [latest, new URL(form.action)];
  for (const name of NAMES) url.searchParams.set(name, form.elements[name].value);
  const loaded = await load(url);
  // A slow answer must not replace that to a later keystroke.
  if (own === latest) replace(document.getElementById("preview"), loaded);
}

function changed() {
  fitToKind();
  clearTimeout(latest);
  latest = setTimeout(preview, PAUSE_MS);
}

const zones = Object.assign(document.createElement("datalist"), { id: "zones" });
zones.append(...Intl.supportedValuesOf("timeZone").map((zone) => new Option(zone)));
form.append(zones);
timezone.setAttribute("list", zones.id);
form.addEventListener("input", ({ target }) => NAMES.includes(target.name) && changed());
fitToKind();
// Somebody has typed before this script was there.
if (value.value !== value.defaultValue) changed();
