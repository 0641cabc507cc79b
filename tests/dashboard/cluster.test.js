// The dashboard in Chromium while nodes die. These tests start three nodes of their own, because they restart one with
// `--require-token`. The tests share that cluster and one page, and run in order.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { randomInt, randomUUID } from "node:crypto";
import { once } from "node:events";
import { mkdtemp, rm, writeFile } from "node:fs/promises";
import { createServer } from "node:http";
import { tmpdir } from "node:os";
import { after, before, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { chromium } from "playwright-core";

const { XCRON_BIN, BROWSER } = process.env;
const PATIENCE_MS = 120_000;
const [nodes, requestedUrls, complaints, calledTasks] = [[], [], [], []];
let directory, browser, page, reportPath;

const receiver = createServer((request, response) => {
  calledTasks.push(request.headers["xcron-task-id"]);
  if (request.url === "/job") reportPath = new URL(request.headers["xcron-report-url"]).pathname;
  response.writeHead({ "/fail": 500, "/job": 202 }[request.url] ?? 200).end();
});
const receiverUrl = (path) => `http://127.0.0.1:${receiver.address().port}${path}`;

async function until(what, condition) {
  for (const end = Date.now() + PATIENCE_MS; Date.now() < end; await sleep(250)) {
    for (const { child, log } of nodes) assert.equal(child.exitCode, null, log);
    if (await condition()) return;
  }
  assert.fail(`gave up: ${what}`);
}

/** Finds free loopback addresses below the ephemeral ports, so that no outgoing connection takes the port of a dead node. */
async function freeAddresses(count) {
  const addresses = [];
  for (let port = randomInt(30_000, 32_000); addresses.length < count; port++) {
    const server = createServer().listen(port, "127.0.0.1");
    if (await once(server, "listening").catch(() => false)) addresses.push(`127.0.0.1:${port}`);
    await once(server.close(), "close");
  }
  return addresses;
}

function start(node, ...flags) {
  const others = nodes.filter((other) => other !== node).map(({ peer }) => peer);
  const addresses = ["--listen", node.api, "--peer-listen", node.peer, "--join", others.join(",")];
  const files = ["--data", node.data, "--secret-file", `${directory}/secret`];
  node.child = spawn(XCRON_BIN, ["serve", ...addresses, ...files, ...flags], { env: { XCRON_GROUPS: "16" }, stdio: ["ignore", "ignore", "pipe"] });
  node.child.stderr.on("data", (chunk) => (node.log += chunk));
}

async function kill({ child }) {
  if (child?.kill("SIGKILL")) await once(child, "close");
}

const succeeds = (url, options) => fetch(url, options).then(({ ok }) => ok, () => false);
const ready = ({ url }) => until(`${url} is ready`, () => succeeds(`${url}/readyz`));
const click = (selector) => page.locator(selector).first().click();
const has = async (selector) => (await page.locator(selector).count()) > 0;

/** Waits for visible text. `hasText` would also match hidden text, such as the notice that the node is not responding. */
const sees = (selector, text) => until(`${selector} shows "${text}"`, async () => (await page.locator(selector).first().innerText()).includes(text));

async function balanced() {
  await until("every node votes in all groups and leads some", async () => {
    const cluster = await (await fetch(`${nodes[0].url}/v1/cluster`)).json();
    const isReplicated = [...cluster.groups, cluster.directory].every((group) => group?.leader && group.voters.length === 3);
    return isReplicated && new Set(cluster.groups.map(({ leader }) => leader)).size === 3;
  });
}

before(async () => {
  await once(receiver.listen(0, "127.0.0.1"), "listening");
  directory = await mkdtemp(`${tmpdir()}/xcron-dashboard-`);
  await writeFile(`${directory}/secret`, randomUUID(), { mode: 0o600 });
  const addresses = await freeAddresses(6);
  for (const index of [0, 1, 2]) {
    const [api, peer] = addresses.splice(0, 2);
    nodes.push({ api, peer, url: `http://${api}`, data: `${directory}/node-${index}`, log: "" });
  }
  for (const node of nodes) start(node);

  browser = await chromium.launch({ executablePath: BROWSER });
  page = await browser.newPage({ viewport: { width: 1100, height: 1200 }, locale: "en-US", timezoneId: "UTC" });
  page.setDefaultTimeout(PATIENCE_MS);
  page.on("request", (request) => requestedUrls.push(request.url()));
  page.on("pageerror", (error) => complaints.push(error.message));
  page.on("console", (message) => message.text().includes("Content Security Policy") && complaints.push(message.text()));

  await until("the cluster is initialised", () => succeeds(`${nodes[0].url}/v1/cluster/init`, { method: "POST" }));
  await Promise.all(nodes.map(ready));
  await balanced();
});

after(async () => {
  await Promise.all([browser?.close(), ...nodes.map(kill)]);
  receiver.close().closeAllConnections();
  await rm(directory, { recursive: true });
});

test("a task is previewed and created, and its runs appear without a reload", async () => {
  await page.goto(`${nodes[0].url}/new?kind=every`);
  // The page imports its preview script late, and would miss earlier input.
  await page.evaluate("import(new URL('preview.js', document.querySelector('script[type=module]').src)).then(() => {})");
  await page.fill("[name=every]", "1s");
  await sees("#preview", "Runs every 1s");
  await page.fill("[name=url]", receiverUrl("/ok"));
  await page.fill("[name=id]", "watched");
  await click("[value=create]");
  await sees("#fires", "Succeeded");
});

test("every node charts the runs, whichever node sent them", async () => {
  for (const { url } of nodes) {
    await page.goto(url);
    await until(`${url} draws the forecast`, () => has("#day .bars rect.busy"));
    await page.goto(`${url}/cluster`);
    await until(`${url} draws the last minute`, () => has(".chart rect"));
  }
});

test("keyboard shortcuts open the help and the schedules", async () => {
  await page.keyboard.type("?");
  await click("dialog button");
  await page.keyboard.type("gs");
  await sees("h1", "Schedules");
});

test("a task is paused with a note, resumed and deleted", async () => {
  await click("td a");
  await page.waitForLoadState();
  await click("#actions [value^=pause]");
  await page.fill("dialog [name=note]", "the bank is closed");
  await click("dialog .primary");
  await sees("#state", "the bank is closed");
  await click("[value=resume]");
  await sees("#state", "Healthy");
  await page.waitForLoadState();
  await click("[value^=delete]");
  await click("dialog .danger");
  await sees("main", "Task deleted");
});

test("a failed run is selected in the list and retried", async () => {
  await page.goto(`${nodes[1].url}/new?value=0s&id=fails&retry=none&url=${receiverUrl("/fail")}`);
  await click("[value=create]");
  await sees("#fires", "HTTP 500");
  await until("the run is listed", async () => (await page.goto(`${nodes[1].url}/failed`), has("[name=fire]")));
  await click("#select-all");
  await click("[value=marked]");
  await sees("main", "Retries started: 1");
  await until("the retry arrives", () => calledTasks.filter((id) => id === "fails").length >= 2);
});

/** Waits until a long job runs, and returns the node that leads its group. */
async function leaderOfJob() {
  let leader;
  await until("a node counts the running job", async () => {
    for (const node of nodes) {
      const metrics = await (await fetch(`${node.url}/metrics`)).text();
      if (/^xcron_jobs_running 1/m.test(metrics)) leader = node;
    }
    return leader;
  });
  return leader;
}

test("the run's page and the command line follow live output through a failover", async (context) => {
  const post = (url, body) => succeeds(url, { method: "POST", body: JSON.stringify(body) });
  const callback = { url: receiverUrl("/job"), completion: { timeout: "1h" } };
  await post(`${nodes[0].url}/v1/tasks`, { id: "talker", schedule: { after: "0s" }, callback });

  const leader = await leaderOfJob();
  const survivor = nodes.find((node) => node !== leader);
  await page.goto(`${survivor.url}/tasks/talker`);
  await page.getByText("View output").click();

  // The command uses the node that dies, so it must also find another one.
  let printed = "";
  const follower = spawn(XCRON_BIN, ["task", "logs", "talker", "--follow", "--api", leader.url], { env: {} });
  context.after(() => follower.kill());
  follower.stdout.on("data", (chunk) => (printed += chunk));
  const exited = once(follower, "close");

  const printUntilShown = (output, lines) =>
    until(`both readers show ${lines} lines`, async () => {
      await post(`${survivor.url}${reportPath}/output`, { output, lines });
      return printed === output && (await page.locator("#output").textContent()).includes(output);
    });
  await printUntilShown("before\n", 1);

  await kill(leader);
  await until("a refresh has found that the new leader has no output", async () => {
    const refresh = await page.waitForResponse(page.url());
    return (await refresh.text()).includes("No output has arrived yet");
  });
  await page.waitForRequest(page.url());
  assert.equal(await page.locator("#output.stale pre").textContent(), "before\n");

  await printUntilShown("before\nafter\n", 2);
  await until("the job ends", () => post(survivor.url + reportPath, { status: "succeeded", output: "before\nafter\nend\n" }));
  await sees("#output pre", "end");
  assert.deepEqual(await exited, [0, null]);
  assert.equal(printed, "before\nafter\nend\n");

  start(leader);
  await ready(leader);
  await balanced();
});

test("an open page reports each dying node, and asks for a token once its node requires one", async () => {
  await page.goto(`${nodes[0].url}/cluster`);
  await kill(nodes[2]);
  await sees("#findings", "is down");
  await sees("#changes", "became leader of groups");
  await kill(nodes[1]);
  await sees("main", "Some groups have no leader");
  await kill(nodes[0]);
  await sees("main", "This node is not responding");
  start(nodes[0], "--require-token");
  start(nodes[1]);
  await Promise.all(nodes.slice(0, 2).map(ready));
  await sees("main", "Log in with a token");
});

// Each scope, from the weakest, with a page and a control that need that scope.
const CONTROLS = [
  ["read", "/tasks/fails", "#explain"],
  ["write", "/tasks/fails", "[value^=run]"],
  ["operate", "/cluster", "[value^=drain]"],
  ["admin", "/tokens", "[name=scope]"],
];

for (const [rank, [scope]] of CONTROLS.entries()) {
  test(`a login with scope ${scope} shows exactly the controls that it may use`, async () => {
    const { url } = nodes[0];
    const created = await (await fetch(`${nodes[1].url}/v1/tokens`, { method: "POST", body: JSON.stringify({ name: scope, scope }) })).json();
    assert.ok(created.token, JSON.stringify(created));
    await until("the node knows the token", () => succeeds(`${url}/v1/whoami`, { headers: { authorization: `Bearer ${created.token}` } }));
    await page.goto(`${url}/login`);
    await page.fill("[name=token]", created.token);
    await click("[action='/login'] button");
    await sees(".who", scope);
    for (const [needed, [, path, control]] of CONTROLS.entries()) {
      await page.goto(url + path);
      assert.equal(await has(control), rank >= needed, control);
    }
  });
}

test("the pages have requested nothing from other hosts", () => {
  const isOwn = (requested) => requested.startsWith("data:") || nodes.some(({ url }) => requested.startsWith(`${url}/`));
  assert.ok(requestedUrls.length > 10);
  assert.deepEqual(requestedUrls.filter((url) => !isOwn(url)), []);
});

test("no script has failed, and none has broken the content security policy", () => assert.deepEqual(complaints, []));

test("the content security policy blocks an inline script", async () => {
  const inline = "document.head.appendChild(document.createElement('script')).text = 'window.ran = 1', window.ran";
  assert.equal(await page.evaluate(inline), undefined);
});
