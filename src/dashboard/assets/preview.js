// The form of a task: shows the schedule in words while somebody types it.

import { load, replace } from "./parts.js";

const PAUSE_MS = 250;
const NAMES = `kind cron every every_from fixed_delay at after any timezone calendar on_holiday jitter dialect business_day anchor start_at end_at max_runs
  exclude id`.split(/\s+/);
const form = document.getElementById("edit");
const { timezone } = form.elements;
let latest;

async function preview() {
  const [own, url] = [latest, new URL(form.dataset.preview, location)];
  for (const [name, value] of new FormData(form)) if (NAMES.includes(name)) url.searchParams.set(name, value);
  const loaded = await load(url);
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
form.addEventListener("input", ({ target }) => NAMES.includes(target.name) && changed());
// Somebody has typed before this script was there.
if ([...form.querySelectorAll("input")].some((input) => input.value !== input.defaultValue)) changed();
