// The buttons of `xcron dev`. That program answers `/dev` itself; no node does.

import { setText } from "./reading.js";

const POLL_MS = 1000;
const panel = document.getElementById("dev");
const row = panel.querySelector(".row");

/** Sends a line as if it were typed in the terminal, and shows how things stand then. */
async function send(line) {
  const answer = await fetch("/dev", { method: "POST", body: line }).catch(() => null);
  if (!answer?.ok) return;
  const { nodes, tally } = await answer.json();
  for (const place of panel.querySelectorAll("[data-tally]")) setText(place, tally[place.dataset.tally]);
  nodes.forEach(({ runs, api }, index) => {
    const [number, command] = [index + 1, runs ? "kill" : "restart"];
    const button = row.children[number] ?? row.appendChild(document.createElement("button"));
    button.value = `${command} ${number}`;
    button.textContent = `${panel.dataset[command]} ${number}`;
    button.className = runs ? "danger" : "quiet";
    button.title = api;
  });
}

const poll = () => send("").finally(() => setTimeout(poll, POLL_MS));
row.addEventListener("click", ({ target }) => target.value && send(target.value));
poll();
