// `schedule` refuses a database that callbacks will not reach, and a callback in such a database fails.
import { AsyncLocalStorage } from "node:async_hooks";
import { Client, Pool, type PoolConfig } from "pg";
import { expect, onTestFinished, test, vi } from "vitest";
import { postgres } from "xcron";
import { sharedPostgres } from "./postgres.js";
import { serve, sharedNode } from "./support.js";
import { LATER, openTimers } from "./timers.js";

const server = sharedPostgres("127.0.0.74");
const node = sharedNode();

function openPool(config: PoolConfig) {
  const pool = new Pool({ connectionString: server.url, ...config });
  onTestFinished(() => pool.end());
  return pool;
}

/** Returns an adapter that uses a tenant's schema inside `asTenant`, and the public one elsewhere. */
async function routed() {
  await server.pool.query("DROP SCHEMA IF EXISTS tenant CASCADE; CREATE SCHEMA tenant");
  const tenant = openPool({ options: "-c search_path=tenant" });
  const current = new AsyncLocalStorage<Pool>();

  const database = postgres({ connect: () => (current.getStore() ?? server.pool).connect() });
  const asTenant = <T>(work: () => T) => current.run(tenant, work);
  return { database, current, asTenant };
}

/** The SDK's waits for its own connection must not time out on a busy machine, because that would accept the timer. */
function waitPatiently() {
  const start = setTimeout;
  const patient = vi.spyOn(globalThis, "setTimeout").mockImplementation((wake, ms = 0) => start(wake, ms > 100 && ms <= 1_000 ? 60_000 : ms));
  onTestFinished(() => patient.mockRestore());
}

test("a transaction that is routed to a tenant's schema is refused", async () => {
  const { database, asTenant } = await routed();
  const { timers, place } = await openTimers(node, database);
  await asTenant(() => timers.createTable());

  waitPatiently();

  await expect(asTenant(() => place("key"))).rejects.toThrow("its own Timers");
});

test("a tenant's schema that has only digests is accepted before its first stamp", async () => {
  const { database, asTenant } = await routed();
  const { timers, place } = await openTimers(node, database);
  await asTenant(() => timers.createTable());
  await server.pool.query("INSERT INTO tenant.xcron_runs VALUES ('xcron-database-0123456789abcdef', '', 0, 0)");

  waitPatiently();

  await expect(asTenant(() => place("key"))).resolves.toBeUndefined();
});

test("the timer of a tenant with a newer stamp cannot succeed elsewhere", async () => {
  const { database, asTenant } = await routed();
  const { timers, place, call, taskOf } = await openTimers(node, database);
  await asTenant(() => timers.createTable());
  await server.pool.query(`INSERT INTO tenant.xcron_runs VALUES ('xcron-database-s${Date.now() + 3_600_000}000000000', '', 0, 0)`);

  waitPatiently();
  await asTenant(() => place("key"));

  const { body } = (await asTenant(() => taskOf("key"))).callback;
  expect((await call(body)).status).toBe(500);
});

test("a tenant's schema is accepted if the URL depends on the tenant", async () => {
  const { database, current, asTenant } = await routed();
  const base = await serve((_, response) => response.end());
  const url = () => `${base}/${current.getStore() ? "tenant" : "main"}`;
  const { timers, place } = await openTimers(node, database, { url });
  await asTenant(() => timers.createTable());

  await expect(asTenant(() => place("key"))).resolves.toBeUndefined();
});

test("a transaction whose snapshot is older than the stamp is accepted", async () => {
  const database = postgres(openPool({ options: "-c default_transaction_isolation=serializable" }));
  const { timers, call, taskOf, onError } = await openTimers(node, database);
  waitPatiently();

  await database.transaction((tx) => timers.schedule(tx, "key", "release", LATER));
  const { body } = (await taskOf("key")).callback;

  expect(body).toMatchObject({ database: expect.stringMatching(/^s\d{22}$/) });
  expect([await call(body), await call(body)]).toMatchObject([{ status: 200 }, { status: 200 }]);
  expect(onError).not.toHaveBeenCalled();
});

test("a callback in a database without its stamp fails, and names the remedy", async () => {
  const { timers, place, call, taskOf, rows } = await openTimers(node, postgres(server.pool));
  await timers.reconcile();
  await place("key");
  const { body } = (await taskOf("key")).callback;

  await rows("TRUNCATE xcron_timers, xcron_runs");

  expect(await call(body)).toMatchObject({ status: 500, body: expect.stringMatching(/--health retrying"}$/) });
});

test.for([
  ["nothing", 500],
  ["0123456789abcdef", 200],
  ["fedcba9876543210", 500],
] as const)("a cancelled timer with a digest, where the database has recorded %s, gets %i", async ([recorded, status]) => {
  const { call, rows } = await openTimers(node, postgres(server.pool));
  if (recorded !== "nothing") await rows(`INSERT INTO xcron_runs VALUES ('xcron-database-${recorded}', '', 0, 0)`);

  expect((await call({ key: "key", token: "a", database: "0123456789abcdef" })).status).toBe(status);
});

test("a pool of one connection is enough", async () => {
  const { place } = await openTimers(node, postgres(openPool({ max: 1 })));

  await expect(place("key")).resolves.toBeUndefined();
});

test("a new stamp does not commit a transaction that shares its connection", async () => {
  const client = Object.assign(new Client(server.url), { release() {} });
  await client.connect();
  onTestFinished(() => client.end());
  const { timers, rows } = await openTimers(node, postgres({ connect: async () => client }));

  await client.query("BEGIN");
  await timers.schedule(client, "key", "release", LATER);
  await client.query("ROLLBACK");

  expect(await rows("SELECT id FROM xcron_timers")).toEqual([]);
});

test.for(["forbidden", "missing"])("timers work if xcron_runs is %s", async (role) => {
  await openTimers(node, postgres(server.pool));
  await server.pool.query(`CREATE ROLE ${role}; GRANT ALL ON xcron_timers TO ${role};
    REVOKE CREATE ON SCHEMA public FROM PUBLIC`);
  if (role === "missing") await server.pool.query("DROP TABLE xcron_runs");
  const { place, call, taskOf, timers, onError } = await openTimers(node, postgres(openPool({ options: `-c role=${role}` })));

  await place("key");
  await timers.reconcile();
  await timers.reconcile();
  const { body } = (await taskOf("key")).callback;

  expect([await call(body), await call(body)]).toMatchObject([{ status: 200 }, { status: 200 }]);
  expect(onError).toHaveBeenCalledOnce();
});
