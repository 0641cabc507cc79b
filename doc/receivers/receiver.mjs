// Receives callbacks of xcron: node receiver.mjs 9000
//
// Drops repeats and requests of replaced nodes, and answers before it works. It remembers in memory: receiver.py shows the same
// with a database, which outlives a restart.
// With a secret of `xcron secret` in WEBHOOK_SECRET it refuses what xcron has not signed.
import { createHmac, timingSafeEqual } from "node:crypto";
import { createServer } from "node:http";

const REMEMBERED_MAX = 100_000;
const WAITING_MAX = 1_000;
const handled = new Map(); // webhook-id -> true
const running = new Map(); // webhook-id of a long job -> its report URLs
const newest = new Map(); // task -> highest generation
let waiting = 0;

// Two while the secret is changed, with a blank between them.
const secrets = (process.env.WEBHOOK_SECRET ?? "")
  .split(" ")
  .filter(Boolean)
  .map((text) => Buffer.from(text.replace("whsec_", ""), "base64"));

/** Not if somebody sends an old request again: its time is signed too. */
function isSigned(headers, body) {
  if (secrets.length === 0) return true;
  const { "webhook-id": fire, "webhook-timestamp": timestamp, "webhook-signature": given = "" } = headers;
  if (!(Math.abs(Date.now() / 1000 - Number(timestamp)) < 300)) return false;
  const signatures = given.split(" ").map((text) => Buffer.from(text.replace("v1,", ""), "base64"));
  return secrets.some((secret) => {
    const right = createHmac("sha256", secret).update(`${fire}.${timestamp}.`).update(body).digest();
    return signatures.some((signature) => signature.length === right.length && timingSafeEqual(signature, right));
  });
}

/** A map keeps the order of its keys, so the first key is the oldest. */
function remember(map, key, value) {
  map.delete(key);
  map.set(key, value);
  if (map.size > REMEMBERED_MAX) map.delete(map.keys().next().value);
}

/** The report URL of a long job, at each origin. Empty for a plain callback. */
function reportUrls({ "xcron-report-url": url = "", "xcron-report-origins": origins = "" }) {
  const path = url.match(/\/v1\/reports\/.*/);
  return path ? origins.split(",").map((origin) => origin.trim() + path[0]) : [];
}

/** Tries each origin. True if xcron wants the job to stop. */
async function report(urls, fields, rounds) {
  const request = { method: "POST", headers: { "content-type": "application/json" }, body: JSON.stringify(fields) };
  for (const url of Array(rounds).fill(urls).flat()) {
    try {
      const response = await fetch(url, { ...request, signal: AbortSignal.timeout(5_000) });
      if (!response.ok) throw new Error(await response.text());
      return (await response.json()).cancel;
    } catch (error) {
      console.error("report failed:", error.message);
      await new Promise((resolve) => setTimeout(resolve, 1_000));
    }
  }
  return false;
}

async function runLongJob(fire, task, body) {
  let result = { status: "succeeded", output: "done" };
  try {
    // A heartbeat. Send one between the steps of real work.
    if (await report(running.get(fire), { status: "running", progress: 0 }, 1)) throw new Error("cancelled");
    await work(task, body);
  } catch (error) {
    result = { status: "failed", message: String(error).slice(0, 200) };
    handled.delete(fire); // so that a retry runs it again
  }
  const urls = running.get(fire);
  running.delete(fire);
  await report(urls, result, 20);
}

function take(fire, task, generation, body, urls) {
  if (generation < (newest.get(task) ?? 0)) return [409, "outdated"];
  if (running.has(fire)) {
    running.set(fire, urls);
    return [202, "repeated"];
  }
  if (handled.has(fire)) return [200, "repeated"];
  if (waiting >= WAITING_MAX) return [503, "busy"]; // xcron sends it again
  remember(newest, task, generation);
  remember(handled, fire, true);
  if (urls.length > 0) running.set(fire, urls);
  waiting += 1;
  setImmediate(async () => {
    try {
      await (urls.length > 0 ? runLongJob(fire, task, body) : work(task, body));
    } catch (error) {
      console.error(task, error); // It was answered: xcron does not send it again.
    } finally {
      waiting -= 1;
    }
  });
  return [urls.length > 0 ? 202 : 200, "accepted"];
}

/** Lists the runs that it refuses: xcron sends only those again. */
function takeBatch(namespace, body) {
  let runs;
  try {
    runs = JSON.parse(body).map((run) => [run.id, `${namespace}/${run.task}`, run.generation, JSON.stringify(run.body)]);
  } catch {
    return [400, "not a batch of xcron"];
  }
  const failed = runs.filter((run) => take(...run, [])[0] !== 200).map(([fire]) => fire);
  return [200, JSON.stringify({ failed })];
}

function answer(headers, body) {
  if ("xcron-batch" in headers) return takeBatch(headers["xcron-namespace"], body);
  // Two namespaces may have a task of the same name.
  const task = `${headers["xcron-namespace"]}/${headers["xcron-task-id"]}`;
  return take(headers["webhook-id"], task, Number(headers["xcron-generation"]), body, reportUrls(headers));
}

async function work(task, body) {
  console.log("working on", task, body);
}

const server = createServer(async (request, response) => {
  const parts = [];
  for await (const part of request) parts.push(part);
  const body = Buffer.concat(parts);
  const [status, text] = isSigned(request.headers, body) ? answer(request.headers, body.toString()) : [401, "unsigned"];
  response.writeHead(status).end(text);
});
server.listen(Number(process.argv[2]), "127.0.0.1", () => {
  console.log(`listening on http://127.0.0.1:${server.address().port}/`);
});
