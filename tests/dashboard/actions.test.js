// An action happens once and reports what it did, and a number is exact or says that it is not.
// The tests share a node on the test clock and a browser. Each has a namespace of its own.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { createServer } from "node:http";
import { createInterface } from "node:readline";
import { after, afterEach, before, beforeEach, test } from "node:test";
import { chromium } from "playwright-core";

const { XCRON_BIN, BROWSER } = process.env;
const PHONE = { width: 390, height: 800 };
let node, baseURL, browser, shop, page, namespace, received;
let testNumber = 0;

const inNamespace = (path) => `${path}${path.includes("?") ? "&" : "?"}namespace=${namespace}`;

async function api(path, body) {
  const response = await fetch(baseURL + inNamespace(path), body && { method: "POST", body: JSON.stringify(body) });
  assert.ok(response.ok, await response.clone().text());
  return response.json();
}

async function advance(by) {
  const response = await fetch(`${baseURL}/v1/clock/advance`, { method: "POST", body: JSON.stringify({ by }) });
  assert.ok(response.ok, await response.text());
}

const idOf = (number) => `ord-${String(number).padStart(3, "0")}`;
const ids = (count) => Array.from({ length: count }, (_, number) => idOf(number));
/** The shop responds with the status in the path. */
const callback = (status) => ({ url: `http://127.0.0.1:${shop.address().port}/${status}/${namespace}` });

/** Creates timers, by default a month ahead and ten minutes apart. */
async function createTimers(count, fieldsOf = () => ({})) {
  const timers = ids(count).map((id, number) => ({
    id,
    labels: { sale: "spring" },
    schedule: { after: `${43_200 + 10 * number}m` },
    callback: callback(200),
    ...fieldsOf(number),
  }));
  await api("/v1/tasks:batch", timers);
}

/** Creates timers that fail at once with these statuses in turn. */
async function createFailures(count, statuses) {
  await createTimers(count, (number) => ({ schedule: { after: "1s" }, retry: "none", callback: callback(statuses[number % statuses.length]) }));
  await advance("2s");
}

const button = (name) => page.locator("main").getByRole("button", { name, exact: true });
const link = (name) => page.locator("main").getByRole("link", { name, exact: true });
const valuesOf = (selector) => page.locator(selector).evaluateAll((boxes) => boxes.map((box) => box.value));
const textOf = (selector) => page.locator(selector).innerText();

/** Waits for the script behind Select all, which a page loads late. */
const scriptsStarted = () => page.evaluate("import(new URL('grids.js', document.querySelector('script[type=module]').src)).then(() => {})");

async function open(path) {
  await page.goto(inNamespace(path));
  await page.locator("[data-zone='UTC']").waitFor();
  await scriptsStarted();
}

/** Clicks, and waits for the next page. */
async function follow(locator) {
  await Promise.all([page.waitForEvent("load"), locator.click()]);
  await scriptsStarted();
}

async function reviewTicked(action, ...ticked) {
  for (const id of ticked) await page.getByLabel(`Select ${id}`).check();
  await follow(page.locator(`#selection [value=${action}]`));
}

async function reviewMatching(action) {
  await page.click(".fold summary");
  await page.selectOption(".fold select", action);
  await follow(button("Review"));
}

const confirm = () => follow(page.locator(".narrow button:is(.primary, .danger)"));

/** The numbers of changed, unchanged and refused tasks. */
async function result() {
  await page.locator("#operation .done").waitFor();
  return Promise.all(["#changed", "#unchanged", "#refused"].map(textOf));
}

before(async () => {
  shop = createServer((request, response) => {
    const [, status, sender] = request.url.split("/");
    if (sender === namespace) received.push(request.headers["webhook-id"]);
    response.writeHead(Number(status)).end();
  });
  await once(shop.listen(0, "127.0.0.1"), "listening");

  const flags = ["--clock", "2100-01-01T00:00:00Z", "--port", "0", "--until-stdin-ends"];
  node = spawn(XCRON_BIN, ["dev", ...flags], { stdio: ["pipe", "pipe", "ignore"] });
  const [line] = await once(createInterface(node.stdout), "line");
  baseURL = `http://${/127\.0\.0\.1:\d+/.exec(line)[0]}`;

  browser = await chromium.launch({ executablePath: BROWSER });
});

beforeEach(async () => {
  namespace = `team-${++testNumber}`;
  received = [];
  page = await browser.newPage({ baseURL, locale: "en-US", timezoneId: "UTC" });
  page.setDefaultTimeout(120_000);
});

afterEach(() => page.close());

after(async () => {
  await browser.close();
  if (node.kill()) await once(node, "close");
  shop.close();
});

test("a confirmation that arrives twice reports the one delete", async () => {
  await createTimers(40);
  await open("/timers?label=sale%3Dspring");
  await reviewMatching("delete");
  await page.fill("[name=typed]", "40");

  // The first click of a double click reaches the node, but the browser drops its response.
  const form = await page.locator("main form.narrow, .narrow form").evaluate((element) => ({
    url: element.getAttribute("action"),
    body: new URLSearchParams(new element.ownerDocument.defaultView.FormData(element)).toString(),
  }));
  await page.request.post(form.url, { data: form.body });
  await confirm();
  assert.deepEqual(await result(), ["40", "0", "0"]);
});

test("Back to a review cannot run its tasks again", async () => {
  await createTimers(2);
  await open("/timers");
  await reviewTicked("run", "ord-000");
  await confirm();
  await page.goBack();
  await page.reload();

  await follow(link("View the result"));
  assert.deepEqual(await result(), ["1", "0", "0"]);
  await advance("1s");
  assert.equal(received.length, 1);
});

test("Back after a delete ticks no other tasks", async () => {
  await createTimers(5);
  await open("/timers");
  await reviewTicked("delete", "ord-000", "ord-001");
  await confirm();
  await result();
  await page.goBack();
  await page.goBack();
  await page.reload();
  assert.deepEqual(await valuesOf("[form=selection]:checked"), []);
});

test("the review's Back link keeps the ticks", async () => {
  await createTimers(5);
  await open("/timers");
  await reviewTicked("delete", "ord-001", "ord-003");
  await follow(link("Back"));
  assert.deepEqual(await valuesOf("[form=selection]:checked"), ["ord-001", "ord-003"]);
});

test("deleting a whole later page on a phone leads back to the timers that remain", async () => {
  await createTimers(45);
  await page.setViewportSize(PHONE);
  await open("/timers?label=sale%3Dspring");
  await follow(link("Next page"));
  await page.locator("#select-tasks").check();
  await reviewTicked("delete");
  await confirm();
  assert.deepEqual(await result(), ["15", "0", "0"]);

  await follow(link("Back to the list"));
  assert.deepEqual(await valuesOf("[form=selection]"), ids(30));
  assert.equal(await textOf("#tabs [aria-current] b"), "30");
});

test("a ticked pause keeps a task's own pause", async () => {
  await createTimers(2);
  await api("/v1/tasks/ord-000/pause", { until: "2100-01-20T00:00:00Z", note: "vendor outage" });
  const { paused } = await api("/v1/tasks/ord-000");

  await open("/tasks");
  await reviewTicked("pause", "ord-000", "ord-001");
  await confirm();
  assert.deepEqual((await api("/v1/tasks/ord-000")).paused, paused);
  assert.deepEqual(await result(), ["1", "1", "0"]);
});

test("Resume for all upcoming timers reaches the paused ones, and counts only those as changed", async () => {
  await createTimers(5);
  for (const id of ids(2)) await api(`/v1/tasks/${id}/pause`, {});

  await open("/timers");
  await reviewMatching("resume");
  await confirm();
  assert.deepEqual(await result(), ["2", "3", "0"]);
});

test("a delete says that the callback came first", async () => {
  await createTimers(3, (number) => (number < 2 ? { schedule: { after: "1s" } } : {}));
  await open("/confirm?what=delete+ord-000");
  await advance("2s");
  await confirm();
  assert.match(await textOf("main [role=status]"), /had already been sent/);

  await open("/tasks");
  await reviewTicked("delete", "ord-001", "ord-002");
  await confirm();
  await result();
  assert.match(await textOf("#fired"), /had been sent: 1\.\s+ord-001$/);
});

test("Move tasks keeps the list's filters", async () => {
  await createTimers(5, (number) => ({ labels: { sale: number < 2 ? "spring" : "autumn" } }));
  await open(`/timers?label=sale%3Dspring&target=${new URL(callback(200).url).origin}`);
  await follow(link("Move tasks"));
  await page.fill("[name=to]", "http://127.0.0.2:9");
  await follow(button("Review"));
  assert.equal(await textOf("dt:text-is('Tasks') + dd"), "2");
});

test("Select all without one failure retries all the others, whatever their cause", async () => {
  await createFailures(96, [400, 401, 403, 404, 405, 409, 422, 500]);
  await open("/failed");
  await page.check("#select-all");
  await page.locator(".group details summary").first().click();
  await page.locator("[name=fire]").first().uncheck();
  await follow(button("Retry selected"));
  assert.match(await textOf("main [role=status]"), /Retries started: 95\./);
});

test("the result of Retry all survives a reload, and leads to the runs that failed again", async () => {
  await createFailures(3, [503]);
  await open("/retry");
  await page.locator("#retry-preview input[required]").fill("3");
  await follow(button("Retry"));
  await advance("1s");
  await page.reload();
  assert.equal(await textOf("main [role=status]"), "Retries started: 3.");

  await follow(link("See what is left"));
  assert.equal(await textOf("#failures h2 .tag"), "3");
});

test("filtered timers come in order across pages, and paused ones last", async () => {
  await createTimers(70);
  await api("/v1/tasks/ord-000/pause", {});

  await open("/timers?label=sale%3Dspring");
  const listed = await valuesOf("[form=selection]");
  while (await link("Next page").count()) {
    await follow(link("Next page"));
    listed.push(...(await valuesOf("[form=selection]")));
  }
  assert.deepEqual(listed, [...ids(70).slice(1), "ord-000"]);
});

test("the overview counts failures under their own causes", async () => {
  await createFailures(100, [404, 503]);
  await open("/");
  for (const status of [404, 503]) await page.getByText(`HTTP ${status} (and 49 more of other tasks)`).waitFor();
});

test("the forecast counts a minute six days ahead, with all its targets", async () => {
  await createTimers(42, (number) => ({
    schedule: { at: number < 40 ? "2100-01-07T08:00:00Z" : "2100-01-07T08:05:00Z" },
    callback: { url: `http://127.0.0.1:${1000 + (number % 20)}/` },
  }));
  await open("/forecast");
  await page.fill("[name=at]", "2100-01-07T08:00");
  await follow(button("Count runs"));
  assert.equal(await textOf("#total"), "40");
  assert.match(await textOf("#targets tr:last-child:has(td)"), /Other targets\s+20/);
});

test("the search finds the middle of a timer's id", async () => {
  await createTimers(1, () => ({ id: "order-1780-timeout" }));
  await open("/search?q=1780");
  assert.equal(await link("order-1780-timeout").count(), 1);
});

test("the search for a deleted id says what became of the task", async () => {
  await createTimers(1);
  await api("/v1/tasks:batch", [{ delete: "ord-000" }]);
  await open("/search?q=ord-000");
  assert.match(await textOf("main"), /its callback was not sent/);
});

test("a namespace without a quota shows its pending tasks", async () => {
  await createTimers(3);
  await page.goto("/namespaces");
  assert.equal(await page.locator("tbody tr", { hasText: namespace }).locator("td").nth(1).innerText(), "3");
});
