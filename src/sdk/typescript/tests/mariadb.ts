import { type ChildProcess, spawn } from "node:child_process";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir, userInfo } from "node:os";
import { join } from "node:path";
import { createConnection, createPool, type Pool } from "mysql2/promise";
import { afterAll, beforeAll, beforeEach } from "vitest";
import { eventually, freeAddress, kill } from "./support.js";

/** One MariaDB server from the `PATH` for all tests of a suite. Each test begins with only an empty `orders`. */
export function sharedMariaDb(host: string) {
  const server = {} as { url: string; pool: Pool };
  let data: string;
  let child: ChildProcess;

  beforeAll(async () => {
    data = mkdtempSync(join(tmpdir(), "xcron-sdk-"));
    const flags = ["--no-defaults", "--skip-grant-tables", `--datadir=${data}`, `--user=${userInfo().username}`];

    const address = await freeAddress(host);
    const listen = [`--bind-address=${host}`, `--port=${address.split(":")[1]}`, `--socket=${data}/socket`];
    child = spawn("mariadbd", [...flags, ...listen], { stdio: "ignore" });

    const first = await eventually(() => createConnection(`mysql://root@${address}/`));
    await first.query("CREATE DATABASE shop CHARACTER SET utf8mb4");
    await first.end();

    server.url = `mysql://root@${address}/shop`;
    server.pool = createPool(server.url);
  }, 120_000);

  beforeEach(async () => {
    await server.pool.query("DROP TABLE IF EXISTS orders, xcron_timers, xcron_runs");
    await server.pool.query("CREATE TABLE orders (id VARCHAR(40) PRIMARY KEY, state TEXT)");
  });

  afterAll(async () => {
    await server.pool.end();
    await kill(child);
    rmSync(data, { recursive: true });
  });
  return server;
}
