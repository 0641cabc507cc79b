// The figures and charts of the cluster's page, from the `activity` events.

import { setText } from "./reading.js";

const SECONDS = 60;
const [TOP, BOTTOM] = [16, 100];
const seconds = new Map();

const grouped = (number, decimals = 0) =>
  number?.toLocaleString("en", { minimumFractionDigits: decimals, maximumFractionDigits: decimals }) ?? "–";
const clock = (secs) => new Date(secs * 1000).toLocaleTimeString("sv", { timeZone: document.body.dataset.zone });

function shape(name, attributes, ...children) {
  const element = document.createElementNS("http://www.w3.org/2000/svg", name);
  for (const [key, value] of Object.entries(attributes)) element.setAttribute(key, value);
  element.append(...children);
  return element;
}

/** The lowest of 1, 2, 3, 4, 5, 6, 8, 10, 15, 20 and so on that is not below the value. */
function roundUp(value) {
  const power = 10 ** Math.floor(Math.log10(Math.max(value, 1)));
  return Math.ceil([1, 1.5, 2, 3, 4, 5, 6, 8, 10].find((factor) => factor * power >= value) * power);
}

/** A bar for each second and series. The highest series comes first, so that the others stand before it. */
function draw(chart, first) {
  const series = chart.dataset.series.split(" ");
  const busy = [...seconds.values()].filter((second) => second.fires);
  const most = roundUp(Math.max(0, ...busy.map((second) => second[series[0]])));
  const bars = busy.map((second) => {
    const x = `${((second.from_secs - first) * 100) / SECONDS}%`;
    const bar = (name) => {
      const height = Math.max(1, (second[name] / most) * (BOTTOM - TOP));
      return shape("rect", { class: name, x, y: BOTTOM - height, width: `${80 / SECONDS}%`, height });
    };
    const values = series.map((name) => grouped(second[name])).reverse();
    return shape("g", {}, shape("title", {}, `${clock(second.from_secs)}: ${values.join(" / ")}`), ...series.map(bar));
  });
  chart.replaceChildren(
    ...[TOP, BOTTOM].map((y) => shape("line", { x2: "100%", y1: y, y2: y })),
    shape("text", { y: TOP - 4 }, grouped(most)),
    shape("text", { y: BOTTOM + 15 }, clock(first)),
    shape("text", { y: BOTTOM + 15, x: "100%", "text-anchor": "end" }, clock(first + SECONDS)),
    ...bars,
  );
}

function showFigures(activity) {
  const numbers = { ...activity, ...activity.minute };
  const texts = { rate: grouped(activity.minute.fires / 60, 1) };
  if (activity.groups_without_leader) texts.pending = `≥ ${grouped(activity.pending)}`;
  for (const place of document.querySelectorAll("[data-figure]")) {
    setText(place, texts[place.dataset.figure] ?? grouped(numbers[place.dataset.figure]));
  }
}

export function show(activity) {
  const first = Math.floor(Date.parse(activity.at) / 1000) - SECONDS;
  for (const second of activity.seconds) {
    // After a restart the node knows less of the past than this page.
    if (second.fires >= (seconds.get(second.from_secs)?.fires ?? 0)) seconds.set(second.from_secs, second);
  }
  for (const at of seconds.keys()) if (at < first || at >= first + SECONDS) seconds.delete(at);
  for (const chart of document.querySelectorAll(".chart")) draw(chart, first);
  showFigures(activity);
}
