import { expect, test, vi } from "vitest";
import { type Handler, MemoryStore, Receiver, type ReceiverOptions, type Run, type RunStore } from "xcron";
import { callback, gate, SECRET } from "./support.js";

function receiving(work: Handler<unknown> = () => {}, options: { store?: RunStore; batchConcurrency?: number } = {}) {
  const [handler, onError] = [vi.fn(work), vi.fn()];
  const receiver = new Receiver({ secret: SECRET, onError, ...options });
  const endpoint = receiver.handler(handler);
  const status = async (...args: Parameters<typeof callback>) => (await endpoint(...callback(...args))).status;
  return { receiver, handler, onError, endpoint, status };
}

const fail = () => Promise.reject(new Error("ledger is locked"));
const item = (id: string, generation = 1) => ({
  id,
  task: "t",
  due: "2027-01-01T08:00:00Z",
  attempt: 1,
  generation,
  body: id,
});
const batch = (items: unknown[]) => callback({ "xcron-batch": String(items.length) }, JSON.stringify(items));

test.each([{}, { secret: undefined }, { secret: "" }, { unsigned: "false" }, { secret: SECRET, unsigned: true }])(
  "%j is no choice about the secret",
  (options) => {
    expect(() => new Receiver(options as ReceiverOptions)).toThrow(TypeError);
  },
);

test("an unsigned receiver keeps a handler's error to itself", async () => {
  const [headers, body] = callback();
  headers.delete("webhook-signature");
  const reply = await new Receiver({ unsigned: true, onError() {} }).handler(fail)(headers, body);
  expect(reply).toEqual({ status: 500, body: expect.not.stringContaining("ledger") });
});

test("a handler gets the period", async () => {
  const { status, handler } = receiving();
  await status({ "xcron-period": "2027-W09" });
  expect(handler.mock.calls[0]?.[0].period).toBe("2027-W09");
});

test("a body that is not JSON arrives as bytes", async () => {
  const { status, handler } = receiving();
  await status({}, "plain");
  expect(handler.mock.calls[0][0]).toMatchObject({ body: undefined, rawBody: Buffer.from("plain") });
});

test.each<Record<string, string>>([
  { "xcron-generation": "" },
  { "xcron-generation": "1e99" },
  { "xcron-due": "soon" },
  { "xcron-task-id": "x".repeat(300) },
  { "xcron-batch": "1" },
])("malformed callback %# gets 400", async (fields) => {
  expect(await receiving().status(fields)).toBe(400);
});

test("a repeat is acknowledged and not handled", async () => {
  const { status, handler } = receiving();
  expect([await status(), await status()]).toEqual([200, 200]);
  expect(handler).toHaveBeenCalledOnce();
});

test("a failed run runs again", async () => {
  const { status, handler } = receiving();
  handler.mockImplementationOnce(fail);
  expect([await status(), await status()]).toEqual([500, 200]);
  expect(handler).toHaveBeenCalledTimes(2);
});

test("a run in progress is not acknowledged", async () => {
  const { status, handler } = receiving();
  let repeat;
  handler.mockImplementationOnce(async () => (repeat = await status()));
  expect([await status(), repeat]).toEqual([200, 409]);
});

test("an older generation is refused, for that task alone", async () => {
  const { status } = receiving();
  await status({ "xcron-generation": "2" });
  expect(await status({ "webhook-id": "run2" })).toBe(409);
  expect(await status({ "webhook-id": "run3", "xcron-namespace": "other" })).toBe(200);
});

test("a repeat cannot raise the generation", async () => {
  const { status } = receiving();
  await status();
  await status({ "xcron-generation": "999" });
  expect(await status({ "webhook-id": "run2" })).toBe(200);
});

test("a batch lists its failed and stale runs", async () => {
  const { endpoint } = receiving(({ body }) => body === "bad" && fail(), { batchConcurrency: 1 });
  const reply = await endpoint(...batch([item("good", 2), item("bad", 2), item("stale", 1)]));
  expect(reply).toEqual({ status: 200, body: '{"failed":["bad","stale"]}' });
});

test("a run is recognized in another batch", async () => {
  const { endpoint, handler } = receiving();
  await endpoint(...batch([item("a")]));
  await endpoint(...batch([item("a"), item("b")]));
  expect(handler.mock.calls.map(([run]) => run.id)).toEqual(["a", "b"]);
});

test("a batch keeps to its concurrency", async () => {
  let [active, most] = [0, 0];
  const work = async () => {
    most = Math.max(most, ++active);
    await new Promise(setImmediate);
    active--;
  };
  await receiving(work, { batchConcurrency: 2 }).endpoint(...batch([..."abcde"].map((id) => item(id))));
  expect(most).toBe(2);
});

test("by default, 256 runs of a batch are handled at once", async () => {
  let [active, most] = [0, 0];
  const work = async () => {
    most = Math.max(most, ++active);
    await new Promise(setImmediate);
    active--;
  };
  await receiving(work).endpoint(...batch(Array.from({ length: 300 }, (_, number) => item(`run${number}`))));
  expect(most).toBe(256);
});

test("nothing is handled while the store fails", async () => {
  const { status, handler } = receiving(undefined, { store: { claim: fail, complete() {}, release() {} } });
  expect(await status()).toBe(500);
  expect(handler).not.toHaveBeenCalled();
});

test("work that is done is acknowledged even if the store fails", async () => {
  const { status, onError } = receiving(undefined, { store: { claim: () => "claimed", complete: fail, release() {} } });
  expect(await status()).toBe(200);
  expect(onError).toHaveBeenCalledOnce();
});

test("closing refuses new runs and waits for a handler", async () => {
  const { open, opened } = gate();
  const events: string[] = [];
  const { receiver, status } = receiving(() => opened.then(() => events.push("handled")));
  const first = status();
  const closed = receiver.close().then(() => events.push("closed"));
  expect(await status({ "webhook-id": "run2" })).toBe(503);
  open();
  await Promise.all([first, closed]);
  expect(events).toEqual(["handled", "closed"]);
});

test("the memory store forgets the oldest run, but none in progress", () => {
  const store = new MemoryStore(2);
  const run = (id: string) => ({ id, task: id, namespace: "default", generation: 1 }) as Run;
  store.claim(run("slow"));
  for (const id of "abc") {
    store.claim(run(id));
    store.complete(run(id));
  }
  expect(["slow", "a", "b", "c"].map((id) => store.claim(run(id)))).toEqual(["running", "claimed", "done", "done"]);
});
