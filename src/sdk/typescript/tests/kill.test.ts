// Three real nodes are killed in turn during a load.
import { execFile } from "node:child_process";
import { randomBytes } from "node:crypto";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { promisify } from "node:util";
import { expect, onTestFinished, test } from "vitest";
import { NotSentError, RejectedError, UnknownOutcomeError, Xcron } from "xcron";
import { BIN, eventually, freeAddress, gate, kill, reset, serve, spawnNode } from "./support.js";

const KINDS = ["create with id", "create without id", "batch", "run", "unsafe delete"] as const;
type Kind = (typeof KINDS)[number];
type Result = "acknowledged" | "unknown" | "not applied";

async function startCluster() {
  const data = mkdtempSync(join(tmpdir(), "xcron-sdk-"));
  const addresses = (first: number) => Promise.all([0, 1, 2].map((index) => freeAddress(`127.0.0.${first + index}`)));
  const [apis, peers] = [await addresses(21), await addresses(31)];
  const secret = join(data, "secret");
  writeFileSync(secret, randomBytes(32).toString("hex"), { mode: 0o600 });
  const common = ["--secret-file", secret, "--join", peers.join(), "--groups", "4"];
  const start = (index: number) =>
    spawnNode(["--data", join(data, `${index}`), "--listen", apis[index], "--peer-listen", peers[index], ...common]);
  const nodes = [0, 1, 2].map(start);
  onTestFinished(async () => {
    await Promise.all(nodes.map(kill));
    rmSync(data, { recursive: true });
  });
  const urls = apis.map((api) => `http://${api}`);
  const await200 = (path: string) =>
    eventually(() => Promise.all(urls.map(async (url) => expect((await fetch(url + path)).status).toBe(200))));
  await await200("/healthz");
  await promisify(execFile)(BIN, ["cluster", "init", "--api", urls[0]], { env: { PATH: process.env.PATH } });
  await await200("/readyz");
  const restart = async (index: number) => {
    nodes[index] = start(index);
    await await200("/readyz");
  };
  return { urls, restart, kill: (index: number) => kill(nodes[index]) };
}

test("acknowledged writes exist once, and nothing is repeated unsafely", { timeout: 240_000 }, async () => {
  const cluster = await startCluster();
  const received = new Map<string, Set<unknown>>();
  const url = await serve(({ headers }, response) => {
    const task = String(headers["xcron-task-id"]);
    received.set(task, (received.get(task) ?? new Set()).add(headers["webhook-id"]));
    response.end();
  });
  const task = (name: string) => ({ name, schedule: { manual: true }, callback: { url } });
  const settings = { token: "", namespace: "default", retries: 10 };
  const plain = new Xcron({ ...settings, endpoints: cluster.urls });
  const calls: { kind: Kind; name: string; result: Result }[] = [];
  /** For each unsafe call, the attempts that may have had an effect. */
  const unsafeAttempts = new Map<string, number>();
  const counts = { kills: 0, "responses dropped": 0, "connections broken": 0, "connections refused": 0 };

  const writes: Record<Kind, (xcron: Xcron, name: string) => Promise<unknown>> = {
    "create with id": (xcron, name) => xcron.tasks.create({ id: name, ...task(name) }),
    "create without id": (xcron, name) => xcron.tasks.create(task(name)),
    batch: async (xcron, name) => {
      const [{ problem }] = await xcron.tasks.batch([task(name)]);
      // An item's problem says nothing about an earlier attempt of the whole batch.
      if (problem) throw new UnknownOutcomeError("", problem);
    },
    run: (xcron, name) => xcron.tasks.run(name),
    "unsafe delete": (xcron, name) => xcron.calendars.delete(name),
  };

  async function call(kind: Kind, xcron: Xcron, name: string) {
    if (kind === "run") await plain.tasks.put(name, task(name));
    if (kind === "unsafe delete") await plain.calendars.put(name, {});
    let result: Result = "acknowledged";
    try {
      await writes[kind](xcron, name);
    } catch (error) {
      if (error instanceof UnknownOutcomeError) result = "unknown";
      else if (error instanceof NotSentError || (error instanceof RejectedError && error.status === 503))
        result = "not applied";
      else throw error;
    }
    calls.push({ kind, name, result });
  }

  let serial = 0;
  for (const victim of [0, 1, 2]) {
    // A kill rarely falls between a commit and its response. So one response of each kind is held back until the kill, and lost.
    const held = new Set<Kind>();
    const killed = gate();
    let isArmed = false;
    const lossy = (kind: Kind) => async (target: string, init: RequestInit) => {
      const countUnsafe = () => {
        const { pathname } = new URL(target);
        if (kind === "unsafe delete") unsafeAttempts.set(pathname, (unsafeAttempts.get(pathname) ?? 0) + 1);
      };
      const response = await fetch(target, init).catch((error) => {
        const wasRefused = error.cause?.syscall === "connect";
        counts[wasRefused ? "connections refused" : "connections broken"]++;
        if (!wasRefused) countUnsafe();
        throw error;
      });
      if (response.status !== 503) countUnsafe();
      if (!isArmed || !response.ok || held.has(kind)) return response;
      held.add(kind);
      await killed.opened;
      counts["responses dropped"]++;
      throw reset();
    };
    const endpoints = [0, 1, 2].map((offset) => cluster.urls[(victim + offset) % 3]);
    let isLoading = true;
    const load = Promise.all(
      [...KINDS, ...KINDS].map(async (kind) => {
        const xcron = new Xcron({ ...settings, endpoints, fetch: lossy(kind) });
        while (isLoading) await call(kind, xcron, `call-${serial++}`);
      }),
    );
    const until = (check: () => void) => Promise.race([load, eventually(check)]);
    const moreCalls = (goal = calls.length + 150) => until(() => expect(calls.length).toBeGreaterThan(goal));
    try {
      await moreCalls();
      isArmed = true;
      await until(() => expect(held.size).toBe(KINDS.length));
      await cluster.kill(victim);
      counts.kills++;
      killed.open();
      await moreCalls();
      await cluster.restart(victim);
    } finally {
      isLoading = false;
      killed.open();
    }
    await load;
  }

  // Each write of the load is acknowledged or given up by now, but lists can lag, and runs can be under way.
  const ran = calls.filter(({ kind, result }) => kind === "run" && result === "acknowledged");
  const created = calls.filter(({ kind }) => kind !== "run" && kind !== "unsafe delete");
  const stored = await eventually(async () => {
    const tasks = await plain.tasks.list({ page_size: 1_000 }).toArray();
    const copies = new Map<unknown, number>();
    for (const { name } of tasks) copies.set(name, (copies.get(name) ?? 0) + 1);
    expect(created.filter(({ name, result }) => result === "acknowledged" && !copies.has(name))).toEqual([]);
    expect(ran.filter(({ name }) => !received.has(name))).toEqual([]);
    expect(tasks.filter(({ queued, retrying }) => queued.length + retrying.length > 0)).toEqual([]);
    return copies;
  });
  const faults = {
    "tasks created twice": [...stored.values()].filter((copies) => copies > 1).length,
    "tasks run twice": [...received.values()].filter((runs) => runs.size > 1).length,
    "unsafe calls repeated": [...unsafeAttempts.values()].filter((attempts) => attempts > 1).length,
    "applied though reported otherwise": calls.filter(
      ({ kind, name, result }) => result === "not applied" && (kind === "run" ? received : stored).has(name),
    ).length,
  };
  const tally: Record<string, number> = {};
  for (const { kind, result } of calls) tally[`${kind}: ${result}`] = (tally[`${kind}: ${result}`] ?? 0) + 1;
  const lines = [...Object.entries(counts), ...Object.entries(tally).sort(), ...Object.entries(faults)];
  process.stdout.write(lines.map(([name, count]) => `kill test: ${String(count).padStart(5)} ${name}\n`).join(""));
  expect(Object.entries(faults).filter(([, count]) => count > 0)).toEqual([]);
});
