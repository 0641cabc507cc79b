// The dashboard in Chromium, against the three nodes of `xcron dev --demo`. The tests share that cluster, and run in order.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { createServer } from "node:http";
import { createInterface } from "node:readline";
import { text } from "node:stream/consumers";
import { after, afterEach, before, beforeEach, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import axe from "axe-core";
import { chromium } from "playwright-core";
import { STATES } from "./states.js";

const { XCRON_BIN, BROWSER, SCREENSHOTS } = process.env;
const PATIENCE_MS = 120_000;
const [DESKTOP, PHONE] = [{ width: 1360, height: 860 }, { width: 390, height: 800 }];
const complaints = [];
let dev, browser, baseURL;

async function until(what, condition) {
  for (const end = Date.now() + PATIENCE_MS; Date.now() < end; await sleep(250)) if (await condition()) return;
  assert.fail(`gave up: ${what}`);
}

const api = async (path) => (await fetch(baseURL + path)).json();

/** The weakest token for a story: a team's, with this scope. */
async function tokenFor(scope) {
  const body = JSON.stringify({ name: `story-${Date.now()}`, scope, namespace: "default" });
  return (await (await fetch(`${baseURL}/v1/tokens`, { method: "POST", body })).json()).token;
}

async function open(path, { scope, ...options } = {}) {
  const context = await browser.newContext({ baseURL, viewport: DESKTOP, locale: "en-US", timezoneId: "Asia/Shanghai", ...options });
  if (scope) await context.addCookies([{ name: "xcron_token", value: await tokenFor(scope), url: baseURL }]);
  const page = await context.newPage();
  page.setDefaultTimeout(PATIENCE_MS);
  page.on("pageerror", (error) => complaints.push(error.message));
  page.on("console", (message) => message.text().includes("Content Security Policy") && complaints.push(message.text()));
  await page.goto(path);
  if (options.javaScriptEnabled !== false) await page.locator("[data-zone='Asia/Shanghai']").waitFor();
  return page;
}

/** A story that begins on the overview, and may take three clicks. */
function story(name, scope, steps) {
  test(name, async () => {
    const page = await open("/", { scope });
    let clicks = 0;
    const click = (locator) => (assert.ok(++clicks <= 3, "more than three clicks"), locator.first().click());
    const sees = (selector, hasText) => page.locator(selector, { hasText }).first().waitFor();
    await steps({ page, click, sees, link: (name) => page.getByRole("link", { name, exact: true }) });
  });
}

before(async () => {
  dev = spawn(XCRON_BIN, ["dev", "--demo", "--no-open", "--port", "0"], { stdio: ["pipe", "pipe", "inherit"] });
  for await (const line of createInterface(dev.stdout)) {
    baseURL = /^Dashboard.* (http:\S+)\/$/.exec(line)?.[1];
    if (baseURL) break;
  }
  assert.ok(baseURL, "xcron dev has ended");
  dev.stdout.resume();
  await until("the clearing runs", async () => (await api("/v1/tasks/clearing")).running?.[0].trigger === "manual");
  await until("the stock sync fails", async () => (await api("/v1/tasks/stock-sync")).health === "failing");
});

// Each test has its own browser, so a crash fails only that test.
beforeEach(async () => {
  browser = await chromium.launch({ executablePath: BROWSER });
});
afterEach(() => browser?.close());

after(async () => {
  if (dev.kill()) await once(dev, "close");
});

test("the demo opens with runs in each hour of the last day", async () => {
  const wholeHours = (await api("/v1/stats?step=1h")).buckets.slice(1, -1);
  assert.ok(wholeHours.length >= 22);
  assert.deepEqual(wholeHours.filter(({ delivered }) => delivered === 0), []);
});

story("what the running clearing prints", "write", async ({ page, click, sees }) => {
  await click(page.locator("#running li", { hasText: "Nightly clearing" }).getByRole("link", { name: "View output" }));
  await sees("#output pre", /batch \d+ of 120/);
});

story("what the poller prints from run to run", "write", async ({ click, sees, link }) => {
  await click(link("Schedules"));
  await click(link("Payment events"));
  await sees("#output pre", /new payment events.*new payment events/s);
});

test("a phone shows at least five rows of a list without scrolling", async () => {
  for (const path of ["/schedules", "/timers"]) {
    const page = await open(path, { viewport: PHONE });
    const { y, height } = await page.locator("tbody tr").nth(4).boundingBox();
    assert.ok(y + height <= PHONE.height, path);
  }
});

test("checked tasks stay checked through a refresh, and are paused together", async () => {
  const page = await open("/schedules");
  await page.getByLabel("Select rates").check();
  await page.getByLabel("Select search-index").check();
  await page.waitForResponse(page.url());
  await page.waitForRequest(page.url());

  await page.locator("#selection").getByRole("button", { name: "Pause" }).click();
  await page.waitForURL("**/selection?*");
  await page.getByRole("button", { name: "Pause" }).click();
  await page.locator("#changed", { hasText: "2" }).waitFor();
  const { tasks } = await api("/v1/tasks?status=paused&order=name");
  assert.deepEqual(tasks.map(({ id }) => id).sort(), ["newsletter", "rates", "search-index"]);
});

test("the form promises that no day is dropped only once a period is chosen", async () => {
  const page = await open("/new");
  const promise = page.getByText("No edit or outage repeats or drops a period");
  assert.equal(await promise.isVisible(), false);
  await page.selectOption("[name=period]", "day");
  assert.equal(await promise.isVisible(), true);
});

story("how far the running clearing is", "read", async ({ page, sees }) => {
  await sees("#running li", /Nightly clearing.*\d+%/s);
  const progress = () => page.locator("#running progress").getAttribute("value");
  const first = await progress();
  await until("the progress moves without a reload", async () => (await progress()) !== first);
});

test("axe finds nothing serious, and no page is wider than a phone", async () => {
  const [page, faults] = [await open("/"), []];
  const check = async (name, options) => {
    const { violations } = await page.evaluate(`axe.run(${JSON.stringify({ resultTypes: ["violations"], ...options })})`);
    const serious = violations.filter(({ impact }) => ["serious", "critical"].includes(impact));
    faults.push(...serious.map(({ id, nodes }) => `${name}: ${id}: ${nodes[0].html}`));
  };
  const save = (name) => SCREENSHOTS && page.screenshot({ path: `${SCREENSHOTS}/${name}.png`, fullPage: !/dialog|menu/.test(name) });
  for (const [name, [path, prepare]] of Object.entries(STATES)) {
    await page.goto(path);
    await prepare?.(page);
    await page.evaluate(axe.source);
    await check(name, {});
    await save(`light-${name}`);
    await page.emulateMedia({ colorScheme: "dark" });
    await check(`${name} in the dark`, { runOnly: ["color-contrast"] });
    await save(`dark-${name}`);
    await page.emulateMedia({ colorScheme: "light" });
    await page.setViewportSize(PHONE);
    if (await page.evaluate("document.documentElement.scrollWidth > innerWidth")) faults.push(`${name}: too wide for a phone`);
    await save(`phone-${name}`);
    await page.setViewportSize(DESKTOP);
  }
  if (SCREENSHOTS) {
    await page.goto("/");
    await page.click("[value=zh]");
    for (const [name, [path, prepare]] of Object.entries(STATES)) await page.goto(path), await prepare?.(page), await save(`zh-${name}`);
  }
  assert.deepEqual(faults, []);
});

test("the alert for a late bank file leads to one retry, and the clearing and the statement follow", async (t) => {
  const done = [];
  let link;
  const server = createServer(async (request, response) => {
    const body = await text(request);
    if (request.url === "/chat") link ??= /http:[^"]*\/tasks\/file[^"]*/.exec(body)?.[0];
    else if (link) done.push(request.url);
    response.writeHead(link ? 200 : 404).end(link ? "" : "no file yet");
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => server.close().closeAllConnections());
  const url = `http://127.0.0.1:${server.address().port}`;
  const put = async (path, body) => assert.ok((await fetch(`${baseURL}/v1/${path}?namespace=bank`, { method: "PUT", body: JSON.stringify(body) })).ok);
  await put("channels/chat", { kind: "webhook", url: `${url}/chat` });
  await put("alerts/all", { channels: ["chat"], digest: "1s" });
  // Both days are the last of the previous month.
  const day = { unit: "day", offset: -new Date().getUTCDate() };
  for (const [id, period, parent] of [["file", day], ["clearing", day, "file"], ["statement", { unit: "month" }, "clearing"]]) {
    const schedule = { cron: "* * * * * *", max_runs: 1 };
    await put(`tasks/${id}`, { schedule, period, needs: parent && { tasks: [parent] }, callback: { url: `${url}/${id}` }, retry: "none" });
  }
  await until("the alert arrives", () => link);
  const page = await open(link.replace(new URL(link).origin, ""));
  const save = (name) => SCREENSHOTS && page.screenshot({ path: `${SCREENSHOTS}/late-file-${name}.png`, fullPage: true });
  await page.locator("#said", { hasText: "no file yet" }).waitFor();
  await save("alert");
  assert.deepEqual(done, []);
  await page.getByRole("button", { name: "Retry" }).click();
  await page.locator(".facts a").click();
  await until("the pipeline is done", async () => (await page.locator(".pipeline .good").count()) === 3);
  await save("done");
  assert.deepEqual(done, ["/file", "/clearing", "/statement"]);
});

story("what failed last night, what the receiver said, and a retry", "write", async ({ page, click, sees }) => {
  await click(page.locator(".findings tr", { hasText: "A run of clearing failed" }).getByRole("link", { name: "See why" }));
  await sees("#said", "ledger is locked by job J-771");
  await click(page.getByRole("button", { name: "Retry" }));
  await sees("#said", /cleared \d+ payments/);
  await sees("h1", "Repaired");
});

story("whether it runs on 1 October", "read", async ({ page, click, sees, link }) => {
  await click(link("Schedules"));
  await click(link("Nightly clearing"));
  await page.getByLabel("Does it run on").fill(`${new Date().getFullYear() + 1}-10-01`);
  await click(page.getByRole("button", { name: "Check" }));
  await sees("#answer", /No run on \w+ 1 Oct.*a holiday in calendar bank/);
});

story("be alerted next time", "operate", async ({ page, click, sees, link }) => {
  await click(link("Nightly clearing"));
  await click(link("Alert me"));
  await click(page.getByRole("button", { name: "Save" }));
  await sees("#rules tr", /clearing.*A run fails.*on-call/s);
  assert.deepEqual((await api("/v1/alerts/clearing")).match, { tasks: ["clearing"] });
});

story("move it to 02:00 and see the diff", "write", async ({ page, click, sees, link }) => {
  await click(link("Nightly clearing"));
  await click(link("Edit"));
  await page.getByLabel("Cron expression", { exact: true }).fill("0 2 * * *");
  await sees("#preview", "Runs daily at 02:00");
  await click(page.getByRole("button", { name: "Review changes" }));
  assert.deepEqual(await page.locator("#review :is(del, ins)").allInnerTexts(), ['"0 1 * * *"', '"0 2 * * *"']);
  await page.getByRole("button", { name: "Save changes" }).click();
  await sees(".facts", "Runs daily at 02:00");
});

test("a new schedule names the run that it cancels, which stays open until it is resolved", async () => {
  const post = (path, body) => fetch(`${baseURL}/v1/tasks${path}`, { method: "POST", body: JSON.stringify(body) });
  const callback = { url: "http://127.0.0.1:9/" };
  const retry = { max_attempts: 3, initial_delay: "1h", max_delay: "1h" };
  await post("", { id: "audit", schedule: { cron: "0 1 * * *", timezone: "UTC" }, callback, retry });
  await post("/audit/backfill", { from: "2026-01-01T00:00:00Z", to: "2026-01-02T00:00:00Z" });
  await until("the run waits for a retry", async () => (await api("/v1/tasks/audit")).retrying?.length);
  const page = await open("/tasks/audit/edit");
  await page.getByLabel("Cron expression", { exact: true }).fill("0 14 * * MON");
  await page.getByRole("button", { name: "Review changes" }).click();
  assert.match(await page.locator("#review").innerText(), /cancels the open run due at 2026-01-01 01:00/);
  await page.getByRole("button", { name: "Save changes" }).click();
  await page.waitForURL(/done=edit/);
  await page.getByRole("button", { name: "Run now" }).click();
  await page.getByRole("link", { name: "Review and retry" }).click();
  await page.locator("#retry").waitFor();
  await page.getByRole("button", { name: "Resolve" }).click();
  await page.getByLabel("Why does it need no retry?").fill("<b>done</b> by hand");
  await page.locator("#question").getByRole("button", { name: "Resolve" }).click();
  assert.match(await page.locator("#resolved").innerText(), /<b>done<\/b> by hand/);
  assert.equal(await page.locator("#retry").count(), 0);
});

test("a rejected field has the focus and the reason", async () => {
  const page = await open("/new?kind=after&value=30m");
  await page.getByLabel("URL", { exact: true }).fill("ftp://a");
  await page.getByRole("button", { name: "Create task" }).click();
  await page.locator("[name=url][aria-invalid]:focus").waitFor();
  assert.match(await page.locator("#about-url").innerText(), /“URL”/);
});

test("the browser asks before it leaves unsaved changes", async () => {
  const page = await open("/calendars/bank");
  await page.waitForFunction(() => performance.getEntriesByType("resource").some(({ name }) => name.endsWith("/unsaved.js")));
  await page.evaluate("import(performance.getEntriesByType('resource').find(({ name }) => name.endsWith('/unsaved.js')).name).then(() => {})");
  await page.getByLabel("Sat", { exact: true }).click();
  const asked = page.waitForEvent("dialog");
  await page.close({ runBeforeUnload: true });
  const dialog = await asked;
  // Chromium may crash if a page goes away while its dialog is open.
  await dialog.dismiss();
  assert.equal(dialog.type(), "beforeunload");
  assert.equal(await page.getByLabel("Sat", { exact: true }).isChecked(), false);
});

test("an alert rule for an unknown task is saved with a warning", async () => {
  const page = await open("/alerts/rule?name=typo&tasks=claering");
  await page.getByRole("button", { name: "Save" }).click();
  await page.getByText("the rule names a task that does not exist").waitFor();
});

test("the keyboard finds a task, and a dialog asks before it is skipped", async () => {
  const page = await open("/");
  const next = async () => (await api("/v1/tasks/statements")).next_due_at;
  const due = await next();
  await until("the shortcut works", async () => (await page.keyboard.press("Control+k"), page.evaluate("document.activeElement.name === 'q'")));
  await page.keyboard.type("statements\n");
  await page.waitForURL("/tasks/statements");
  const skip = page.getByRole("button", { name: "Skip", exact: true });
  const dialog = page.getByRole("dialog", { name: "Skip the next run of Monthly statements?" });
  await skip.press("Enter");
  await dialog.getByText(/01:00:00 will not happen/).waitFor();
  await page.keyboard.press("Escape");
  await dialog.waitFor({ state: "detached" });
  assert.equal(await next(), due);
  await skip.press("Enter");
  await dialog.getByRole("button", { name: "Skip run" }).press("Enter");
  await page.getByText("Next run skipped.").waitFor();
  assert.notEqual(await next(), due);
});

test("times are in the browser's zone, or in UTC on request", async () => {
  const page = await open("/schedules");
  const row = page.locator("tr", { hasText: "Sales report" });
  await row.getByText("09:00:00").waitFor();
  await page.getByTitle("Time zone").click();
  await page.getByRole("button", { name: "UTC", exact: true }).click();
  await row.getByText("01:00:00").waitFor();
});

test("without script, pages can be read and an action asks first", async () => {
  const page = await open("/schedules", { javaScriptEnabled: false, viewport: PHONE });
  await page.locator("tr", { hasText: "Sales report" }).getByRole("button", { name: "Pause" }).click();
  await page.getByLabel("Note").fill("<i>closed</i>");
  await page.getByRole("button", { name: "Pause" }).click();
  await page.getByRole("link", { name: "Sales report" }).click();
  await page.locator("#state").getByText("<i>closed</i>").waitFor();
  await page.getByRole("button", { name: "Menu" }).click();
  await page.getByRole("link", { name: "Runs", exact: true }).click();
  await page.locator("#failures").getByText("connection pool exhausted").waitFor();
});

test("a dead node ranks above a failing task, and its problems are in Chinese too", async () => {
  const page = await open("/", { locale: "zh-CN" });
  dev.stdin.write("k 3\n");
  await page.locator(".findings tr", { hasText: "已离线" }).waitFor();
  assert.match(await page.locator(".findings tbody tr").first().innerText(), /严重/);
  if (SCREENSHOTS) await page.screenshot({ path: `${SCREENSHOTS}/zh-overview-node-down.png` });
  await page.goto("/cluster");
  await page.locator(".problems", { hasText: "已降级" }).waitFor();
  assert.doesNotMatch(await page.locator(".problems").innerText(), /[a-z]{3,} [a-z]{2,} [a-z]{2,}/);
  if (SCREENSHOTS) await page.screenshot({ path: `${SCREENSHOTS}/zh-cluster-node-down.png` });
});

test("no script has failed, and none has broken the content security policy", () => assert.deepEqual(complaints, []));
