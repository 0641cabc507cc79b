// Timers and the SQL store on a real PostgreSQL, through an ORM's transactions.
import knex, { type Knex } from "knex";
import { expect, onTestFinished, test, vi } from "vitest";
import { fromKnex, postgres, Receiver, type Run, SqlStore, type TimerHandler, Timers, type TimersOptions } from "xcron";
import { sharedPostgres } from "./postgres.js";
import { callback, eventually, gate, SECRET, serve, sharedNode } from "./support.js";

const [server, node] = [sharedPostgres("127.0.0.72"), sharedNode()];
const rows = async (statement: string) => (await server.pool.query(statement)).rows;
const RUN = { id: "run", namespace: "default", task: "task", generation: 5 } as Run;

function connect(options = "") {
  const db = knex({ client: "pg", connection: { connectionString: server.url, options } });
  onTestFinished(() => db.destroy());
  return fromKnex(db, "postgresql");
}

/** Returns the flow whose limits apply to all handlers. */
async function timersFlowOf(task: string) {
  return String((await node.xcron.tasks.get(task)).flow).replace(":release", "");
}

/** Schedules the timer `key` for much later. `fire` makes its callback now, and returns the status. */
async function scheduled(handler: TimerHandler<Knex.Transaction>, options: Partial<TimersOptions> = {}, path = "/") {
  const [database, onError] = [connect("-c lock_timeout=77s"), vi.fn()];
  const url = (await serve((_, response) => response.end())) + path;
  const timers = new Timers(node.xcron, database, { url, signWith: "shop", timeoutMs: 60_000, ...options });
  onTestFinished(() => timers.close());
  await timers.handler("release", handler).createTable();
  const schedule = (tx: Knex.Transaction) => timers.schedule(tx, "key", "release", { afterMs: 3_600_000 });
  await database.transaction(schedule);
  const [call] = await rows("SELECT id AS key, token FROM xcron_timers");
  const endpoint = new Receiver({ secret: SECRET, onError }).handler(timers.receive);
  const fire = async (body = call) => (await endpoint(...callback({}, JSON.stringify(body)))).status;
  return { database, timers, schedule, fire, onError, task: `timer-${call.token}-0` };
}

test.for<[string, TimerHandler<Knex.Transaction>]>([
  ["catches a database error", (tx) => tx.raw("SELECT 1 / 0").catch(() => {})],
  ["rolls back in SQL", (tx) => tx.raw("ROLLBACK")],
  ["rolls back through the ORM", (tx) => tx.rollback()],
])("a handler that %s fails, and keeps its timer", async ([, handler]) => {
  const { fire } = await scheduled(handler);
  expect([await fire(), await rows("SELECT id FROM xcron_timers")]).toEqual([500, [{ id: "key" }]]);
});

test("a handler that commits and then fails is neither repeated nor taken for a success", async () => {
  const handler = vi.fn((tx: Knex.Transaction) => tx.raw("COMMIT").then(() => tx.raw("SELECT 1 / 0")));
  const { fire } = await scheduled(handler);
  expect([await fire(), await fire(), handler.mock.calls.length]).toEqual([500, 500, 1]);
});

test("a hung handler keeps its place in the concurrency limit", async () => {
  const [began, ended] = [gate(), gate()];
  const handler = vi.fn().mockImplementationOnce(() => (began.open(), ended.opened));
  const { fire } = await scheduled(handler, { concurrency: 1 });
  await rows("INSERT INTO xcron_timers SELECT 'next', 'a', definition, due_ms, arms, check_ms FROM xcron_timers");
  const hung = fire();
  await began.opened;
  const meanwhile = await fire({ key: "next", token: "a" });
  ended.open();
  expect([meanwhile, await hung, await fire({ key: "next", token: "a" })]).toEqual([429, 200, 200]);
});

test.for([2, undefined])("the limit %s of a flow that apply manages replaces the option", async (concurrency) => {
  const [began, ended] = [gate(), gate()];
  const handler = vi.fn().mockImplementationOnce(() => (began.open(), ended.opened));
  const { fire, task } = await scheduled(handler, { concurrency: 1, reconcileEveryMs: 1_000 }, `/owned-${concurrency}`);
  const flow = await timersFlowOf(task);
  await eventually(async () => expect((await node.xcron.flows.get(flow)).concurrency).toBe(1));
  await node.xcron.request("PUT", `/v1/flows/${flow}`, { query: { owner: "ops" }, body: { concurrency, rate: "9/s" } });
  await rows("INSERT INTO xcron_timers SELECT 'next', 'a', definition, due_ms, arms, check_ms FROM xcron_timers");
  const hung = fire();
  await began.opened;
  onTestFinished(async () => {
    ended.open();
    await hung;
  });
  await eventually(async () => expect(await fire({ key: "next", token: "a" })).toBe(200));
});

test("a handler may catch the error of a nested transaction", async () => {
  const { fire } = await scheduled((tx) => tx.transaction((inner) => inner.raw("SELECT 1 / 0")).catch(() => {}));
  expect([await fire(), await rows("SELECT id FROM xcron_timers")]).toEqual([200, []]);
});

test("a handler may schedule its own key again", async () => {
  const { fire, schedule } = await scheduled((tx): Promise<void> => schedule(tx));
  expect([await fire(), await rows("SELECT id FROM xcron_timers")]).toEqual([200, [{ id: "key" }]]);
});

test("a callback gives up on a locked key without logging an error", async () => {
  const { database, schedule, fire, onError } = await scheduled(() => {});
  expect(await database.transaction((tx) => schedule(tx).then(() => fire()))).toBe(409);
  expect(onError).not.toHaveBeenCalled();
});

test("a handler keeps the application's lock timeout", async () => {
  const seen = vi.fn();
  await (await scheduled(async (tx) => seen((await tx.raw("SHOW lock_timeout")).rows))).fire();
  expect(seen).toHaveBeenCalledWith([{ lock_timeout: "77s" }]);
});

test.for([undefined, 7])("the option concurrency: %s is the limit of the timers' flow", async (concurrency) => {
  const { task } = await scheduled(() => {}, { concurrency }, `/${concurrency}`);
  const flow = await timersFlowOf(task);
  await eventually(async () => expect((await node.xcron.flows.get(flow)).concurrency).toBe(concurrency ?? null));
});

test.for(["", "/timers?token=secret&a=b"])("reconcile keeps a task whose URL ends in '%s'", async (path) => {
  const { timers } = await scheduled(() => {}, { reconcileEveryMs: 600_000 }, path);
  await rows("UPDATE xcron_timers SET check_ms = 1");
  expect(await timers.reconcile()).toBe(0);
});

test("several processes create a table at once", async () => {
  await Promise.all([1, 2, 3, 4].map(() => new SqlStore(connect()).createTable()));
  expect(await rows("SELECT * FROM xcron_runs")).toEqual([]);
});

test("creating a table that exists does not wait for its writers", async () => {
  const { database, timers, schedule } = await scheduled(() => {});
  await expect(database.transaction((tx) => schedule(tx).then(() => timers.createTable()))).resolves.toBeUndefined();
});

test.for<[string, (name: string) => string]>([
  ["camel case", (name) => name.replace("_m", "M")],
  ["upper case", (name) => name.toUpperCase()],
  ["a prefix", (name) => `column_${name}`],
])("a store sees another's lease if columns have %s", async ([, rename]) => {
  const plain = postgres(server.pool);
  const renamed = (row: object) => Object.fromEntries(Object.entries(row).map(([name, cell]) => [rename(name), cell]));
  const query: typeof plain.query = async (...call) => ((await plain.query(...call)) as object[]).map(renamed);
  const [first, second] = [1, 2].map(() => new SqlStore({ ...plain, query }, { leaseMs: 3_600_000 }));
  await first.createTable();
  expect([await first.claim(RUN), await second.claim(RUN)]).toEqual(["claimed", "running"]);
});

test.for(["repeatable\\ read", "serializable"])("a job commits at %s after its lease was renewed", async (level) => {
  const database = connect(`-c default_transaction_isolation=${level}`);
  const store = new SqlStore(database, { leaseMs: 1_000 });
  await store.createTable();
  await store.claim(RUN);
  await database.transaction(async (tx) => {
    const expiries = "SELECT SUM(check_ms) FROM xcron_runs";
    const snapshot = (await tx.raw(expiries)).rows;
    await eventually(async () => expect(await rows(expiries)).not.toEqual(snapshot));
    await store.markDone(tx, RUN);
  });
  await store.release(RUN);
  expect(await store.claim(RUN)).toBe("done");
});

test("a store accepts the lower generations of a new installation, but not of a replaced node", async () => {
  const store = new SqlStore(connect(), { leaseMs: 3_600_000 });
  await store.createTable();
  const before = new Date();
  await store.claim(RUN);
  const claim = (sentAt: Date) => store.claim({ ...RUN, id: "other", generation: 1, sentAt });
  expect([await claim(before), await claim(new Date(Date.now() + 60_000))]).toEqual(["stale", "claimed"]);
});
