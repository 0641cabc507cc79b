// Tells a cancelled timer from one whose callback has reached the wrong database.
// tests/conformance/protocol.md has the protocol.
//
// A *stamp* is a row with a time and a random number, which the SDK adds to its database now and then. A timer's task
// carries the newest stamp that its transaction saw. A replica or a restore has that row too, but another shard does not.
import { DatabaseSetupError, describe, withRemedy } from "./errors.js";
import type { OutsideConnection } from "./outside.js";
import { ACCESS_DENIED, hasCode } from "./sql-errors.js";
import { type Entry, pruneExpired, RUNS_TABLE, runsTable } from "./sql-store.js";
import type { Table } from "./table.js";
import type { TimerState, TimerStates } from "./timer-state.js";
import { endsWithin, isEdgeRuntime } from "./util.js";

const PREFIX = "xcron-database-";
const STAMP = /^s\d{22}$/;
const HOUR_MS = 3_600_000;
const LIFETIME_MS = 90 * 24 * HOUR_MS;
/** The row of an older stamp may have expired. The day before its expiry allows for clock skew. */
const CHECKED_MAX_MS = LIFETIME_MS - 24 * HOUR_MS;
/** A younger stamp may be newer than the caller's snapshot, so that MariaDB would refuse a locking read of it. */
const SETTLED_MS = 5_000;
/** How long `schedule` waits for a second connection, which a full pool cannot provide. */
const WAIT_MAX_MS = 1_000;
/** How long `schedule` starts no refresh after one has failed. */
const RETRY_MS = 60_000;
const WRONG_DATABASE =
  "the timer was scheduled in another database, or in data that this copy lacks. Point the application at the right " +
  "database, and give each shard its own URL. If a restore has lost the timer's order, run: " +
  "xcron task delete --prefix timer- --health retrying";

/** In PostgreSQL, a failed read would abort the transaction, so the SDK evaluates this first. */
export const CAN_READ_STAMPS = `has_table_privilege(to_regclass('${RUNS_TABLE}'), 'SELECT')::text`;

/** A stamp, or the empty text for none, which is lower than every stamp. */
type Stamp = string;

interface Refresh {
  /** `undefined` if the refresh has failed, or was not possible. */
  stamp: Promise<Stamp | undefined>;
  waitUntilMs: number;
}

export class Stamps<Tx> {
  readonly #runs: Table<Tx, Entry>;
  /** The refreshes that `schedule` has started and that are still running. */
  readonly #refreshes = new Map<TimerState, Refresh>();

  constructor(
    readonly outside: OutsideConnection<Tx>,
    readonly states: TimerStates,
    readonly onError: (error: unknown) => void,
  ) {
    this.#runs = runsTable(outside.table.database, RUNS_TABLE);
  }

  /** Creates the stamps' table where that is allowed. Timers work without it, and `refresh` then warns. */
  async createTable(): Promise<void> {
    await this.#runs.create().catch(() => undefined);
  }

  /** Returns the newest stamp, after adding one if that is due. After a failure, it warns and returns `undefined`. */
  async refresh(state: TimerState): Promise<Stamp | undefined> {
    try {
      const { stamp, isNew } = await this.#runs.runInternal((tx) => this.#addIfDue(tx, state));
      state.knownStamp = stamp;

      if (isNew) await this.#runs.runInternal((tx) => pruneExpired(this.#runs, tx)).catch(() => undefined);
      return stamp;
    } catch (cause) {
      const message = `timers could not use the table ${RUNS_TABLE}, which identifies their database: ${describe(cause)}`;
      this.#warnOnce(state, "stamp", new DatabaseSetupError(message, { cause }));
      return undefined;
    }
  }

  /**
   * Returns the stamp for the task of a timer whose `key` is locked in `tx`. Throws only if the timer would certainly be
   * lost, because callbacks reach another database.
   */
  async forSchedule(tx: Tx, key: string, state: TimerState): Promise<Stamp> {
    const { knownStamp } = state;
    if (this.#runs.database.dialect === "mysql" && (await this.#findWithoutSnapshot(tx, state))) return knownStamp;

    const seen = await this.#unlessUnreadable(() => this.#newest(tx));
    if (seen === undefined) return "";
    if (isRecent(state.knownStamp) && seen >= state.knownStamp) return seen;

    const own = await this.#refreshOutside(key, state);
    if (own === undefined) return seen < state.knownStamp ? newStamp(Date.now()) : seen;

    const seenNow = seen >= own ? seen : await this.#newest(tx);
    if (seenNow >= own) return seenNow;

    // The transaction has an old snapshot, reads from a replica, or is in another database.
    const place = await within(this.#locate(key, seen), WAIT_MAX_MS);
    if (place === "same database") return own;
    if (place === "own stamp") {
      state.knownStamp = seen;
      return seen;
    }

    // In MySQL, a missing lock proves nothing, because another node of Galera does not see it.
    const isElsewhere = place === "not locked" && this.#runs.database.dialect === "postgresql";
    // A database may have only digests, and then has no stamp until it is next reconciled.
    if (isElsewhere && (seen !== "" || !(await this.#hasOldDigests(tx)))) {
      throw new DatabaseSetupError(
        "this transaction is in another database than the timers' callbacks, so its timer would never run. " +
          "Give each database its own Timers, with its own URL",
      );
    }

    const doubt = "this transaction may be in another database than the timers' callbacks";
    const remedy = "Give each shard or tenant database its own Timers, with its own URL";
    this.#warnOnce(state, "database", new DatabaseSetupError(`${doubt}. ${remedy}`));
    // No database has this stamp, so the callback fails unless it finds the timer.
    return newStamp(Date.now());
  }

  /** Throws unless `tx` has the data in which a timer was scheduled. A stored task may have a digest as `stamp`. */
  async require(tx: Tx, stamp: string): Promise<void> {
    const isStamp = STAMP.test(stamp);
    if (isStamp && timeOf(stamp) < Date.now() - CHECKED_MAX_MS) return;

    const canRead = this.#runs.database.dialect !== "postgresql" || (await this.#runs.evaluate(tx, CAN_READ_STAMPS)) === "true";
    const isPresent = canRead ? await this.#unlessUnreadable(() => this.#has(tx, stamp)) : undefined;
    if (isPresent) return;

    // A stored task may have a digest even if its database has no table that records it.
    if (!isStamp && isPresent === undefined) return;
    throw withRemedy(new DatabaseSetupError(WRONG_DATABASE));
  }

  /** Whether the SDK's own connection reaches the database of this stamp. */
  isReachable(stamp: string): Promise<boolean> {
    return this.outside.run(() => this.#runs.runReadOnly((tx) => this.#has(tx, stamp)));
  }

  /**
   * Whether a transaction of MySQL has the known stamp. A plain read would open the caller's snapshot, after which
   * MariaDB refuses the caller's writes to rows that others have changed since.
   */
  async #findWithoutSnapshot(tx: Tx, state: TimerState): Promise<boolean> {
    const stamp = state.knownStamp;
    if (!isRecent(stamp) || timeOf(stamp) > Date.now() - SETTLED_MS || stamp === state.missedStamp) return false;

    const rows = await this.#unlessUnreadable(() => this.#runs.read(tx, [PREFIX + stamp], " LOCK IN SHARE MODE"));
    if (rows?.length) return true;

    state.missedStamp = stamp;
    return false;
  }

  async #addIfDue(tx: Tx, state: TimerState): Promise<{ stamp: Stamp; isNew: boolean }> {
    const newest = await this.#newest(tx);
    // A process always adds a stamp at first, because its database may have been cloned from a template.
    if (state.knownStamp !== "" && isRecent(newest)) return { stamp: newest, isNew: false };

    const stamp = newStamp(Math.max(Date.now(), timeOf(newest) + 1));
    await this.#runs.lock(tx, { id: PREFIX + stamp, holder: "", generation: 0, check_ms: timeOf(stamp) + LIFETIME_MS });
    return { stamp, isNew: true };
  }

  /** Refreshes on the SDK's own connection, and waits briefly for it. `undefined` means that the result is unknown. */
  async #refreshOutside(key: string, state: TimerState): Promise<Stamp | undefined> {
    if (Date.now() < state.refreshAfterMs) return undefined;

    const refresh = this.#refreshes.get(state) ?? this.#startRefresh(key, state);
    // In SQLite, the refresh waits for the caller's write lock.
    if (this.#runs.database.dialect === "sqlite" || refresh.waitUntilMs <= Date.now()) return undefined;

    return within(refresh.stamp, refresh.waitUntilMs - Date.now());
  }

  #startRefresh(key: string, state: TimerState): Refresh {
    const url = this.states.url();
    const attempt = this.outside.run(async () => {
      const isUsable = this.states.url() === url && (await this.outside.isSeparate(key));
      return isUsable ? this.refresh(state) : undefined;
    });

    const stamp = attempt.catch(() => undefined).then((result) => {
      this.#refreshes.delete(state);
      if (result === undefined) state.refreshAfterMs = Date.now() + RETRY_MS;
      return result;
    });

    const refresh = { stamp, waitUntilMs: Date.now() + WAIT_MAX_MS };
    // In an edge runtime, a request must not wait for the promise of another.
    if (!isEdgeRuntime()) this.#refreshes.set(state, refresh);
    return refresh;
  }

  async #locate(key: string, seen: Stamp): Promise<"own stamp" | "same database" | "not locked"> {
    // Only the transaction's database has this stamp, as when a middleware picks the tenant for callbacks too.
    if (seen !== "" && !(await this.isReachable(seen))) return "own stamp";

    return (await this.outside.isLocked(key)) ? "same database" : "not locked";
  }

  /** In MySQL and SQLite, a missing or forbidden table leaves the transaction intact. */
  async #unlessUnreadable<T>(read: () => Promise<T>): Promise<T | undefined> {
    try {
      return await read();
    } catch (error) {
      const isUnreadable = error instanceof DatabaseSetupError || hasCode(error, ACCESS_DENIED);
      if (isUnreadable && this.#runs.database.dialect !== "postgresql") return undefined;
      throw error;
    }
  }

  async #has(tx: Tx, stamp: string): Promise<boolean> {
    return (await this.#runs.read(tx, [PREFIX + stamp])).length > 0;
  }

  /** Whether the database has any of the hexadecimal digests that a stored task may carry in place of a stamp. */
  async #hasOldDigests(tx: Tx): Promise<boolean> {
    return (await this.#highest(tx, "0", "g")) !== "";
  }

  async #newest(tx: Tx): Promise<Stamp> {
    const highest = await this.#highest(tx, "s", "t");
    return STAMP.test(highest) ? highest : "";
  }

  /** The read takes no lock, which would make checkouts wait for each other. */
  async #highest(tx: Tx, from: string, before: string): Promise<string> {
    const range = `id >= '${PREFIX}${from}' AND id < '${PREFIX}${before}'`;
    const id = await this.#runs.evaluate(tx, "MAX(id)", `FROM ${RUNS_TABLE} WHERE ${range}`);
    return id.slice(PREFIX.length);
  }

  #warnOnce(state: TimerState, topic: "stamp" | "database", error: Error): void {
    if (state.warnings.has(topic)) return;

    state.warnings.add(topic);
    this.onError(error);
  }
}

function newStamp(timeMs: number): Stamp {
  const [random = 0] = crypto.getRandomValues(new Uint32Array(1));
  return `s${String(timeMs).padStart(13, "0")}${String(random % 1e9).padStart(9, "0")}`;
}

function timeOf(stamp: Stamp): number {
  return Number(stamp.slice(1, 14));
}

function isRecent(stamp: Stamp): boolean {
  return stamp !== "" && timeOf(stamp) > Date.now() - HOUR_MS;
}

/** Returns the result of `work`, or `undefined` if it fails or takes longer. */
async function within<T>(work: Promise<T>, limitMs: number): Promise<T | undefined> {
  const result = work.catch(() => undefined);
  return (await endsWithin(result, limitMs)) ? result : undefined;
}
