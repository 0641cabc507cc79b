// A run has one state on every page, and a target's page has its pause and limits. The tests share one node on the
// test clock. Each has its own namespace, and only the setup advances the clock.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { createServer } from "node:http";
import { createInterface } from "node:readline";
import { after, before, describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import axe from "axe-core";
import { chromium } from "playwright-core";

const { XCRON_BIN, BROWSER } = process.env;
const ORDERS = ["order-1", "order-2", "order-3"];
/** The headers of each task's latest callback. */
const callbacks = new Map();
/** The tasks whose callbacks succeed. */
const fixed = new Set();
let node, baseURL, browser, target;

const receiver = createServer(({ headers }, response) => {
  const task = headers["xcron-task-id"];
  callbacks.set(task, headers);
  if (headers["xcron-report-url"]) response.writeHead(202).end();
  else response.writeHead(fixed.has(task) ? 200 : 503).end();
});

/** @type {(url: string, body: object, method?: string) => Promise<void>} */
async function post(url, body, method = "POST") {
  const response = await fetch(new URL(url, baseURL), { method, body: JSON.stringify(body) });
  assert.ok(response.ok, await response.text());
}

/** Creates a task in the namespace of its own name, unless another is given. It is due at once and is not retried. */
const create = (id, fields = {}, namespace = id) => post(`/v1/tasks?namespace=${namespace}`, { id, schedule: { after: "0s" }, retry: "none", callback: { url: target }, ...fields });
const job = (completion) => ({ callback: { url: target, completion } });
const report = (id, body, route = "") => post(callbacks.get(id)["xcron-report-url"] + route, body);
const runPath = (id, namespace = id) => `/tasks/${id}/runs/${callbacks.get(id)["webhook-id"]}?namespace=${namespace}`;
const sees = (page, selector, text) => page.locator(selector).filter({ hasText: text }).first().waitFor();
const texts = async (page, selector) => (await page.locator(selector).allTextContents()).map((text) => text.trim());
const numberedLines = (first, last) => Array.from({ length: last - first + 1 }, (_, index) => `line ${first + index} of the ledger\n`).join("");

/** Creates a daily task that is due at `hour`, moves it to noon, and moves it back. */
async function createAndRollBack(id, hour) {
  const schedule = { cron: `0 ${hour} * * *`, timezone: "UTC" };
  fixed.add(id);
  await create(id, { schedule });
  await post(`/v1/tasks/${id}?namespace=${id}`, { schedule: { cron: "0 12 * * *" } }, "PATCH");
  await post(`/v1/tasks/${id}?namespace=${id}`, { schedule }, "PATCH");
}

/** Waits until the task has a running job. */
async function isRunning(id) {
  while (!(await (await fetch(`${baseURL}/v1/tasks/${id}?namespace=${id}`)).json()).running) await sleep(100);
}

/** Opens a page in a browser context of its own, and closes it after the test. */
async function open(context, path) {
  const page = await browser.newPage({ baseURL, locale: "en-US", timezoneId: "UTC" });
  context.after(() => page.close());
  page.setDefaultTimeout(120_000);
  await page.goto(path);
  return page;
}

async function assertAccessible(page) {
  await page.evaluate(axe.source);
  const { violations } = await page.evaluate("axe.run({ resultTypes: ['violations'] })");
  assert.deepEqual(violations.map(({ id }) => id), []);
}

before(async () => {
  await once(receiver.listen(0, "127.0.0.1"), "listening");
  target = `http://127.0.0.1:${receiver.address().port}`;

  const flags = ["--clock", "2100-01-01T00:00:00Z", "--port", "0", "--until-stdin-ends"];
  node = spawn(XCRON_BIN, ["dev", ...flags], { stdio: ["pipe", "pipe", "ignore"] });
  const [line] = await once(createInterface(node.stdout), "line");
  baseURL = `http://${/127\.0\.0\.1:\d+/.exec(line)[0]}`;

  for (const id of ORDERS) await create(id, {}, "repaired");
  await create("resolved");
  await create("timed-out", job({ timeout: "2h" }));
  await create("silent", { ...job({ timeout: "1h", heartbeat: "1m", rerun: true }), retry: { max_attempts: 2, initial_delay: "1d", max_delay: "1d" } });
  await create("stubborn", { retry: { max_attempts: 100, initial_delay: "3m", max_delay: "3m", jitter: "0%" } });
  await createAndRollBack("came-back", 1);
  await createAndRollBack("comes-back", 5);
  await post("/v1/clock/advance", { by: "2h1m" });

  browser = await chromium.launch({ executablePath: BROWSER });
});

after(async () => {
  await browser.close();
  if (node.kill()) await once(node, "close");
  receiver.close();
});

describe("a run", { timeout: 600_000 }, () => {
  test("that a retry has repaired leaves the open failures, and counts once", async (context) => {
    const page = await open(context, "/runs?namespace=repaired");
    for (const id of ORDERS) fixed.add(id);
    await page.check("#select-all");
    await page.getByRole("button", { name: "Retry selected" }).click();

    await sees(page, "#counts", /3 succeeded\s+0 failed/);
    await page.locator("#failures").waitFor({ state: "detached" });
    await page.reload();
    assert.deepEqual(await texts(page, "#list .badge"), ["Repaired", "Repaired", "Repaired"]);
    await assertAccessible(page);

    await page.goto(runPath("order-1", "repaired"));
    assert.deepEqual(await texts(page, "h1 .badge"), ["Repaired"]);
  });

  test("that a person has resolved says so everywhere, with the note", async (context) => {
    const page = await open(context, "/tasks/resolved?namespace=resolved");
    await page.getByRole("button", { name: "Resolve" }).click();
    await sees(page, "dialog h1", /run due at .*00:00:00/);
    await page.fill("dialog [name=note]", "refunded by hand");
    await page.locator("dialog").getByRole("button", { name: "Resolve" }).click();

    await sees(page, "#fires", "refunded by hand");
    assert.deepEqual(await texts(page, "main .badge"), ["Resolved", "Resolved"]);
    assert.equal(await page.getByText("The last run failed").count(), 0);

    await page.goto("/runs?namespace=resolved");
    await sees(page, "#list tr", /Resolved[^]*refunded by hand/);
    await sees(page, "#counts", /0 failed\s+1 resolved/);
  });

  test("is stopping after a cancel, and in doubt if its job says so", async (context) => {
    await create("cancelled", job({ timeout: "1h" }));
    await isRunning("cancelled");
    const page = await open(context, "/tasks/cancelled?namespace=cancelled");
    await page.getByRole("button", { name: "Cancel run" }).click();
    await page.locator("dialog").getByRole("button", { name: "Cancel run" }).click();
    await sees(page, "h1 .badge", "Stopping");

    await report("cancelled", { status: "failed", in_doubt: true });
    await sees(page, "#fires .badge", "In doubt");
    await page.goto("/runs?namespace=cancelled");
    assert.deepEqual(await texts(page, "#list .badge"), ["In doubt"]);
  });

  test("whose due time has come back and succeeded is not shown as cancelled", async (context) => {
    const page = await open(context, "/tasks/came-back?namespace=came-back");
    const rows = await texts(page, "#fires tbody tr");
    assert.ok(rows.some((row) => row.includes("Succeeded")), rows.join());
    assert.deepEqual(rows.filter((row) => row.includes("01:00:00") && !row.includes("Succeeded")), []);
  });

  test("whose due time is scheduled again says that it will be sent", async (context) => {
    const page = await open(context, `/tasks/comes-back/runs/${Date.parse("2100-01-01T05:00:00Z")}?namespace=comes-back`);
    assert.equal(await page.getByText("scheduled again").count(), 1);
  });

  test("that its paused target holds says so on its task's page", async (context) => {
    await post(`/v1/flows/${encodeURIComponent(target)}/pause?namespace=held`, {});
    await create("held");
    const page = await open(context, "/tasks/held?namespace=held");
    assert.deepEqual(await texts(page, "#held"), [`This task’s runs are held, because ${target} is paused.`]);
  });

  test("that was postponed shows its former time", async (context) => {
    await create("moved", { schedule: { at: "2100-01-07T08:00:00Z" } });
    await post("/v1/tasks/moved/touch?namespace=moved", { at: "2100-01-07T09:00:00Z" });
    const page = await open(context, "/tasks/moved?namespace=moved");
    assert.match((await texts(page, ".facts"))[0], /09:00:00.*Moved from .*08:00:00/s);
  });

  test("names how its job ended, not the response 202", async (context) => {
    const page = await open(context, "/tasks/silent?namespace=silent");
    await sees(page, "#in-progress", "Attempt 1 failed: Heartbeat lost.");
    await page.goto(runPath("silent"));
    await sees(page, ".attempt summary", "Heartbeat lost");
  });

  test("has the duration of a job that never reported", async (context) => {
    const page = await open(context, runPath("timed-out"));
    await sees(page, ".facts", /Duration\s*2 h/);
    await sees(page, ".attempt summary", "took 2 h");
  });

  test("says that its first attempts are not shown", async (context) => {
    const page = await open(context, runPath("stubborn"));
    await sees(page, "#attempts", "Earlier attempts that are not shown: 21");
    await sees(page, ".facts", /Duration\s*≥/);
    assert.equal((await texts(page, ".attempt summary b")).at(-1), "41");
  });

  test("that only retries is not mistaken for an empty namespace", async (context) => {
    const page = await open(context, "/?namespace=stubborn");
    assert.equal(await page.getByText("Create your first task").count(), 0);
  });

  test("shows its end while a button has the keyboard's focus", async (context) => {
    await create("focused", job({ timeout: "1h" }));
    await isRunning("focused");
    const page = await open(context, runPath("focused"));
    await page.getByRole("link", { name: "View task" }).focus();
    await page.keyboard.press("Shift+Tab");

    await report("focused", { status: "succeeded" });
    await sees(page, "h1 .badge", "Succeeded");
    assert.equal(await page.locator("#state:focus").count(), 1);
  });

  test("prints each line once on its task's page while the reader has scrolled up", async (context) => {
    await create("chatty", { ...job({ timeout: "1h" }), schedule: { every: "1d" } });
    await post("/v1/tasks/chatty/run?namespace=chatty", {});
    await isRunning("chatty");
    await report("chatty", { output: numberedLines(1, 1000) }, "/output");
    const page = await open(context, "/tasks/chatty?namespace=chatty");
    const box = page.locator("#output pre");
    while ((await box.evaluate((element) => element.scrollTop)) === 0) await sleep(100);
    await box.evaluate((element) => element.scrollTo(0, 0));

    await report("chatty", { output: numberedLines(1, 1100) }, "/output");
    await sees(page, "#output pre", "line 1100 ");
    const lines = (await box.textContent()).split("\n");
    assert.equal(new Set(lines).size, lines.length);
  });

  test("waits for a quiet target that was paused and limited on its page", async (context) => {
    const page = await open(context, `/flows/target?namespace=quiet&target=${target}`);
    await page.getByRole("button", { name: "Pause" }).click();
    await page.fill("dialog [name=note]", "maintenance");
    await page.locator("dialog").getByRole("button", { name: "Pause" }).click();
    await sees(page, "#state", /Paused since .* maintenance/);

    await page.getByRole("link", { name: "Set limits" }).click();
    await page.fill("#set [name=rate]", "5/s");
    await page.locator("#set").getByRole("button", { name: "Save" }).click();
    await sees(page, "#limits", "5/s");
    await assertAccessible(page);

    await create("quiet");
    await page.getByRole("button", { name: "Resume" }).click();
    await page.getByRole("button", { name: "Pause" }).waitFor();
    while (!callbacks.has("quiet")) await sleep(100);
  });
});
