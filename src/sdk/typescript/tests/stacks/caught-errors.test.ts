// A handler's writes commit once with every adapter, whatever errors it catches. Each pool has one connection, so a
// retry also shows whether the first attempt has left its session usable.
import { describe, expect, test } from "vitest";
import { type Database, fromKnex, fromPrisma } from "xcron";
import { ignore, MYSQL_ADAPTERS, openKnex, openMysqlPrisma, POSTGRES_ADAPTERS } from "./adapters.js";
import { sharedMariaDb } from "./mariadb.js";
import { sharedPostgres } from "./postgres.js";
import { gate, sharedNode } from "./support.js";
import { openTimers } from "./timers.js";

const node = sharedNode();

/** Calls a timer twice. Its handler inserts an order, after running `disturb` and catching its error the first time. */
async function callTwice<Tx>(database: Database<Tx>, disturb: (run: (statement: string) => Promise<unknown>, tx: Tx) => Promise<unknown>) {
  const { timers, place, release, call, taskOf, rows } = await openTimers(node, database);
  await timers.reconcile();
  await place("key");
  const { body } = (await taskOf("key")).callback;

  release.mockImplementation(async (tx) => {
    const run = async (statement: string) => database.query(tx, statement, []);
    const attempt = release.mock.calls.length;

    if (attempt === 1) await disturb(run, tx).catch(ignore);
    await run(`INSERT INTO orders VALUES ('attempt ${attempt}', 'released')`).catch(ignore);
  });

  const statuses = [(await call(body)).status, (await call(body)).status];
  return { statuses, written: await rows("SELECT id FROM orders WHERE state = 'released'") };
}

const ONCE = { statuses: [500, 200], written: [{ id: "attempt 2" }] };

describe("PostgreSQL", () => {
  const server = sharedPostgres("127.0.0.75");
  const adapters = POSTGRES_ADAPTERS;

  test.for(Object.keys(adapters))("%s: a caught error", async (name) => {
    expect(await callTwice(await adapters[name](server.url, 1), (run) => run("SELECT 1 / 0"))).toEqual(ONCE);
  });

  test.for(Object.keys(adapters))("%s: a caught loss of the connection", async (name) => {
    const database = await adapters[name](server.url, 1);

    expect(await callTwice(database, (run) => run("SELECT pg_terminate_backend(pg_backend_pid())"))).toEqual(ONCE);
  });

  // postgres.js fails the transaction at once, and reuses the object of its connection while the handler continues.
  test.for(["postgres.js", "Drizzle on postgres.js"])("%s: a write after the pool has reconnected", async (name) => {
    const database = await adapters[name](server.url, 1);
    const reconnected = gate();
    let late: Promise<unknown> | undefined;

    await callTwice(database, (run) => {
      late = reconnected.opened.then(() => run("INSERT INTO orders VALUES ('late', 'released')"));
      return run("SELECT pg_terminate_backend(pg_backend_pid())");
    });
    reconnected.open();

    await expect(late).rejects.toThrow();
  });
});

describe("MariaDB", () => {
  const server = sharedMariaDb("127.0.0.76");
  const adapters = MYSQL_ADAPTERS;

  async function expectAutocommit<Tx>(database: Database<Tx>) {
    await database.withoutTransaction?.(async (client) => database.query(client, "INSERT INTO orders VALUES ('plain', '')", []));

    expect((await server.pool.query("SELECT id FROM orders WHERE id = 'plain'"))[0]).toHaveLength(1);
  }

  /** InnoDB rolls back the smaller of two deadlocked transactions, so the rival writes many rows. */
  async function loseDeadlock(run: (statement: string) => Promise<unknown>) {
    const rival = await server.pool.getConnection();
    await rival.query("BEGIN");
    await rival.query("INSERT INTO orders VALUES ?", [Array.from({ length: 100 }, (_, id) => [id, "unpaid"])]);
    await run("INSERT INTO orders VALUES ('own', 'unpaid')");

    await Promise.allSettled([rival.query("DELETE FROM orders WHERE id = 'own'"), run("DELETE FROM orders WHERE id = '1'")]);
    await rival.query("ROLLBACK");
    rival.release();
  }

  test.for(Object.keys(adapters))("%s: a caught deadlock", async (name) => {
    const database = await adapters[name](server.url, 1);

    expect(await callTwice(database, loseDeadlock)).toEqual(ONCE);
    await expectAutocommit(database);
  });

  test("Knex: the outer transaction of a test can still roll back", async () => {
    const db = openKnex("mysql2", server.url, 1);
    await openTimers(node, fromKnex(db, "mysql"));
    const outer = await db.transaction();

    const { written } = await callTwice(fromKnex(outer, "mysql"), async () => undefined);
    await outer.rollback();

    expect([written, await db("orders")]).toEqual([[{ id: "attempt 1" }], []]);
  });

  test("Knex: a handler that rolls back", async () => {
    const database = fromKnex(openKnex("mysql2", server.url, 1), "mysql");

    expect(await callTwice(database, async (_, tx) => tx.rollback())).toEqual(ONCE);
    await expectAutocommit(database);
  });

  test("Prisma: a handler that still writes at the timeout", async () => {
    const database = fromPrisma(openMysqlPrisma(server.url, 1), "mysql", { timeout: 5_000 });

    const result = await callTwice(database, async (run) => {
      for (let number = 0; number < 100_000; number++) await run(`INSERT INTO orders VALUES ('${number}', 'released')`);
    });

    expect(result).toEqual(ONCE);
    await expectAutocommit(database);
  });
});
