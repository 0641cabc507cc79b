// Retries in the dashboard after a shop's outage. Each test has its own node on the test clock, shop and browser.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { createServer } from "node:http";
import { createInterface } from "node:readline";
import { afterEach, beforeEach, test } from "node:test";
import { chromium } from "playwright-core";

const { XCRON_BIN, BROWSER } = process.env;
/** More runs than one submission of the form retries. */
const MANY = 1300;
let node, baseURL, browser, shop, isDown, refusedIds, acceptedIds;

async function post(path, body) {
  const response = await fetch(baseURL + path, { method: "POST", body: JSON.stringify(body) });
  assert.ok(response.ok, await response.text());
}

const advance = (by) => post("/v1/clock/advance", { by });

/** Creates timers whose first attempt fails, and then repairs the shop. Returns the webhook-ids of their runs. */
async function outage(name, count, fields = {}) {
  const timers = Array.from({ length: count }, (_, number) => ({
    id: `${name}-${number}`,
    labels: { sale: "spring" },
    schedule: { after: "1s" },
    callback: { url: `http://127.0.0.1:${shop.address().port}/` },
    retry: { initial_delay: "9h", max_delay: "9h" },
    ...fields,
  }));

  isDown = true;
  refusedIds = [];
  while (timers.length) await post("/v1/tasks:batch", timers.splice(0, 500));
  await advance("1m");
  isDown = false;

  assert.equal(refusedIds.length, count);
  return refusedIds;
}

async function open(path, options = {}) {
  const page = await browser.newPage({ baseURL, locale: "en-US", timezoneId: "UTC", ...options });
  page.setDefaultTimeout(120_000);
  await page.goto(path);
  if (options.javaScriptEnabled !== false) await page.locator("[data-zone='UTC']").waitFor();
  return page;
}

async function confirmRetry(page, count) {
  await page.locator("#retry-preview input[required]").fill(String(count));
  await page.locator("#retry-preview button").click();
}

async function assertSentOnce(ids) {
  await advance("1s");
  assert.deepEqual(acceptedIds.toSorted(), ids.toSorted());
}

beforeEach(async () => {
  acceptedIds = [];
  shop = createServer((request, response) => {
    (isDown ? refusedIds : acceptedIds).push(request.headers["webhook-id"]);
    response.writeHead(isDown ? 500 : 200).end();
  });
  await once(shop.listen(0, "127.0.0.1"), "listening");

  const flags = ["--clock", "2100-01-01T00:00:00Z", "--port", "0", "--until-stdin-ends"];
  node = spawn(XCRON_BIN, ["dev", ...flags], { stdio: ["pipe", "pipe", "ignore"] });
  const [line] = await once(createInterface(node.stdout), "line");
  baseURL = `http://${/127\.0\.0\.1:\d+/.exec(line)[0]}`;

  browser = await chromium.launch({ executablePath: BROWSER });
});

afterEach(async () => {
  await browser.close();
  if (node.kill()) await once(node, "close");
  shop.close();
});

test("Retry all sends every waiting and failed run of a label once", async () => {
  const waiting = await outage("waiting", MANY);
  const failed = await outage("failed", 2, { retry: "none" });
  await outage("other", 1, { labels: { sale: "autumn" } });

  const page = await open("/runs?label=sale%3Dspring");
  await page.getByRole("link", { name: "Retry all…" }).click();
  assert.equal(await page.locator("#waiting-count").textContent(), "1,300");
  await assertSentOnce([]);

  await confirmRetry(page, MANY + 2);
  await page.getByText("Retries started: 1,302.").waitFor();
  await assertSentOnce([...waiting, ...failed]);
});

test("an interrupted retry says so, and continues where it stopped", async () => {
  const ids = await outage("waiting", MANY);
  const page = await open("/retry");
  await page.route("**/retry", (route) => (route.request().isNavigationRequest() ? route.continue() : route.abort()));

  await confirmRetry(page, MANY);
  await page.getByText("The retry was interrupted").waitFor();
  await page.unroute("**/retry");
  await page.getByRole("button", { name: "Continue" }).click();

  await page.getByText("Retries started: 1,300.").waitFor();
  await assertSentOnce(ids);
});

test("in Chinese and without scripts, only the previewed runs are retried", async () => {
  const ids = await outage("seen", 2);
  const page = await open("/retry", { locale: "zh-CN", javaScriptEnabled: false });
  await outage("unseen", 1);

  await confirmRetry(page, 2);
  await page.getByText("已开始 2 次重试。").waitFor();
  await assertSentOnce(ids);
});

test("the main button of a task with a waiting run retries that run", async () => {
  const ids = await outage("order", 1);
  const page = await open("/tasks/order-0");
  assert.equal(await page.locator("#actions .primary").textContent(), "Retry");

  await page.locator("#actions .primary").click();
  await page.getByText("Retry started.").waitFor();
  await assertSentOnce(ids);
});

test("Run now warns that it adds a second run", async () => {
  await outage("order", 1);
  const page = await open("/tasks/order-0");

  await page.getByRole("button", { name: "Run now" }).click();
  assert.match(await page.locator("#asking").textContent(), /adds a second run/);
  assert.equal(await page.locator("#asking .primary").textContent(), "Review the waiting run");
});
