// What forms save, and how they fail. The tests share one page and one node on the test clock.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { createServer } from "node:http";
import { createInterface } from "node:readline";
import { after, before, test } from "node:test";
import axe from "axe-core";
import { chromium } from "playwright-core";

const { XCRON_BIN, BROWSER } = process.env;
const ENGLISH_PHRASE = /[a-z]{2,} [a-z]{2,} [a-z]{2,}/;
const received = [];
let node, baseURL, browser, context, page, shop, url;

async function api(method, path, body) {
  const response = await fetch(`${baseURL}/v1/${path}`, { method, body: JSON.stringify(body) });
  const text = await response.text();
  assert.ok(response.ok, text);
  // An advance of the clock responds with a line for each run.
  return JSON.parse(text.split("\n")[0]);
}

const get = (path) => api("GET", path);
const advance = (by) => api("POST", "clock/advance", { by });
const putTask = (id, schedule, callback = {}, more = {}) => api("PUT", `tasks/${id}`, { schedule, callback: { url: `${url}/${id}`, ...callback }, ...more });

async function open(path, cookies = {}) {
  await context.clearCookies();
  const all = Object.entries({ xcron_zone: "Europe/Berlin", ...cookies });
  await context.addCookies(all.map(([name, value]) => ({ name, value, url: baseURL })));
  await page.goto(path);
}

const field = (name) => page.locator(`:is(main, dialog) [name=${name}]:not([type=hidden])`).last();
const textOf = (selector) => page.locator(selector).first().innerText();
const markedFields = () => page.locator("[aria-invalid]").evaluateAll((inputs) => inputs.map(({ name }) => name));

/** Clicks a button that submits its form, and waits for the next page. */
async function press(name) {
  const loaded = page.waitForEvent("load");
  await page.getByRole("button", { name, exact: true }).last().click();
  await loaded;
}

async function type(values) {
  for (const [name, value] of Object.entries(values)) {
    await field(name).evaluate((input) => input.closest("details")?.setAttribute("open", ""));
    const isList = await field(name).evaluate((input) => input.matches("select"));
    await (isList ? field(name).selectOption(value) : field(name).fill(value));
  }
}

async function reviewAndSave() {
  await press("Review changes");
  await press("Save changes");
  assert.match(page.url(), /done=edit/);
}

async function putRule(name, when) {
  await api("PUT", "channels/chat", { kind: "slack", url: `${url}/chat` });
  await api("PUT", `alerts/${name}`, { match: { labels: { rule: name } }, channels: ["chat"], when });
}

before(async () => {
  shop = createServer((request, response) => {
    received.push(request.url);
    response.writeHead(request.url.includes("failing") ? 500 : 200).end();
  });
  await once(shop.listen(0, "127.0.0.1"), "listening");
  url = `http://127.0.0.1:${shop.address().port}`;

  const flags = ["--clock", "2100-01-01T00:00:00Z", "--port", "0", "--until-stdin-ends"];
  node = spawn(XCRON_BIN, ["dev", ...flags], { stdio: ["pipe", "pipe", "ignore"] });
  const [line] = await once(createInterface(node.stdout), "line");
  baseURL = `http://${/127\.0\.0\.1:\d+/.exec(line)[0]}`;

  browser = await chromium.launch({ executablePath: BROWSER });
  context = await browser.newContext({ baseURL, locale: "en-US", timezoneId: "Europe/Berlin" });
  context.setDefaultTimeout(120_000);
  page = await context.newPage();
  // The browser asks before it leaves unsaved input.
  page.on("dialog", (dialog) => dialog.accept());
});

after(async () => {
  await browser.close();
  if (node.kill()) await once(node, "close");
  shop.close();
});

test("the preview of an edit has the times that saving keeps", async () => {
  await putTask("hourly", { every: "1h" });
  await advance("20m");
  await open("/tasks/hourly/edit");
  const due = (await get("tasks/hourly")).next_due_at.slice(11, 19);
  assert.ok((await textOf("#preview li")).includes(due));

  await type({ name: "renamed", max_runs: "2" });
  await page.locator("#preview li:nth-child(2):last-child").waitFor();
  assert.ok((await textOf("#preview li")).includes(due));
});

test("a task that has changed meanwhile keeps both changes", async () => {
  await putTask("shared", { cron: "0 1 1 6 *" });
  await open("/tasks/shared/edit");
  await type({ name: "mine" });
  await press("Review changes");
  await api("PATCH", "tasks/shared", { schedule: { cron: "0 2 1 6 *" } });

  await press("Save changes");
  assert.match(await textOf("[role=alert]:visible"), /Nothing was saved/);
  assert.deepEqual(await markedFields(), ["cron"]);
  await reviewAndSave();
  const { name, schedule } = await get("tasks/shared");
  assert.deepEqual([name, schedule.cron], ["mine", "0 2 1 6 *"]);
});

test("an edit as JSON keeps both changes too", async () => {
  await putTask("text", { cron: "0 1 1 6 *" }, {}, { name: "old" });
  await open("/tasks/text/edit?as=json");
  await type({ text: (await field("text").inputValue()).replace('"old"', '"mine"') });
  await api("PATCH", "tasks/text", { labels: { by: "colleague" } });

  await press("Review changes");
  await reviewAndSave();
  const { name, labels } = await get("tasks/text");
  assert.deepEqual([name, labels], ["mine", { by: "colleague" }]);
});

test("the form of a task that is gone keeps its input", async () => {
  await putTask("gone", { after: "9d" });
  await open("/tasks/gone/edit");
  await type({ name: "typed" });
  await api("DELETE", "tasks/gone");

  await press("Review changes");
  assert.equal(await field("name").inputValue(), "typed");
});

test("a timer that fires after the review is not sent again", async () => {
  await putTask("fired", { after: "4s" });
  await open("/tasks/fired/edit");
  await type({ after: "10s" });
  await press("Review changes");
  await advance("5s");

  await press("Save changes");
  await advance("1m");
  assert.deepEqual(received.filter((path) => path === "/fired"), ["/fired"]);
  assert.match(await textOf("[role=alert]:visible"), /already fired.*Run now/s);
});

test("a corrected zone moves a timer's time, but not a countdown", async () => {
  await putTask("at", { at: "2100-06-01 08:00", timezone: "Europe/Berlin" });
  await putTask("delay", { after: "9d", timezone: "Europe/Berlin" });
  const due = (await get("tasks/delay")).next_due_at;
  await advance("1m");

  await open("/");
  for (const id of ["at", "delay"]) {
    await page.goto(`/tasks/${id}/edit`);
    await type({ timezone: "Asia/Shanghai" });
    await reviewAndSave();
  }
  assert.equal((await get("tasks/at")).next_due_at, "2100-06-01T00:00:00.000Z");
  assert.equal((await get("tasks/delay")).next_due_at, due);
});

test("an edited text body keeps its line endings", async () => {
  await putTask("bytes", { after: "9d" }, { body_text: "a=1\r\nb=2\r\n" });
  await open("/tasks/bytes/edit");
  await type({ body_text: "a=1\nb=3" });
  await reviewAndSave();
  assert.equal((await get("tasks/bytes")).callback.body_text, "a=1\r\nb=3\r\n");
});

test("Postpone adds to a timer's due time, after an error that keeps the input", async () => {
  await putTask("order", { at: "2100-06-01T08:00:00Z" });
  await open("/tasks/order");
  await page.getByRole("button", { name: "Postpone" }).click();
  await type({ by: "soon" });
  await press("Postpone");
  assert.deepEqual([await markedFields(), await field("by").inputValue()], [["by"], "soon"]);

  await type({ by: "30m" });
  await press("Postpone");
  assert.equal((await get("tasks/order")).next_due_at, "2100-06-01T08:30:00.000Z");
});

test("a note that is too long stays in its dialog", async () => {
  await putTask("failing", { after: "1s" }, {}, { retry: "none" });
  await advance("2s");
  await open("/tasks/failing");
  await page.getByRole("button", { name: "Resolve" }).click();
  await type({ note: "x".repeat(300) });
  await press("Resolve");
  assert.deepEqual([await markedFields(), await field("note").inputValue()], [["note"], "x".repeat(300)]);
});

test("emptying a rule's last condition switches no other on", async () => {
  await putRule("last", { failed: { after: 3 }, cluster: true });
  await open("/alerts/rule?edit=last");
  await type({ failed: "" });
  await press("Save");
  assert.deepEqual((await get("alerts/last")).when, { failed: { after: 3 }, cluster: true });
  assert.deepEqual(await markedFields(), ["failed"]);
  await assert.rejects(api("PATCH", "alerts/last", { when: { failed: null } }), /at least one condition/);
});

test("a stale rule form undoes nothing, and recreates nothing", async () => {
  await putRule("stale", { lost: true });
  await open("/alerts/rule?edit=stale");
  await type({ digest: "5m" });
  await api("PATCH", "alerts/stale", { when: { failed: { after: 2 } } });
  await press("Save");
  assert.match(await textOf("main"), /Nothing was saved/);
  await press("Save");
  const { digest, when } = await get("alerts/stale");
  assert.deepEqual([digest, when], ["5m", { failed: { after: 2 }, lost: true }]);

  await page.goto("/alerts/rule?edit=stale");
  await type({ digest: "6m" });
  await api("DELETE", "alerts/stale");
  await press("Save");
  assert.equal(await field("digest").inputValue(), "6m");
  await assert.rejects(get("alerts/stale"));
});

test("a refused first rule leaves no channel", async () => {
  await open("/alerts/rule?namespace=first");
  await type({ name: "no spaces", url: `${url}/chat` });
  await press("Save");
  assert.deepEqual((await get("channels?namespace=first")).channels, []);
  assert.deepEqual(await markedFields(), ["name"]);
});

test("a quota's form changes only the limits that were typed", async () => {
  await api("PUT", "namespaces/billing", { pending: 10, task_bytes: 900 });
  await open("/namespaces");
  await page.locator("tr", { hasText: "billing" }).getByTitle("Edit").click();
  await page.waitForURL(/edit=billing/);
  await type({ pending: "20" });
  await api("PATCH", "namespaces/billing", { task_bytes: 800 });

  await press("Save");
  assert.deepEqual(await markedFields(), ["task_bytes"]);
  await press("Save");
  const { pending, task_bytes } = (await get("namespaces/billing")).quota;
  assert.deepEqual([pending, task_bytes], [20, 800]);
});

const day = (date) => page.locator(`[name=off][value="${date}"]`);
const weekday = (name) => page.locator(`[name=weekend][value=${name}]`);

test("days that are clicked after a weekend change are saved", async () => {
  await api("PUT", "calendars/gulf", { valid_until: "2100-12-31" });
  await open("/calendars/gulf?year=2100");
  await weekday("FRI").check();
  await weekday("SUN").uncheck();
  await press("Review changes");
  await day("2100-02-07").click();
  await day("2100-02-05").click();

  await press("Save changes");
  assert.match(await textOf("#review"), /Not saved yet/);
  await press("Save changes");
  const { holidays, workdays } = await get("calendars/gulf");
  assert.deepEqual([holidays, workdays], [["2100-02-07"], ["2100-02-05"]]);
});

test("undoing a weekend change leaves no holidays, and keeps a colleague's", async () => {
  await api("PUT", "calendars/undo", {});
  await open("/calendars/undo?year=2100");
  await weekday("FRI").check();
  await press("Review changes");
  await weekday("FRI").uncheck();
  await day("2100-03-02").click();
  await advance("1m");
  await api("PUT", "calendars/undo", { holidays: ["2100-03-01"], valid_until: "2199-12-31" });

  await press("Save changes");
  assert.match(await textOf("main"), /Nothing was saved/);
  await reviewAndSave();
  assert.deepEqual((await get("calendars/undo")).holidays, ["2100-03-01", "2100-03-02"]);
});

test("a holiday needs a valid calendar, and its review is in the task's zone", async () => {
  await api("PUT", "calendars/bank", { valid_until: "2100-01-31" });
  await putTask("clearing", { cron: "0 1 * * *", timezone: "Asia/Shanghai", calendar: { name: "bank" } });
  await open("/calendars/bank?year=2100", { xcron_times: "task" });
  await day("2100-01-12").click();
  await day("2100-02-02").click();
  await press("Review changes");
  assert.deepEqual(await markedFields(), ["valid_until"]);

  await day("2100-02-02").click();
  await press("Review changes");
  assert.match(await textOf("#review del"), /12 Jan 01:00:00/);
  await assert.rejects(api("DELETE", "calendars/bank"), /\(clearing\)/);
});

test("errors mark their field, and are in Chinese on Chinese pages", async () => {
  await putTask("deleted", { after: "9d" });
  await api("DELETE", "tasks/deleted");
  const task = `/new?kind=cron&value=0+1+1+6+*&url=${url}`;

  await open("/", { xcron_language: "zh" });
  for (const [path, values, button, marked] of [
    [task, { cron: "" }, "创建任务", "cron"],
    [task, { cron: "0 25 * * *" }, "创建任务", "cron"],
    [task, { on_holiday: "next" }, "创建任务", "on_holiday"],
    [task, { catch_up: "3" }, "创建任务", "catch_up"],
    [task, { id: "deleted" }, "创建任务", "id"],
    ["/calendars", { name: "银行" }, "新建日历", "name"],
    ["/namespaces", { name: "shop", pending: "0" }, "保存", "pending"],
    ["/tokens", { name: ".." }, "创建", "name"],
  ]) {
    await page.goto(path);
    await type(values);
    await press(button);
    assert.deepEqual(await markedFields(), [marked]);
    assert.doesNotMatch(await textOf("[role=alert]:visible"), new RegExp(`${ENGLISH_PHRASE.source}|\``));
  }
});

test("a review's warnings are in Chinese on Chinese pages", async () => {
  await putTask("warned", { cron: "0 1 1 6 *", timezone: "UTC" }, {}, { name: "named" });
  await open("/tasks/warned/edit", { xcron_language: "zh" });
  await type({ timezone: "Asia/Shanghai", name: "" });
  await press("查看变更");
  assert.ok((await page.locator("#review .warn").count()) >= 2);
  assert.doesNotMatch(await textOf("#review"), ENGLISH_PHRASE);
});

test("a new host asks for its secret again, on a page that axe accepts", async () => {
  await putTask("secret", { after: "9d" }, { headers: { authorization: "Bearer hush" } });
  await open("/tasks/secret/edit");
  await type({ url: "http://127.0.0.1:9/" });
  await press("Review changes");
  assert.match(await textOf("#about-headers"), /type it again.*new host/);

  await page.evaluate(axe.source);
  const { violations } = await page.evaluate("axe.run({ resultTypes: ['violations'] })");
  assert.deepEqual(violations.filter(({ impact }) => ["serious", "critical"].includes(impact)), []);
});

test("a new token is for the selected namespace", async () => {
  await open("/tokens?namespace=billing");
  await type({ name: "till" });
  await press("Create");
  assert.equal((await get("tokens")).tokens.find(({ name }) => name === "till").namespace, "billing");
});

test("a double click on Create shows the new token", async () => {
  await open("/tokens");
  await type({ name: "twice" });
  const isSentAgain = await field("name").evaluate(({ form }) => {
    form.requestSubmit();
    return form.dispatchEvent(new Event("submit", { bubbles: true, cancelable: true }));
  });
  await page.locator("#made").waitFor();
  assert.equal(isSentAgain, false);
});

test("a mistyped token does not end the session, and a correct one leads to the overview", async () => {
  const { token } = await api("POST", "tokens", { name: "alice", scope: "read" });
  await open("/login");
  await type({ token });
  await press("Log in");
  assert.equal(new URL(page.url()).pathname, "/");

  await page.goto("/login");
  await type({ token: `${token}x` });
  await press("Log in");
  assert.deepEqual([await markedFields(), await textOf("main dd")], [["token"], "alice"]);
});
