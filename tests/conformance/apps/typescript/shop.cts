// The application of the conformance suite, without its web framework and database driver.
import { appendFileSync, existsSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { type Database, type Endpoint, type Job, type NewTask, Receiver, SqlStore, Timers, Xcron } from "xcron";

type Work = { name: string; ms?: number; gate?: string; watch?: boolean; fail?: string };
type Timer = { at?: string; after_ms?: number; handler?: string; overdue_after_ms?: number; history_ms?: number; then?: Work };
export type Order = Work & NewTask & Timer & { loose?: boolean };
export type Effect = { name: string; what: string };
export type Shop = ReturnType<typeof openShop>;

const { APP_URL, WEBHOOK_SECRET, POOL_SIZE, TIMERS_CONCURRENCY, RECONCILE_SECS = 3, EVENTS = "" } = process.env;
export const url = process.env.DATABASE_URL ?? "";
export const dialect = url.startsWith("mysql") ? "mysql" : "postgresql";
export const poolSize = Number(POOL_SIZE ?? 10);
export const poolWaitMs = POOL_SIZE ? 2_000 : 30_000;
export const pgOptions = { connectionString: url, max: poolSize, connectionTimeoutMillis: poolWaitMs };

async function work({ name, ms, gate, watch, fail }: Work, job?: Job) {
  appendFileSync(EVENTS, `began ${name}\n`);
  if (ms) await sleep(ms);
  for (; gate && !existsSync(gate); await sleep(20)) if (watch && job?.signal.aborted) return;
  if (fail === "raise") throw new Error("as ordered");
  return fail ? new Response(null, { status: 503 }) : appendFileSync(EVENTS, `done ${name}\n`);
}

/** `loose` is the client outside any transaction. `record` inserts an effect in the way that is usual for the stack. */
export function openShop<Tx>(database: Database<Tx>, loose: unknown, record: (tx: Tx, effect: Effect) => unknown) {
  const [xcron, store] = [new Xcron(), new SqlStore(database, { leaseMs: 3_000 })];
  const receiver = new Receiver({ secret: WEBHOOK_SECRET, store, batchConcurrency: 1 });
  const reconcileEveryMs = Number(RECONCILE_SECS) * 1_000;
  const concurrency = TIMERS_CONCURRENCY ? Number(TIMERS_CONCURRENCY) : undefined;
  const target = { url: `${APP_URL}/xcron/timers`, signWith: "shop" };
  const timers = new Timers(xcron, database, { ...target, reconcileEveryMs, concurrency });
  process.on("SIGTERM", () => receiver.close(3_000).then(() => process.exit()));

  for (const [handler, what] of Object.entries({ release: "released", price: "priced" })) {
    timers.handler<Work | undefined>(handler, async (tx, { key, body }) => {
      await record(tx, { name: key, what });
      return body && work(body);
    });
  }

  const endpoints: Record<string, Endpoint> = {
    work: receiver.handler<Work>((run) => work(run.body)),
    job: receiver.job<Work>((job) => work(job.body, job)),
    credit: receiver.handler<Work>(async (run) => {
      await work(run.body);
      await database.transaction(async (tx) => {
        await record(tx, { name: run.body.name, what: "credited" });
        await store.markDone(tx, run);
      });
    }),
    timers: receiver.handler(timers.receive),
  };

  /** Serves `/create`, `/place` and `/pay`. */
  async function act(action: string, order: Order): Promise<{ status: number; text: string }> {
    const { name, at, after_ms: afterMs, handler = "release", flow, retry, then: body } = order;
    const overdue_after = order.overdue_after_ms ? `${order.overdue_after_ms}ms` : undefined;
    const history = order.history_ms ? `${order.history_ms}ms` : undefined;
    const options = { flow, retry, body, overdue_after, history };

    const change = async (tx: Tx) => {
      if (action === "place") await record(tx, { name, what: "placed" });
      else if (await timers.cancel(tx, name)) await record(tx, { name, what: "paid" });
      if (at) await timers.schedule(tx, name, handler, { ...options, at: new Date(at) });
      else if (afterMs !== undefined) await timers.schedule(tx, name, handler, { ...options, afterMs });
      await work(order);
    };
    try {
      if (action === "create") return { status: 200, text: (await xcron.tasks.create(order)).id };
      await (order.loose ? change(loose as Tx) : database.transaction(change));
      return { status: 200, text: "" };
    } catch (error) {
      return { status: 500, text: String(error) };
    }
  }

  return { endpoints, act, ready: Promise.all([timers.createTable(), store.createTable()]) };
}
