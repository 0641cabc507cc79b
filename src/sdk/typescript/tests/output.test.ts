// `log` and live output, with scripted nodes and fake timers.
import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { type Job, Receiver, type RunLog, type Schemas } from "xcron";
import { callback, gate, problem } from "./support.js";

const MARK = "[earlier output omitted]\n";

beforeEach(() => void vi.useFakeTimers());
afterEach(() => void vi.useRealTimers());

/** Starts a job that runs until the test calls `finish`, and then returns the result of `end`. */
async function start(end: () => unknown = () => undefined) {
  const updates: (Schemas["OutputUpdate"] & { url: string })[] = [];
  const reports: Schemas["ReportRequest"][] = [];
  const respond = vi.fn(async () => Response.json({ kept: true }));
  const onLog = vi.fn();

  async function fetch(url: string, init: RequestInit): Promise<Response> {
    const body = JSON.parse(String(init.body));
    if (url.endsWith("/output")) {
      updates.push({ ...body, url });
      return respond();
    }
    reports.push(body);
    return Response.json({ cancel: false });
  }

  const { open, opened } = gate();
  const handler = vi.fn<(job: Job & RunLog) => unknown>(() => opened.then(end));
  const receiver = new Receiver({ unsigned: true, reportOrigins: "http://a.test,http://b.test", fetch, onLog });
  const reply = await receiver.job(handler)(...callback({ "xcron-report-url": "http://a.test/v1/reports/run1.x" }));
  await vi.advanceTimersByTimeAsync(1);

  async function finish(): Promise<Schemas["ReportRequest"]> {
    open();
    await reply.background;
    return reports[reports.length - 1];
  }

  return { log: handler.mock.calls[0][0].log, updates, reports, respond, onLog, receiver, finish };
}

test("a silent job sends no updates", async () => {
  const { updates } = await start();
  await vi.advanceTimersByTimeAsync(30_000);
  expect(updates).toEqual([]);
});

test("changed output is sent every three seconds", async () => {
  const { log, updates } = await start();
  for (let second = 0; second < 8; second++) {
    log("line");
    await vi.advanceTimersByTimeAsync(1_000);
  }
  expect(updates.map((update) => update.lines)).toEqual([1, 4, 7]);
});

test("unchanged output is sent again within ten seconds", async () => {
  const { log, updates, reports } = await start();
  log("one\ntwo\n");
  await vi.advanceTimersByTimeAsync(11_000);

  const update = { output: "one\ntwo\n", lines: 2, claimant: reports[0].claimant };
  expect(updates).toMatchObject([update, update]);
});

test("long output is cut between lines and counted in full", async () => {
  const { log, updates } = await start();
  for (let line = 0; line < 5_000; line++) log("账本 secret");
  await vi.advanceTimersByTimeAsync(1_000);
  expect(updates).toMatchObject([{ output: MARK + "账本 secret\n".repeat(1_168), lines: 5_000 }]);
});

test("one long line is cut between characters", async () => {
  const { log, finish } = await start();
  log("😀".repeat(20_000));
  expect((await finish()).output).toBe(`${MARK}${"😀".repeat(4_089)}\n`);
});

test("a failed update moves to the next origin", async () => {
  const { log, updates, respond } = await start();
  respond.mockResolvedValueOnce(new Response("", { status: 502 }));
  log("one");
  await vi.advanceTimersByTimeAsync(4_000);
  expect(updates.map((update) => new URL(update.url).host)).toEqual(["a.test", "b.test"]);
});

test("a node without the route is asked once a minute, and gets the output in the final report", async () => {
  const { log, updates, reports, respond, finish } = await start();
  respond.mockImplementation(async () => problem(404, "not_done", "never"));
  log("one");
  await vi.advanceTimersByTimeAsync(90_000);
  await finish();

  expect(updates).toHaveLength(2);
  expect(reports.filter((report) => "output" in report)).toMatchObject([{ status: "succeeded", output: "one\n" }]);
});

test("a hanging update holds up no report", async () => {
  const { log, updates, reports, respond, finish } = await start();
  respond.mockReturnValue(new Promise(() => {}));
  log("one");
  await vi.advanceTimersByTimeAsync(15_000);
  await finish();

  expect(updates).toHaveLength(1);
  expect(reports.map((report) => report.status)).toEqual(["running", "running", "succeeded"]);
});

test("a finished job leaves no timer", async () => {
  const { log, finish } = await start();
  log("one");
  await finish();
  expect(vi.getTimerCount()).toBe(0);
});

test("a job that does not stop at shutdown keeps its output", async () => {
  const { log, updates, reports, receiver } = await start();
  void receiver.close(0);
  await vi.advanceTimersByTimeAsync(1);
  log("stopping");
  await vi.advanceTimersByTimeAsync(6_000);

  expect(updates).toMatchObject([{ output: "stopping\n" }]);
  expect(reports.at(-1)).toMatchObject({ in_doubt: true, output: expect.stringMatching(/^stopping\nInstance/) });
});

test("a full log leaves room for the stack trace", async () => {
  const { log, finish } = await start(() => Promise.reject(new Error("the ledger is locked")));
  log("line\n".repeat(5_000));

  const output = String((await finish()).output);
  expect(output).toMatch(/line\nError: the ledger is locked\n.*Instance/s);
  expect(Buffer.byteLength(output)).toBeLessThanOrEqual(16 << 10);
});

test("a broken logger does not fail the job", async () => {
  const { log, onLog, finish } = await start(() => "done");
  onLog.mockImplementation(() => {
    throw new Error("the disk is full");
  });
  log("one");
  expect(await finish()).toMatchObject({ status: "succeeded", output: "one\ndone" });
});

test("a plain callback logs to onLog", async () => {
  const onLog = vi.fn();
  await new Receiver({ unsigned: true, onLog }).handler((run) => run.log("one"))(...callback());
  expect(onLog.mock.calls).toMatchObject([["one", { id: "run1", task: "task" }]]);
});

test("a plain run can be cloned for a worker thread", async () => {
  const reply = await new Receiver({ unsigned: true }).handler((run) => structuredClone(run))(...callback());
  expect(reply.status).toBe(200);
});
