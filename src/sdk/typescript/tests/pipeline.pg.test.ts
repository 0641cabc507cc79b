// Callbacks through the adapter of `pg`, which sends the SDK's statements together with BEGIN and COMMIT.
import { Client, Pool } from "pg";
import { expect, onTestFinished, test, vi } from "vitest";
import { type Database, postgres } from "xcron";
import { expectRecovery, STEPS } from "./failover.js";
import { sharedPostgres } from "./postgres.js";
import { gate, sharedNode } from "./support.js";
import { openTimers } from "./timers.js";

const server = sharedPostgres("127.0.0.77");
const node = sharedNode();

function openPool(connectionString: string) {
  const pool = new Pool({ connectionString }).on("error", () => undefined);
  onTestFinished(() => pool.end());
  return postgres(pool);
}

/** Places one timer. `fire` makes its callback. */
async function placed<Tx>(database: Database<Tx>, key = "key") {
  const opened = await openTimers(node, database);
  await opened.timers.reconcile();
  await opened.place(key);

  const [body] = (await opened.rows("SELECT id AS key, token FROM xcron_timers")) as object[];
  return { ...opened, fire: () => opened.call(body) };
}

async function countRoundTrips(work: () => Promise<unknown>) {
  const query = vi.spyOn(Client.prototype, "query");
  onTestFinished(() => query.mockRestore());

  await work();
  return query.mock.calls.length;
}

test("a callback takes two round trips besides its handler's", async () => {
  const { fire, release } = await placed(postgres(server.pool));

  expect([await countRoundTrips(fire), release.mock.calls.length]).toEqual([2, 1]);
});

test("a checkout takes two round trips besides BEGIN and COMMIT", async () => {
  const { place } = await placed(postgres(server.pool));

  expect(await countRoundTrips(() => place("next"))).toBe(4);
});

test.for(["it's", "a\\'; SELECT 1; --", "$1 ? 订单"])("the key %s stays text", async (key) => {
  const { fire, release, rows } = await placed(postgres(server.pool), key);

  expect([(await fire()).status, release.mock.calls.length, await rows("SELECT id FROM xcron_timers")]).toEqual([200, 1, []]);
});

test.for(["SELECT 1 / 0", "ROLLBACK", "ROLLBACK AND CHAIN"])("a handler that goes on after %s fails", async (statement) => {
  const { fire, release, rows } = await placed(postgres(server.pool));
  release.mockImplementation((tx) => tx.query(statement).catch(() => undefined));

  expect(await fire()).toMatchObject({ status: 500, body: expect.stringContaining("was rolled back") });
  expect(await rows("SELECT id FROM xcron_timers")).toEqual([{ id: "key" }]);
});

test("writes in a transaction that the handler has begun by itself do not commit", async () => {
  const { fire, release, rows } = await placed(postgres(server.pool));
  release.mockImplementation((tx) => tx.query("ROLLBACK; BEGIN; INSERT INTO orders VALUES ('key', 'released')"));

  expect([(await fire()).status, await rows("SELECT id FROM orders")]).toEqual([500, []]);
});

test("an application's own `query` sees the SDK's statements", async () => {
  const plain = postgres(server.pool);
  const query = vi.fn(plain.query);
  const { fire } = await placed({ ...plain, query });

  await fire();

  expect(query.mock.lastCall?.[1]).toContain("DELETE FROM xcron_timers");
});

test.for([
  ["order-7", /WHERE id = 'order-7'$/],
  ["it's", /WHERE token = '\w{32}'$/],
] as const)("the timer %s of a removed handler names the statement that ends it", async ([key, ending]) => {
  const { fire, rows } = await placed(postgres(server.pool), key);
  await rows(`UPDATE xcron_timers SET definition = '{"handler": "gone"}'`);

  const { message } = JSON.parse((await fire()).body);
  expect(message).toMatch(/^this application has no timer handler "gone"/);
  expect(message).toMatch(ending);

  await rows(message.slice(message.indexOf("DELETE")));
  expect((await fire()).status).toBe(200);
});

test.for(Object.entries(STEPS))("a connection that falls silent at the step %s is discarded", async ([, step]) => {
  const { discarded } = await expectRecovery(node, server.url, openPool, step);

  await discarded;
});

test("a long handler that still has its transaction is left alone", async () => {
  const { fire, release, timers } = await placed(postgres(server.pool));
  const began = gate();
  const checked = gate();
  release.mockImplementation(() => (began.open(), checked.opened));
  timers.close();

  vi.useFakeTimers({ toFake: ["setTimeout", "clearTimeout"], shouldAdvanceTime: true });
  onTestFinished(() => void vi.useRealTimers());
  const reply = fire();
  await began.opened;

  // The check takes one connection to see that it has its own, and one to try the lock.
  server.pool.once("release", () => server.pool.once("release", () => setImmediate(checked.open)));
  vi.advanceTimersByTime(45_000);

  expect((await reply).status).toBe(200);
});
