// Each typed call, against a real node.
import { beforeEach, expect, test } from "vitest";
import { type Definition, Xcron } from "xcron";
import { eventually, serve, sharedNode } from "./support.js";

const node = sharedNode();
let namespaces = 0;
let xcron: Xcron;
let status: number;
let url: string;
let later: Definition;

/** Goes on with a team's token. Each test takes the weakest that it can. */
async function useScope(scope: string) {
  const namespace = `test-${namespaces}`;
  const body = JSON.stringify({ name: `${namespace}-${scope}`, scope, namespace });
  const { token } = (await (await fetch(`${node.url}/v1/tokens`, { method: "POST", body })).json()) as { token: string };
  xcron = new Xcron({ endpoints: node.url, token, namespace });
}

beforeEach(async () => {
  namespaces++;
  await useScope("write");
  status = 200;
  url = await serve((_, response) => response.writeHead(status).end());
  later = { schedule: { after: "1h" }, callback: { url } };
});

const code = (code: string) => ({ name: "RejectedError", code });
const finished = (id: string, count = 1) =>
  eventually(async () => {
    const runs = await xcron.tasks.history(id).toArray();
    expect(runs).toHaveLength(count);
    return runs;
  });

test("a created task can be read in its namespace only", async () => {
  const { id } = await xcron.tasks.create({ ...later, name: "订单" });
  expect(await xcron.tasks.get(id)).toMatchObject({ name: "订单", namespace: `test-${namespaces}` });
  await expect(node.xcron.tasks.get(id, {}, { namespace: "other" })).rejects.toMatchObject(code("task_not_found"));
});

test("one key makes one task", async () => {
  const create = () => xcron.tasks.create(later, { idempotencyKey: "key" });
  expect(await create()).toEqual(await create());
});

test("a dry run stores nothing", async () => {
  expect((await xcron.tasks.create(later, { dryRun: true })).next).toHaveLength(1);
  expect(await xcron.tasks.list().toArray()).toEqual([]);
});

test("ifMatch refuses an old revision", async () => {
  const { revision } = await xcron.tasks.put("t", later);
  await xcron.tasks.patch("t", { name: "new" }, { ifMatch: revision });
  await expect(xcron.tasks.delete("t", { ifMatch: revision })).rejects.toMatchObject(code("outdated"));
});

test("ifAbsent refuses to replace", async () => {
  await xcron.tasks.put("t", later);
  await expect(xcron.tasks.put("t", { ...later, name: "new" }, { ifAbsent: true })).rejects.toMatchObject(
    code("exists"),
  );
});

test("revive takes a deleted id", async () => {
  await xcron.tasks.put("t", later);
  expect(await xcron.tasks.delete("t")).toEqual({ deleted: true, fired: "no" });
  await xcron.tasks.put("t", later, { revive: true });
  expect((await xcron.tasks.get("t")).status).toBe("pending");
});

test("maxWait caps a restart", async () => {
  await xcron.tasks.put("t", { ...later, schedule: { after: "1h" } }, { restart: true, maxWait: "1h" });
  const { next_due_at } = await xcron.tasks.get("t");
  await xcron.tasks.put("t", later, { restart: true, maxWait: "1h" });
  expect((await xcron.tasks.get("t")).next_due_at).toBe(next_due_at);
});

test("a batch has a result for each item", async () => {
  const results = await xcron.tasks.batch([{ id: "t", ...later }, { delete: "t" }, { delete: "missing" }]);
  expect(results.map(({ status }) => status)).toEqual([201, 200, 404]);
});

test("a list follows its pages and keeps its filter", async () => {
  await xcron.tasks.batch([..."abcdef"].map((id) => ({ id, ...later, labels: { team: "x", odd: `${id === "c"}` } })));
  const list = xcron.tasks.list({ label: ["team=x", "odd=false"], page_size: 2 });
  await eventually(async () => expect((await list.toArray()).map(({ id }) => id).sort()).toEqual([..."abdef"]));
});

test("a task is paused and resumed", async () => {
  await xcron.tasks.put("t", later);
  await xcron.tasks.pause("t", { note: "why" });
  expect((await xcron.tasks.get("t")).paused).toMatchObject({ note: "why" });
  await xcron.tasks.resume("t");
  expect((await xcron.tasks.get("t")).paused).toBeNull();
});

test("touch moves the next run", async () => {
  await xcron.tasks.put("t", later);
  await xcron.tasks.touch("t", { at: "2090-01-01T00:00:00+08:00" });
  expect((await xcron.tasks.explain("t")).next[0].at).toBe("2089-12-31T16:00:00.000Z");
});

test("skipNext skips", async () => {
  await xcron.tasks.put("t", later);
  await xcron.tasks.skipNext("t");
  expect(await finished("t")).toMatchObject([{ verdict: "skipped", reason: "asked" }]);
});

test("a manual run can be identified", async () => {
  await xcron.tasks.put("t", later);
  const { run } = await xcron.tasks.run("t", { identify: true });
  expect(await finished("t")).toMatchObject([{ fire_id: run?.fire_id, verdict: "delivered" }]);
});

test("a run with a body is listed with it", async () => {
  await xcron.tasks.put("t", later);
  await xcron.tasks.run("t", { body: { merchant: 42 }, note: "ticket" });
  expect(await finished("t")).toMatchObject([{ body: '{"merchant":42}', note: "ticket" }]);
});

test("a backfill's runs are listed", async () => {
  await xcron.tasks.put("t", { ...later, schedule: { cron: "0 0 29 2 *" } });
  await xcron.tasks.backfill("t", { from: "2020-01-01T00:00:00Z", to: "2025-01-01T00:00:00Z" });
  await eventually(async () => expect(await xcron.runs.list({ page_size: 1 }).toArray()).toHaveLength(2));
});

/** Gives the recurring task `t` a run that waits for its retry. */
async function retrying() {
  status = 500;
  await xcron.tasks.put("t", { ...later, schedule: { cron: "0 0 29 2 *" }, retry: { initial_delay: "10m" } });
  await xcron.tasks.touch("t", { after: "1ms" });
  await eventually(async () => expect((await xcron.tasks.get("t")).health).toBe("retrying"));
}

test("ifUnsent deletes only what was not sent", async () => {
  await retrying();
  await expect(xcron.tasks.delete("t", { ifUnsent: true })).rejects.toMatchObject(code("already_sent"));
  expect(await xcron.tasks.delete("t", { ifUnsent: false })).toMatchObject({ fired: "yes" });
  const { id } = await xcron.tasks.create(later);
  expect(await xcron.tasks.delete(id, { ifUnsent: true })).toMatchObject({ fired: "no" });
});

test.each([
  ["keep", []],
  ["cancel", [{ verdict: "cancelled" }]],
] as const)("an edit can %s open runs", async (openRuns, ended) => {
  await retrying();
  await xcron.tasks.patch("t", { schedule: { cron: "0 1 29 2 *" } }, { openRuns });
  const history = await xcron.tasks.history("t").toArray();
  expect(history.filter((run) => run.attempts > 0)).toMatchObject(ended);
});

test("an open failure is resolved", async () => {
  status = 500;
  await xcron.tasks.put("t", { ...later, schedule: { after: "1ms" }, retry: "none" });
  const open = () => xcron.runs.failed({ open: true }).toArray();
  await eventually(async () => expect(await open()).toHaveLength(1));
  const fires = (await open()).map(({ task, fire_id }) => ({ task, fire_id: fire_id ?? "" }));
  expect(await xcron.runs.resolve({ fires, note: "by hand" })).toMatchObject({ resolved: 1 });
  await eventually(async () => expect(await open()).toEqual([]));
});

test("a failed run is listed and redriven", async () => {
  status = 500;
  await xcron.tasks.put("t", { ...later, schedule: { after: "1ms" }, retry: "none" });
  await finished("t");
  await eventually(async () => expect(await xcron.runs.failed().toArray()).toHaveLength(1));
  const [{ task, fire_id }] = await xcron.runs.failed().toArray();
  status = 200;
  await xcron.runs.redrive({ fires: [{ task, fire_id: fire_id ?? "" }] });
  await eventually(async () => expect((await xcron.tasks.history("t").toArray())[0].verdict).toBe("delivered"));
});

test("a schedule is previewed", async () => {
  expect((await xcron.tasks.preview({ schedule: { cron: "@daily" }, count: 3 }, { language: "zh" })).next).toHaveLength(
    3,
  );
});

test("a calendar is put, previewed, read and deleted", async () => {
  await useScope("operate");
  await xcron.calendars.put("bank", { holidays: ["2030-01-01"], valid_until: "2030-12-31" });
  await xcron.calendars.preview("bank", {});
  expect(await xcron.calendars.list()).toMatchObject([{ name: "bank", holidays: ["2030-01-01"] }]);
  expect((await xcron.calendars.get("bank")).name).toBe("bank");
  await xcron.calendars.delete("bank");
  expect(await xcron.calendars.list()).toEqual([]);
});

test("a target's flow is limited, paused and resumed", async () => {
  await useScope("operate");
  await xcron.flows.put(url, { concurrency: 2 });
  expect((await xcron.flows.pause(url)).paused).toBeTruthy();
  expect((await xcron.flows.resume(url)).paused).toBeFalsy();
  expect(await xcron.flows.list()).toMatchObject([{ name: (await xcron.flows.get(url)).name, concurrency: 2 }]);
});

test("a channel is tested", async () => {
  await useScope("operate");
  await xcron.channels.put("ops", { kind: "webhook", url });
  expect((await xcron.channels.test("ops")).sent).toBe(true);
});

test("an alert rule holds its channel until it is deleted", async () => {
  await useScope("operate");
  await xcron.channels.put("ops", { kind: "webhook", url });
  await xcron.alerts.put("all", { channels: ["ops"] });
  expect(await xcron.alerts.list()).toMatchObject([{ name: "all" }]);
  await expect(xcron.channels.delete("ops")).rejects.toMatchObject(code("channel_in_use"));
  await xcron.alerts.delete("all");
  await xcron.channels.delete("ops");
});

test("a generic request has the namespace only where the route takes one", async () => {
  await useScope("admin");
  expect(await xcron.request("GET", "/v1/secrets/shop")).toMatchObject({ namespace: `test-${namespaces}` });
  await xcron.request("GET", "/v1/whoami");
});

test("a put sets and removes a fixed delay", async () => {
  // With `delivery`, the body looks like one that a client has read and written back.
  const rest = { callback: { url }, delivery: "at_least_once" } as const;
  await xcron.tasks.put("a", { ...rest, schedule: { every: "1h", fixed_delay: true } });
  expect((await xcron.tasks.get("a")).schedule.fixed_delay).toBe(true);

  await xcron.tasks.put("a", { ...rest, schedule: { every: "1h" } });
  expect((await xcron.tasks.get("a")).schedule.fixed_delay).toBeUndefined();
});

test("sent output can be read", async () => {
  let token = "";
  const url = await serve((request, response) => {
    token = String(request.headers["xcron-report-url"]).replace(/.*\//, "");
    response.writeHead(202).end();
  });
  await xcron.tasks.put("a", { schedule: { after: "1ms" }, callback: { url, completion: { timeout: "1h" } } });

  const update = { output: "one\n", lines: 1 };
  await eventually(async () => expect(await xcron.runs.sendJobOutput(token, update)).toEqual({ kept: true }));
  expect(await xcron.tasks.getLiveOutput("a")).toMatchObject([update]);
});

test("a timer that is read, edited and written back keeps its due time", async () => {
  const { id } = await xcron.tasks.create(later);
  await xcron.tasks.touch(id, { after: "5h" });

  const read = await xcron.tasks.get(id);
  await xcron.tasks.put(id, { ...read, name: "edited" });
  expect(await xcron.tasks.get(id)).toMatchObject({ name: "edited", next_due_at: read.next_due_at });
});

test("a patch keeps the other fields of a flow or an alert rule", async () => {
  await useScope("operate");
  await xcron.flows.put("bank", { rate: "5/s" });
  expect(await xcron.flows.patch("bank", { concurrency: 2 })).toMatchObject({ rate: "5/s", concurrency: 2 });

  await xcron.channels.put("chat", { kind: "webhook", url });
  await xcron.alerts.put("all", { channels: ["chat"] });
  expect((await xcron.alerts.patch("all", { when: { lost: null } })).when).toEqual({ failed: { after: 1 } });
});
