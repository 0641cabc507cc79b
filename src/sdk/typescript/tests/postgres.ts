import { type ChildProcess, execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { chownSync, mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { Pool } from "pg";
import { afterAll, beforeAll, beforeEach } from "vitest";
import { eventually, freeAddress } from "./support.js";

const NOBODY = 65534;

/** One PostgreSQL server from the `PATH` for all tests of a file. Each test begins with only an empty `orders`. */
export function sharedPostgres(host: string) {
  const server = {} as { url: string; pool: Pool };
  let cwd: string;
  let child: ChildProcess;
  beforeAll(async () => {
    cwd = mkdtempSync(join(tmpdir(), "xcron-sdk-"));
    // PostgreSQL refuses to run as root.
    const uid = process.getuid?.() === 0 ? NOBODY : undefined;
    if (uid) chownSync(cwd, uid, uid);
    execFileSync("initdb", ["-N", "-U", "shop", "-A", "trust", "-E", "UTF8", "data"], { cwd, uid });
    const address = await freeAddress(host);
    const flags = ["-F", "-D", "data", "-k", "", "-h", host, "-p", address.split(":")[1]];
    child = spawn("postgres", flags, { cwd, uid, stdio: "ignore" });
    server.url = `postgresql://shop@${address}/postgres`;
    server.pool = new Pool({ connectionString: server.url }).on("error", console.error);
    await eventually(() => server.pool.query("SELECT 1"));
  }, 120_000);
  beforeEach(async () => {
    await server.pool.query("DROP TABLE IF EXISTS orders, xcron_timers, xcron_runs");
    await server.pool.query("CREATE TABLE orders (id TEXT PRIMARY KEY, state TEXT)");
  });
  afterAll(async () => {
    await server.pool.end();
    if (child.kill("SIGQUIT")) await once(child, "exit");
    rmSync(cwd, { recursive: true });
  });
  return server;
}
