// What a refresh leaves alone, and what the task form does in a browser. The tests share one node on the test clock.
// Each has its own task and page, so they run at the same time.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { createServer } from "node:http";
import { createInterface } from "node:readline";
import { after, before, describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { chromium } from "playwright-core";

const { XCRON_BIN, BROWSER } = process.env;
const CUT_MARK = "[earlier output omitted]\n";
const callbacks = new Map();
let node, baseURL, browser, receiverUrl;

const receiver = createServer(({ headers }, response) => {
  callbacks.set(headers["xcron-task-id"], headers);
  response.writeHead(202).end();
});

async function post(url, body) {
  const response = await fetch(new URL(url, baseURL), { method: "POST", body: JSON.stringify(body) });
  assert.ok(response.ok, await response.text());
}

const getTask = async (id) => (await fetch(`${baseURL}/v1/tasks/${id}`)).json();
const numberedLines = (first, last) => Array.from({ length: last - first + 1 }, (_, index) => `line ${first + index}\n`).join("");
const scrollTop = (box) => box.evaluate((element) => element.scrollTop);
const sees = (box, text) => box.filter({ hasText: text }).waitFor();

/** Starts a long job, whose part the test plays. */
async function startJob(id) {
  await post("/v1/tasks", { id, schedule: { after: "0s" }, callback: { url: receiverUrl, completion: { timeout: "1h" } } });
  while (!(await getTask(id)).running) await sleep(100);

  const headers = callbacks.get(id);
  return {
    path: `/tasks/${id}/runs/${headers["webhook-id"]}`,
    print: (output) => post(`${headers["xcron-report-url"]}/output`, { output }),
    fail: (output) => post(headers["xcron-report-url"], { status: "failed", output }),
  };
}

/** Opens a page in a browser context of its own, and closes it after the test. */
async function open(context, path) {
  const page = await browser.newPage({ baseURL, locale: "en-US", timezoneId: "UTC" });
  context.after(() => page.close());
  page.setDefaultTimeout(120_000);
  await page.goto(path);
  return page;
}

/** Waits until a refresh has been applied. A page never starts one before the previous one has ended. */
async function refreshed(page) {
  await page.waitForRequest(page.url());
  await page.waitForRequest(page.url());
}

before(async () => {
  await once(receiver.listen(0, "127.0.0.1"), "listening");
  receiverUrl = `http://127.0.0.1:${receiver.address().port}/`;

  const flags = ["--clock", "2100-01-01T00:00:00Z", "--port", "0", "--until-stdin-ends"];
  node = spawn(XCRON_BIN, ["dev", ...flags], { stdio: ["pipe", "pipe", "ignore"] });
  const [line] = await once(createInterface(node.stdout), "line");
  baseURL = `http://${/127\.0\.0\.1:\d+/.exec(line)[0]}`;

  browser = await chromium.launch({ executablePath: BROWSER });
});

after(async () => {
  await browser.close();
  if (node.kill()) await once(node, "close");
  receiver.close();
});

describe("a refresh", { concurrency: true, timeout: 600_000 }, () => {
  test("keeps a box at its end, and shows the output as text", async (context) => {
    const job = await startJob("following");
    await job.print(numberedLines(1, 100));
    const box = (await open(context, job.path)).locator("#output pre");

    await job.print(`${numberedLines(1, 200)}</pre><b>last</b>`);
    await sees(box, "</pre><b>last</b>");
    assert.ok(await box.evaluate((element) => element.scrollHeight - element.clientHeight - element.scrollTop < 2));
  });

  test("keeps the reader's lines and selection, while the tail moves on and the job ends", async (context) => {
    const job = await startJob("reading");
    await job.print(numberedLines(1, 100));
    const page = await open(context, job.path);
    const box = page.locator("#output pre");
    await box.evaluate((element) => {
      element.scrollTop = 300;
      element.ownerDocument.getSelection().setBaseAndExtent(element.firstChild, 7, element.firstChild, 13);
    });

    await job.print(CUT_MARK + numberedLines(50, 150));
    await sees(box, "line 150");
    await job.fail(CUT_MARK + numberedLines(200, 300));
    await sees(box, "line 300");

    assert.equal(await box.textContent(), numberedLines(1, 150) + CUT_MARK + numberedLines(200, 300));
    assert.equal(await scrollTop(box), 300);
    assert.equal(await page.evaluate("getSelection().toString()"), "line 2");
  });

  test("keeps the scroll position of a box that it replaces", async (context) => {
    const job = await startJob("failed");
    await job.fail(numberedLines(1, 100));
    const page = await open(context, "/tasks/failed");
    const box = "document.querySelector('#in-progress pre')";

    await page.evaluate(`${box}.scrollTop = 300`);
    await refreshed(page);
    assert.equal(await page.evaluate(`${box}.scrollTop`), 300);
  });
});

test("a fixed delay is previewed and created with the form's defaults", async (context) => {
  const page = await open(context, `/new?id=poll&url=${receiverUrl}`);
  await page.selectOption("[name=kind]", "fixed_delay");
  await page.fill("[name=fixed_delay]", "50s");
  await sees(page.locator("#preview"), "in 50 seconds");
  await page.waitForFunction(() => globalThis.document.querySelector("[name=retry]").value === "");

  await page.click("[value=create]");
  await page.waitForURL("**/tasks/poll*");
  assert.equal((await getTask("poll")).schedule.fixed_delay, true);
});

test("a placeholder that will not be filled is saved only on request", async (context) => {
  const page = await open(context, `/new?id=literal&kind=after&value=1h&url=${receiverUrl}&body_text={{due}}`);
  await page.click("[value=create]");
  await page.click("#unfilled [value=create-anyway]");

  await page.waitForURL("**/tasks/literal*");
  assert.equal((await getTask("literal")).callback.body_text, "{{due}}");
});
