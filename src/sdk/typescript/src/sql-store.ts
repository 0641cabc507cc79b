// Detects duplicate callbacks with a table in the application's database, which all its processes share. The table has
// four kinds of rows:
//
// - `RUN` has the run's holder, or `done`. Nobody writes this row while the handler works, because under snapshot
//   isolation the handler's `markDone` would then conflict with that write.
// - `lease:RUN` is the lease that the holder renews meanwhile.
// - `NAMESPACE/TASK` has the highest generation (fencing token) of the task.
// - `xcron-database-STAMP` belongs to the timers.
import { XcronError } from "./errors.js";
import type { Run } from "./run.js";
import type { Database } from "./sql.js";
import type { Claim, RunStore } from "./store.js";
import { Table } from "./table.js";
import { atLeast, idle, randomId } from "./util.js";

export interface SqlStoreOptions {
  /** Once a process has been dead for this long, others can claim its runs. Default: 15 seconds. */
  leaseMs?: number | undefined;
  /** How long a run is remembered. Default: 30 days. */
  retentionMs?: number | undefined;
  /** The table's name. Default: `xcron_runs`. */
  table?: string | undefined;
}

/**
 * A row of the store's table. The row of a run, or of a run's lease, records which process holds the run. The row of a
 * task records its highest generation (fencing token). The row expires at `check_ms`.
 */
export interface Entry {
  id: string;
  holder: string;
  generation: number;
  check_ms: number;
}

export const RUNS_TABLE = "xcron_runs";
const DONE = "done";
const PAGE_ROWS = 250;
const HOUR_MS = 3_600_000;
/** Allowance for clock skew between a node and the application. */
const SKEW_MS = 10_000;

export function runsTable<Tx>(database: Database<Tx>, name: string): Table<Tx, Entry> {
  return new Table(database, name, { holder: "VARCHAR(32)", generation: "BIGINT" });
}

function leaseOf(run: string): string {
  return `lease:${run}`;
}

function entry(id: string, holder = "", forMs?: number, generation = 0): Entry {
  return { id, holder, generation, check_ms: forMs === undefined ? 0 : Math.ceil(Date.now() + forMs) };
}

/** Deduplicates runs across processes, in PostgreSQL, MySQL or SQLite. */
export class SqlStore<Tx> implements RunStore {
  readonly #table: Table<Tx, Entry>;
  readonly #leaseMs: number;
  readonly #retentionMs: number;
  readonly #holder = randomId();
  readonly #held = new Set<string>();
  #isRenewing = false;

  constructor(database: Database<Tx>, options: SqlStoreOptions = {}) {
    this.#table = runsTable(database, options.table ?? RUNS_TABLE);
    this.#leaseMs = atLeast(1_000, "leaseMs", options.leaseMs ?? 15_000);
    this.#retentionMs = atLeast(1_000, "retentionMs", options.retentionMs ?? 30 * 24 * HOUR_MS);
  }

  /** Creates the table unless it exists. */
  createTable(): Promise<void> {
    return this.#table.create();
  }

  async claim({ id, namespace, task, generation, sentAt }: Run): Promise<Claim> {
    if (this.#held.has(id)) return "running";
    const table = this.#table;
    const claim = await table.runInternal<Claim>(async (tx) => {
      const lease = await table.lock(tx, entry(leaseOf(id)));
      if (lease.check_ms > Date.now()) return "running";
      const known = await table.lock(tx, entry(id));
      if (known.holder === DONE) return "done";
      const fence = entry(`${namespace}/${task}`, "", this.#retentionMs, generation);
      const stored = await table.lock(tx, fence);
      // A node that no longer runs the task begins no new attempts. So a lower generation (fencing token) that was sent
      // well after the higher one comes from a new installation of xcron, whose generations start again.
      const isReinstalled = Number(sentAt) > stored.check_ms - this.#retentionMs + SKEW_MS;
      if (stored.generation > generation && !isReinstalled) return "stale";
      if (stored.check_ms !== fence.check_ms || stored.generation !== generation) await table.update(tx, fence);
      await table.update(tx, entry(lease.id, this.#holder, this.#leaseMs));
      await table.update(tx, entry(id, this.#holder, this.#leaseMs));
      return "claimed";
    });
    if (claim === "claimed") this.#held.add(id);
    if (!this.#isRenewing) void this.#maintain();
    return claim;
  }

  /**
   * Records the run in the handler's own transaction, so that its writes commit once. Call it last.
   * Throws if another process has done the run meanwhile. The transaction must then roll back.
   */
  async markDone(tx: Tx, { id }: Run): Promise<void> {
    await this.#table.requireTransaction(tx);
    if ((await this.#table.lock(tx, entry(id))).holder === DONE) throw new XcronError(`run ${id} is already done`);
    await this.#table.update(tx, entry(id, DONE, this.#retentionMs));
  }

  complete(run: Run): Promise<void> {
    return this.#finish(run.id, true);
  }

  release(run: Run): Promise<void> {
    return this.#finish(run.id, false);
  }

  async #finish(id: string, hasSucceeded: boolean): Promise<void> {
    const finished = this.#table.runInternal(async (tx) => {
      const lease = await this.#table.lock(tx, entry(leaseOf(id)));
      if (lease.holder === this.#holder || lease.holder === "") await this.#table.delete(tx, lease.id);
      else if (!hasSucceeded) return;
      const { holder } = await this.#table.lock(tx, entry(id));
      if (hasSucceeded && holder !== DONE) await this.#table.update(tx, entry(id, DONE, this.#retentionMs));
      else if (holder === this.#holder) await this.#table.delete(tx, id);
    });
    await finished.finally(() => this.#held.delete(id));
  }

  async #maintain(): Promise<void> {
    this.#isRenewing = true;
    for (let hasMore = false; hasMore || this.#held.size > 0; ) {
      await idle(hasMore ? 50 : this.#leaseMs / 3);
      try {
        if (this.#held.size > 0) await this.#table.runInternal((tx) => this.#renew(tx));
        hasMore = await this.#table.runInternal((tx) => pruneExpired(this.#table, tx));
      } catch (error) {
        hasMore = false;
        if (this.#held.size > 0) console.error("xcron: the leases of runs were not renewed:", error);
      }
    }
    this.#isRenewing = false;
  }

  async #renew(tx: Tx): Promise<void> {
    for (const { id, holder } of await this.#table.tryLock(tx, [...this.#held].map(leaseOf))) {
      if (holder === this.#holder) await this.#table.update(tx, entry(id, holder, this.#leaseMs));
    }
  }
}

/** Deletes a page of expired rows, and returns whether there may be more. */
export async function pruneExpired<Tx>(table: Table<Tx, Entry>, tx: Tx): Promise<boolean> {
  // Prune only rows that expired over an hour ago, because a holder may still renew a lease that has just lapsed.
  const beforeMs = Date.now() - HOUR_MS;
  const ids = (await table.due(tx, beforeMs, PAGE_ROWS)).map(({ id }) => id);
  // Keep runs with a live lease. A long job's own row expires while the job runs, because only the lease is renewed.
  const leases = (await table.read(tx, ids.map(leaseOf))).filter(({ check_ms }) => check_ms >= beforeMs);
  const unleased = ids.filter((id) => !leases.some((lease) => lease.id === leaseOf(id)));
  const expired = await table.tryLock(tx, unleased);
  for (const { id, check_ms } of expired) if (check_ms < beforeMs) await table.delete(tx, id);
  return ids.length === PAGE_ROWS && expired.length > 0;
}
