// `schedule` refuses a database that callbacks will not reach, and accepts every other.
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

test("a transaction that is routed to a tenant's schema is refused", async () => {
  const { database, asTenant } = await routed();
  const { timers, place } = await openTimers(node, database);
  await asTenant(() => timers.createTable());

  // The comparison must not time out on a busy machine, because that would accept the timer.
  const start = setTimeout;
  const patient = vi.spyOn(globalThis, "setTimeout").mockImplementation((wake, ms) => start(wake, ms === 500 ? 60_000 : ms));
  onTestFinished(() => patient.mockRestore());

  await expect(asTenant(() => place("key"))).rejects.toThrow("its own Timers");
});

test("a tenant's schema is accepted if the URL depends on the tenant", async () => {
  const { database, current, asTenant } = await routed();
  const base = await serve((_, response) => response.end());
  const url = () => `${base}/${current.getStore() ? "tenant" : "main"}`;
  const { timers, place } = await openTimers(node, database, { url });
  await asTenant(() => timers.createTable());

  await expect(asTenant(() => place("key"))).resolves.toBeUndefined();
});

test("a pool of one connection is enough", async () => {
  const { place } = await openTimers(node, postgres(openPool({ max: 1 })));

  await expect(place("key")).resolves.toBeUndefined();
});

test("the comparison does not commit a transaction that shares its connection", async () => {
  const client = Object.assign(new Client(server.url), { release() {} });
  await client.connect();
  onTestFinished(() => client.end());
  const { timers, rows } = await openTimers(node, postgres({ connect: async () => client }));

  await client.query("BEGIN");
  await timers.schedule(client, "key", "release", LATER);
  await client.query("ROLLBACK");

  expect(await rows("SELECT id FROM xcron_timers")).toEqual([]);
});

test.for(["forbidden", "missing"])("timers work if pg_control_system is forbidden and xcron_runs is %s", async (role) => {
  await openTimers(node, postgres(server.pool));
  await server.pool.query(`CREATE ROLE ${role}; GRANT ALL ON xcron_timers TO ${role};
    REVOKE CREATE ON SCHEMA public FROM PUBLIC; REVOKE EXECUTE ON FUNCTION pg_control_system() FROM PUBLIC`);
  if (role === "missing") await server.pool.query("DROP TABLE xcron_runs");
  const { place, call, taskOf, timers, onError } = await openTimers(node, postgres(openPool({ options: `-c role=${role}` })));

  await place("key");
  await timers.reconcile();
  await timers.reconcile();
  const { body } = (await taskOf("key")).callback;

  expect([await call(body), await call(body)]).toMatchObject([{ status: 200 }, { status: 200 }]);
  expect(onError).toHaveBeenCalledOnce();
});
