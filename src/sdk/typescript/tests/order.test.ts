// The writes to one task are sent in the order of the calls. Nothing here reaches the network.
import { setImmediate } from "node:timers/promises";
import { expect, onTestFinished, test, vi } from "vitest";
import { type ClientOptions, Xcron } from "xcron";
import { gate, problem } from "./support.js";

type Tasks = Xcron["tasks"];
type Write = (tasks: Tasks) => Promise<unknown>;

const definition = { schedule: { after: "1h" }, callback: { url: "http://127.0.0.1:9000/" } };
const create: Write = (tasks) => tasks.create({ id: "a", ...definition });
const remove: Write = (tasks) => tasks.delete("a");
const touch: Write = (tasks) => tasks.touch("a", { after: "1h" });
const ok = () => Response.json({ results: [] });

/** A client whose first request gets the response `first` once the test calls `open`. Later ones succeed at once. */
function connect(options: ClientOptions = {}, first = ok) {
  const { open, opened } = gate();
  const methods: unknown[] = [];
  vi.stubGlobal("fetch", async (_: string, { method }: RequestInit) => (methods.push(method) === 1 ? opened.then(first) : ok()));
  onTestFinished(() => void vi.unstubAllGlobals());
  const { tasks } = new Xcron({ endpoints: "http://node.test", namespace: "shop", ...options });
  return { tasks, methods, open };
}

/** Starts all writes, and returns how many were sent before the first one had its response. */
async function sentAtOnce(writes: Write[], options?: ClientOptions) {
  const { tasks, methods, open } = connect(options);
  const calls = writes.map((write) => write(tasks));
  await setImmediate();
  const count = methods.length;
  open();
  await Promise.all(calls);
  expect(methods).toHaveLength(writes.length);
  return count;
}

test.for<ClientOptions>([{}, { retries: 0 }, { timeoutMs: 9_999 }, { fetch: (url, init) => fetch(url, init) }])(
  "with %o, a delete waits for an unawaited create",
  async (options) => {
    expect(await sentAtOnce([create, remove], options)).toBe(1);
  },
);

test.for<[string, Write, Write]>([
  ["a create waits for a delete", remove, create],
  ["a resume waits for a pause", (tasks) => tasks.pause("a"), (tasks) => tasks.resume("a")],
  ["a touch waits for a different touch", touch, (tasks) => tasks.touch("a", { after: "2h" })],
  ["a delete waits for a batch", (tasks) => tasks.batch([{ id: "b", ...definition }, { id: "a", ...definition }]), remove],
  ["a batch waits for a create", create, (tasks) => tasks.batch([{ delete: "b" }, { delete: "a" }])],
  ["a call that names the client's namespace waits", create, (tasks) => tasks.delete("a", { namespace: "shop" })],
])("%s", async ([, first, second]) => {
  expect(await sentAtOnce([first, second])).toBe(1);
});

test.for<[string, Write, Write]>([
  ["another id", create, (tasks) => tasks.delete("b")],
  ["another namespace", create, (tasks) => tasks.delete("a", { namespace: "other" })],
  ["a read", create, (tasks) => tasks.get("a")],
  ["a write after a dry run", (tasks) => tasks.put("a", definition, { dryRun: true }), remove],
])("%s does not wait", async ([, first, second]) => {
  expect(await sentAtOnce([first, second])).toBe(2);
});

test.for<[string, Write]>([
  ["touches", touch],
  ["runs", (tasks) => tasks.run("a")],
  ["restarts", (tasks) => tasks.put("a", definition, { restart: true })],
])("identical %s are sent together, and a delete waits for all of them", async ([, write]) => {
  expect(await sentAtOnce([write, write, write, remove])).toBe(3);
});

test("identical touches all wait for an earlier create", async () => {
  expect(await sentAtOnce([create, touch, touch])).toBe(1);
});

test("a batch waits for the earlier writes to each of its tasks", async () => {
  const batch: Write = (tasks) => tasks.batch([{ delete: "b" }, { delete: "a" }]);
  expect(await sentAtOnce([create, (tasks) => tasks.pause("b"), batch])).toBe(2);
});

test("with shareRequests: false, no call waits", async () => {
  expect(await sentAtOnce([create, remove], { shareRequests: false })).toBe(2);
});

test("in an edge runtime, no call waits", async () => {
  vi.stubGlobal("EdgeRuntime", "edge-runtime");
  expect(await sentAtOnce([create, remove])).toBe(2);
});

test.for([
  { retry: "later", expected: ["POST", "POST", "DELETE"] },
  { retry: "never", expected: ["POST", "DELETE"] },
])("a delete follows the last attempt of a create that is rejected with retry: $retry", async ({ retry, expected }) => {
  const { tasks, methods, open } = connect({}, () => problem(429, "not_done", retry, { "retry-after": "0" }));
  const calls = Promise.allSettled([create(tasks), remove(tasks)]);
  await setImmediate();
  expect(methods).toEqual(["POST"]);
  open();
  await calls;
  expect(methods).toEqual(expected);
});

test("writes that time out or are aborted while they wait are never sent", async () => {
  const { tasks, methods, open } = connect();
  const [created, controller] = [create(tasks), new AbortController()];
  const aborted = tasks.delete("a", { signal: controller.signal });
  controller.abort(new Error("stop"));
  await expect(aborted).rejects.toBe(controller.signal.reason);
  await expect(tasks.delete("a", { timeoutMs: 1 })).rejects.toMatchObject({ name: "NotSentError" });
  open();
  await created;
  await setImmediate();
  expect(methods).toEqual(["POST"]);
});

test("a task is forgotten once its writes have ended", async () => {
  const { tasks, methods, open } = connect();
  open();
  await Promise.all([create(tasks), touch(tasks)]);
  await setImmediate();
  // Only a write that finds no earlier one is sent synchronously.
  const deleted = remove(tasks);
  expect(methods).toHaveLength(3);
  await deleted;
});
