// Timers for tests, served at their own URL.
import type { RequestListener } from "node:http";
import Sqlite from "libsql";
import { onTestFinished, vi } from "vitest";
import { type Database, Receiver, sqlite, type Task, Timers, type TimersOptions, Xcron } from "xcron";
import { expressHandler } from "xcron/express";
import { callback, SECRET, serve } from "./support.js";

export const LATER = { afterMs: 3_600_000 };
export const inMemory = () => sqlite(new Sqlite(":memory:"));

/** `network` stands between the timers and the node. `release` is their handler. */
export async function openTimers<Tx>(node: { url: string; xcron: Xcron }, database: Database<Tx>, options: Partial<TimersOptions> = {}) {
  const listener = vi.fn<RequestListener>();
  const url = `${await serve(listener)}/${crypto.randomUUID()}`;
  const network = vi.fn((target: string, init: RequestInit) => fetch(target, init));
  const client = new Xcron({ endpoints: node.url, token: "", namespace: "default", fetch: network });
  const release = vi.fn<(tx: Tx) => unknown>();
  const onError = vi.fn();

  const settings = { url, signWith: "shop", timeoutMs: 60_000, reconcileEveryMs: 600_000, onError, ...options };
  const construct = () => new Timers(client, database, settings).handler("release", release);
  const timers = construct();
  onTestFinished(() => timers.close());
  await timers.createTable();

  const endpoint = new Receiver({ secret: SECRET, onError }).handler(timers.receive);
  // The node signs with another secret.
  listener.mockImplementation(expressHandler(new Receiver({ unsigned: true, onError }).handler(timers.receive)));

  const place = (key: string, when: Parameters<typeof timers.schedule>[3] = LATER) =>
    database.transaction((tx) => timers.schedule(tx, key, "release", when));
  const call = (body: unknown) => endpoint(...callback({}, JSON.stringify(body)));
  const rows = (statement: string) => database.transaction(async (tx) => database.query(tx, statement, []));

  async function taskOf(key: string): Promise<Task> {
    const [row] = (await rows(`SELECT token, arms FROM xcron_timers WHERE id = '${key}'`)) as Record<string, string>[];
    return node.xcron.tasks.get(`timer-${row.token}-${row.arms}`);
  }

  return { timers, construct, endpoint, network, release, onError, place, call, rows, taskOf };
}

/** Moves the application's clock ahead until the test ends, without waking any timer of JavaScript. */
export function skipAhead(ms: number) {
  const now = Date.now;
  Date.now = () => now() + ms;
  onTestFinished(() => void (Date.now = now));
}
