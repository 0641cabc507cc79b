// Shared requests, against a real node.
import { expect, test } from "vitest";
import { Xcron } from "xcron";
import { sharedNode } from "./support.js";

const node = sharedNode();
const task = (id: string) => ({ id, schedule: { after: "1h" }, callback: { url: "http://127.0.0.1:9000/" } });

function sharing(lost = 0) {
  const sent: string[] = [];
  const { tasks } = new Xcron({
    endpoints: node.url,
    namespace: crypto.randomUUID().slice(0, 8),
    shareRequests: true,
    async fetch(url, init) {
      const response = await fetch(url, init);
      if (sent.push(url) <= lost) throw new Error("reset");
      return response;
    },
  });
  return { tasks, sent };
}

test("concurrent calls share requests, and each has its own result", async () => {
  const { tasks, sent } = sharing();
  const ids = Array.from({ length: 250 }, (_, number) => `o${number}`);
  expect(await Promise.all(ids.map((id) => tasks.create(task(id))))).toEqual(ids.map((id) => ({ id, revision: 1 })));
  expect(await Promise.all(ids.map((id) => tasks.delete(id)))).toEqual(ids.map(() => ({ deleted: true, fired: "no" })));
  expect(sent).toHaveLength(4);
});

test.for([
  { count: 1_001, length: 1, batches: 3 },
  { count: 400, length: 8_000, batches: 4 },
])("$count creates with bodies of $length characters need $batches batches", async ({ count, length, batches }) => {
  const { tasks, sent } = sharing();
  const callback = { ...task("").callback, body: "x".repeat(length) };
  await Promise.all(Array.from({ length: count }, (_, number) => tasks.create({ ...task(`o${number}`), callback })));
  expect(sent).toHaveLength(batches);
});

test("a create says that its task has finished", async () => {
  const { tasks } = sharing();
  const once = { id: "a", schedule: { after: "1ms" }, callback: { url: "http://127.0.0.1:9/" }, retry: { max_attempts: 1 } };
  await tasks.create(once);
  await expect.poll(async () => (await tasks.get("a")).status, { timeout: 30_000 }).toBe("finished");
  expect(await tasks.create(once)).toEqual({ id: "a", revision: 1, finished: "failed" });
});

test("a wrong call fails alone", async () => {
  const { tasks } = sharing();
  const results = await Promise.allSettled([tasks.delete("none"), tasks.create(task("\ud800")), tasks.create(task("a"))]);
  expect(results).toMatchObject([{ reason: { code: "task_not_found" } }, { status: "rejected" }, { value: { id: "a" } }]);
});

test("after a lost response, a failure is unknown", async () => {
  const { tasks } = sharing(1);
  const results = await Promise.allSettled([tasks.delete("none"), tasks.create(task("a"))]);
  expect(results).toMatchObject([{ reason: { name: "UnknownOutcomeError" } }, { value: { revision: 1 } }]);
});

test("a delete that finds nothing spares the create after it", async () => {
  const { tasks } = sharing();
  await Promise.allSettled([tasks.delete("next"), tasks.create(task("next"))]);
  expect(await tasks.get("next")).toMatchObject({ status: "pending" });
});

test("the writes of one id apply in the order of the calls", async () => {
  const { tasks } = sharing();
  const { id, ...definition } = task("a:1");
  const calls = [tasks.create(task(id)), tasks.delete(id), tasks.put(id, definition, { revive: true }), tasks.pause(id, { note: "last" })];
  await Promise.all(calls);
  expect(await tasks.get(id)).toMatchObject({ paused: { note: "last" } });
});

test("a write that waits sends its definition as it was at the call", async () => {
  const { tasks } = sharing();
  const { id, ...definition } = task("a");
  const calls = [tasks.create(task(id)), tasks.put(id, definition)];
  definition.callback.url += "other";
  await Promise.all(calls);
  expect(await tasks.get(id)).toMatchObject({ callback: task(id).callback });
});
