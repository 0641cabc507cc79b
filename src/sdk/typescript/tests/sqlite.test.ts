// The SQLite adapter beside another connection, which stands for a second process.
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import Sqlite from "libsql";
import { expect, onTestFinished, test } from "vitest";
import { sqlite, Timers } from "xcron";
import { serve, sharedNode } from "./support.js";
import { inMemory, openTimers } from "./timers.js";

const node = sharedNode();

/** Returns timers whose table exists, while another connection holds the database's write lock. */
async function timersBesideWriter() {
  const folder = mkdtempSync(join(tmpdir(), "xcron-"));
  const connect = () => new Sqlite(join(folder, "shop.db"), { timeout: 1 });
  const [own, writer] = [connect(), connect()];
  const url = await serve((_, response) => response.end());
  const timers = new Timers(node.xcron, sqlite(own), { url, signWith: "shop" });
  onTestFinished(() => {
    timers.close();
    own.close();
    writer.close();
    rmSync(folder, { recursive: true });
  });
  await timers.createTable();
  writer.exec("BEGIN IMMEDIATE");
  return timers;
}

test("creating an existing table does not wait for a writer", async () => {
  const timers = await timersBesideWriter();
  await expect(timers.createTable()).resolves.toBeUndefined();
});

test("looking for overdue timers does not wait for a writer", async () => {
  const timers = await timersBesideWriter();
  await expect(timers.reconcile()).resolves.toBe(0);
});

test.for([
  ["OR ROLLBACK", 500, []],
  ["OR ABORT", 200, [{ id: "after" }]],
] as const)("a handler that catches the error of INSERT %s responds %i", async ([clause, status, written]) => {
  const { place, release, call, rows, taskOf } = await openTimers(node, inMemory());
  await rows("CREATE TABLE effects (id TEXT NOT NULL)");
  await place("key");

  release.mockImplementation((tx) => {
    expect(() => tx.prepare(`INSERT ${clause} INTO effects VALUES (NULL)`).run()).toThrow("NOT NULL");
    tx.exec("INSERT INTO effects VALUES ('after')");
  });
  const reply = await call((await taskOf("key")).callback.body);

  expect([reply.status, await rows("SELECT id FROM effects")]).toEqual([status, written]);
});
