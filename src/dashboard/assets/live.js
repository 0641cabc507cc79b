// The one event stream of a page. It greys the page when the node is silent, and renews the parts that are marked `data-fresh`.

import { load, replace, setClock } from "./parts.js";

const STALE_MS = 3000;
const CONNECT_MS = 2000;
/** A connection that is silent for so long is replaced: its other end may be gone without a word. */
const SILENT_MS = 10000;
const FORECAST_MS = 60000;
const CHECK_MS = 250;

const url = document.body.dataset.events;
const everySecs = document.querySelector("[data-every-secs]")?.dataset.everySecs ?? 0;
const now = () => performance.now();

/** Does something from time to time, never twice at once. Viewers are spread, so that they do not all ask together. */
function repeated(everyMs, work) {
  const later = () => now() + everyMs * (0.75 + Math.random() / 2);
  let [nextMs, isBusy] = [later(), false];
  return {
    soon(withinMs = 1000) {
      nextMs = Math.min(nextMs, now() + Math.random() * withinMs);
    },
    async check() {
      if (!everyMs || isBusy || now() < nextMs) return;
      [nextMs, isBusy] = [later(), true];
      await work().finally(() => (isBusy = false));
    },
  };
}

/** Shows the page anew, for its login form or to say that its task is gone. */
const leave = () => location.replace(location.pathname + location.search);

const page = repeated(everySecs * 1000, async () => {
  const loaded = await load(location.href);
  if (loaded?.status === 404) leave();
  for (const part of document.querySelectorAll("[data-fresh]")) replace(part, loaded);
});

const forecast = repeated(FORECAST_MS, async () => {
  for (const part of document.querySelectorAll("[data-from]")) replace(part, await load(part.dataset.from));
});

export function follow(showActivity) {
  let [source, state, heardMs, connectedMs] = [null, null, now(), -Infinity];
  const onActivity = (activity) => {
    const newState = JSON.stringify([activity.problems, activity.groups_without_leader, activity.changes, activity.pending > 0]);
    if (state && state !== newState) [page, forecast].forEach((part) => part.soon());
    state = newState;
    document.getElementById("unled")?.toggleAttribute("hidden", !activity.groups_without_leader);
    showActivity(activity);
  };
  const close = () => {
    source?.close();
    source = null;
  };
  const connect = () => {
    close();
    [source, connectedMs] = [new EventSource(url), now()];
    source.addEventListener("activity", ({ data }) => onActivity(JSON.parse(data)));
    source.addEventListener("tick", ({ data }) => {
      if (now() - heardMs > STALE_MS) page.soon();
      heardMs = now();
      setClock(JSON.parse(data).at);
    });
    source.onerror = async () => {
      close();
      if ((await load("/v1/whoami"))?.status === 401) leave();
    };
  };
  const check = () => {
    // A browser has six connections to a host for all of its tabs.
    if (document.hidden) return close();
    if (source ? now() - Math.max(heardMs, connectedMs) > SILENT_MS : now() - connectedMs > CONNECT_MS) connect();
    const isStale = now() - heardMs > STALE_MS;
    document.body.classList.toggle("silent", isStale);
    document.getElementById("stale").hidden = !isStale;
    if (!isStale) [page, forecast].forEach((part) => part.check());
  };
  document.addEventListener("visibilitychange", () => {
    [heardMs, connectedMs] = [now(), -Infinity];
    check();
  });
  addEventListener("pagehide", close);
  forecast.soon(0);
  check();
  setInterval(check, CHECK_MS);
}
