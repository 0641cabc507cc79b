// A backlog of timers arrives in batches, while the application's responses offer that.
import { expect, onTestFinished, test, vi } from "vitest";
import { callback, gate, sharedNode } from "./support.js";
import { inMemory, openTimers } from "./timers.js";

const node = sharedNode();
const KEYS = ["a", "b", "c"];
/** `schedule` waits for the task only if the timer is due this soon. */
const SOON = { afterMs: 600_000 };

/** Places three timers. The SDK's clock stands still, so that no handler is slow on a busy machine. */
async function openShop(options = {}) {
  const shop = await openTimers(node, inMemory(), options);
  const bodies: unknown[] = [];
  for (const key of KEYS) {
    await shop.place(key, SOON);
    bodies.push((await shop.taskOf(key)).callback.body);
  }

  vi.useFakeTimers({ toFake: ["performance", "setTimeout", "clearTimeout"] });
  onTestFinished(() => void vi.useRealTimers());

  const runs = KEYS.map((id, index) => ({ id, task: id, due: "2027-01-01T08:00:00Z", attempt: 1, generation: 1, body: bodies[index] }));
  const sendBatch = () => shop.endpoint(...callback({ "xcron-batch": "3" }, JSON.stringify(runs)));
  const remaining = () => shop.rows("SELECT id FROM xcron_timers ORDER BY id");
  return { ...shop, bodies, sendBatch, remaining };
}

test("a quick timer offers batches", async () => {
  const { call, bodies } = await openShop();

  expect((await call(bodies[0])).headers?.["xcron-batch-max"]).toBe("16");
});

test("a slow timer offers no batches", async () => {
  const { call, bodies, release } = await openShop();
  release.mockImplementation(() => void vi.advanceTimersByTime(21));

  expect((await call(bodies[0])).headers).toEqual({ "xcron-handler-ms": "21" });
});

test("an edge runtime offers no batches", async () => {
  const { call, bodies } = await openShop();
  vi.stubGlobal("EdgeRuntime", "test");
  onTestFinished(() => void vi.unstubAllGlobals());

  expect((await call(bodies[0])).headers).toEqual({ "xcron-handler-ms": "0" });
});

test("each timer of a batch commits alone", async () => {
  const { sendBatch, release, remaining } = await openShop();
  release.mockResolvedValueOnce(undefined).mockRejectedValueOnce(new Error("out of stock"));

  const reply = await sendBatch();

  expect([reply.status, reply.body]).toEqual([200, '{"failed":["b"]}']);
  expect(await remaining()).toEqual([{ id: "b" }]);
});

test("a repeated batch runs no handler, and leaves the explanation to single callbacks", async () => {
  const { sendBatch, release } = await openShop();
  await sendBatch();

  expect(JSON.parse((await sendBatch()).body)).toEqual({ failed: KEYS });
  expect(release).toHaveBeenCalledTimes(3);
});

test("a batch waits for its slow timer, and starts no other", async () => {
  const { sendBatch, release, remaining } = await openShop();
  const began = gate();
  const ended = gate();
  release.mockResolvedValueOnce(undefined).mockImplementationOnce(() => (began.open(), ended.opened));

  const reply = sendBatch();
  await began.opened;
  await vi.advanceTimersByTimeAsync(500);
  ended.open();

  expect((await reply).body).toBe('{"failed":["c"]}');
  expect(await remaining()).toEqual([{ id: "c" }]);
});

test("a batch that finds no free slot gets a busy response", async () => {
  const { sendBatch, call, bodies, release } = await openShop({ processConcurrency: 1 });
  const began = gate();
  release.mockImplementationOnce(() => new Promise(() => began.open()));
  void call(bodies[0]);
  await began.opened;
  // This callback takes the only place for waiting.
  void call(bodies[1]);
  await vi.advanceTimersByTimeAsync(1);

  const reply = await sendBatch();

  expect([reply.status, reply.headers?.["xcron-busy"]]).toEqual([429, "true"]);
});
