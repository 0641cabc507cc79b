// @ts-check
// Many checkboxes at once: "Select all" for failed runs and for tasks, and the arrow keys in a calendar's year.

/** @type {Record<string, number | undefined>} */
const STEPS = { ArrowLeft: -1, ArrowRight: 1, ArrowUp: -7, ArrowDown: 7 };

/**
 * @param {Element | null | undefined} within
 * @returns {HTMLInputElement[]}
 */
const boxes = (within) => [...(within?.querySelectorAll("input") ?? [])].filter((box) => box.type === "checkbox");

// A refresh replaces the boxes, so each listener is on the element around them.
const failures = document.getElementById("open-failures");
failures?.addEventListener("change", ({ target }) => {
  if (!(target instanceof HTMLInputElement)) return;
  const group = target.closest(".group");
  if (target.name !== "fire") {
    // A run in doubt is retried only if its own box is checked, because its work may be done.
    for (const box of boxes(group ?? failures)) box.checked = target.checked && !("inDoubt" in box.dataset);
  }
  // The box of a group stands for all its runs, so it must not stay checked without one of them.
  if (!target.checked) for (const above of [boxes(group)[0], boxes(failures)[0]]) if (above) above.checked = false;
});

const list = document.getElementById("list");
list?.addEventListener("change", ({ target }) => {
  const [all, ...tasks] = boxes(list);
  if (!all) return;
  if (target === all) for (const box of tasks) box.checked = all.checked;
  else all.checked = tasks.every((box) => box.checked);
});

// Back from the review then finds the same tasks ticked, wherever they are in the list by then.
const selection = document.getElementById("selection");
selection?.addEventListener("submit", () => {
  const url = new URL(location.href);
  url.searchParams.delete("selected");
  for (const box of boxes(list)) if (box.checked && box.name) url.searchParams.append("selected", box.value);
  history.replaceState(null, "", url);
});

// The year is one stop of the Tab key.
const days = boxes(document.querySelector(".year"));
days.forEach((day, index) => {
  day.tabIndex = index === 0 ? 0 : -1;
  day.addEventListener("focus", () => days.forEach((other) => (other.tabIndex = other === day ? 0 : -1)));
  day.addEventListener("keydown", (event) => {
    const step = STEPS[event.key];
    if (!step) return;
    event.preventDefault();
    days[index + step]?.focus();
  });
});
