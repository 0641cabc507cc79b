// The transaction of a timer's callback, in which the timer's row is removed and its handler's writes commit.
//
// While the handler runs, the row is renamed to a marker. If the marker is missing afterwards, the transaction was
// rolled back. Just deleting the row would not show that, because a concurrent `cancel` could have deleted it too.
import type { Watchdog } from "./deadlines.js";
import { BusyError, XcronError } from "./errors.js";
import type { Pipeline } from "./sql.js";
import { hasCode, LOCK_TIMEOUT, WRITE_CONFLICT } from "./sql-errors.js";
import type { Stamps } from "./stamps.js";
import { firstCell, type Table } from "./table.js";
import { blank, type TimerDefinition, type TimerRow } from "./timer-tasks.js";
import { sleep } from "./util.js";

/**
 * If a handler commits its marker and then fails, `reconcile` removes the marker after this time. The marker must
 * outlast the task's retries and its open failure, because a callback that finds no marker succeeds.
 */
const MARKER_LIFETIME_MS = 30 * 24 * 3_600_000;
/** How long a callback waits for another transaction that holds the timer's key. */
const LOCK_WAIT_MAX_MS = 1_000;
const LOCK_POLL_MS = 50;
/** When the SDK first checks that a running handler still has its transaction, and how often after that. */
const FIRST_CHECK_MS = 45_000;
const CHECK_EVERY_MS = 10_000;
/** PostgreSQL's errors for a division by zero, and for a transaction that an earlier error has aborted. */
const MARKER_MISSING = ["22012", "25P02"];
const KEY_HELD = "another transaction holds the timer's key";

export interface TimerCall {
  key: string;
  token: string;
  /** The stamp of the database in which the timer was scheduled, if the task has one. */
  database: string | undefined;
}

/** MySQL has refused a lock without waiting, so the callback tries again. */
class LockedError extends BusyError {}

export class TimerTransaction<Tx> {
  readonly #marker: TimerRow;
  /** Whether the adapter has sent the rename with BEGIN, and will send the marker's delete with COMMIT. */
  #isPipelined = false;
  /** The timer's definition, once its row has been renamed to the marker. */
  #definition: string | undefined;

  constructor(
    readonly table: Table<Tx, TimerRow>,
    readonly stamps: Stamps<Tx>,
    readonly call: TimerCall,
    readonly handle: (tx: Tx, definition: TimerDefinition) => Promise<void>,
  ) {
    this.#marker = { ...blank(`xcron-running-${call.token}`), check_ms: Date.now() + MARKER_LIFETIME_MS };
  }

  /** Runs the timer's handler. Returns false if no row has the callback's token. */
  async run(): Promise<boolean> {
    const untilMs = performance.now() + LOCK_WAIT_MAX_MS;

    // Each try has its own transaction, because MariaDB can be set to roll back at a lock timeout.
    for (;;) {
      try {
        return await this.table.transaction((tx, watchdog) => this.#runIn(tx, watchdog), this.#pipeline());
      } catch (error) {
        if (!(error instanceof LockedError) || performance.now() > untilMs) throw error;
      }
      await sleep(LOCK_POLL_MS);
    }
  }

  async #runIn(tx: Tx, watchdog: Watchdog): Promise<boolean> {
    const { database } = this.table;

    const isClaimed = this.#isPipelined && this.#definition !== undefined;
    if (!isClaimed) this.#definition = await this.#claim(tx).catch(throwAsBusy);
    if (this.#definition === undefined) {
      await this.#requireObsolete(tx);
      return false;
    }

    const definition = JSON.parse(this.#definition) as TimerDefinition;
    const handle = async (guarded: Tx): Promise<void> => {
      await watchdog.pauseFor(() => this.#watch(watchdog, () => this.handle(guarded, definition)));
      if (this.#isPipelined) return;

      if (!(await this.table.deleteIfPresent(tx, this.#marker.id).catch(throwRolledBack))) throwRolledBack();
    };

    await (database.guard ? database.guard(tx, handle) : handle(tx));
    return true;
  }

  /** Saves two of a callback's five round trips to PostgreSQL. */
  #pipeline(): Pipeline {
    const { table } = this;

    return {
      database: table.database,
      begin: async (send, quote) => {
        const rename = this.#renameStatement(quote(this.#marker.id), quote(this.call.key), quote(this.call.token));
        const rows = await send(rename).catch((error: unknown) => throwAsBusy(table.explain(error)));

        this.#isPipelined = true;
        this.#definition = firstCell(rows);
      },
      commit: async (send, quote) => {
        if (this.#definition === undefined) return false;

        // Without the marker, the division fails, and PostgreSQL skips the COMMIT.
        const remove = `DELETE FROM ${table.name} WHERE id = ${quote(this.#marker.id)} RETURNING 1`;
        await send(`WITH gone AS (${remove}) SELECT 1 / count(*) FROM gone`).catch((error: unknown) => {
          if (hasCode(error, MARKER_MISSING)) throwRolledBack(error);
          throw error;
        });
        return true;
      },
    };
  }

  /** Returns PostgreSQL's statement that renames the row unless it is locked. The arguments are SQL expressions. */
  #renameStatement(marker: string, key: string, token: string): string {
    const { name } = this.table;
    const row = `SELECT id FROM ${name} WHERE id = ${key} AND token = ${token} FOR UPDATE SKIP LOCKED`;
    const assignments = `id = ${marker}, token = '', check_ms = ${this.#marker.check_ms}`;
    return `UPDATE ${name} SET ${assignments} WHERE id = (${row}) RETURNING definition`;
  }

  /** Renames the timer's row to the marker, and returns its definition. */
  async #claim(tx: Tx): Promise<string | undefined> {
    const { key, token } = this.call;

    if (this.table.database.dialect === "postgresql" && !this.#isPipelined) {
      // The statement is a SELECT because TypeORM returns the rows of an UPDATE in another shape.
      const statement = `WITH moved AS (${this.#renameStatement("?", "?", "?")}) SELECT definition FROM moved`;
      const definition = firstCell(await this.table.run(tx, statement, [this.#marker.id, key, token]));
      if (definition !== undefined) return definition;
    }

    const stored = await this.#lockKey(tx);
    if (stored?.token !== token) return undefined;

    await this.table.replace(tx, key, this.#marker);
    return stored.definition;
  }

  /** Locks and returns the key's row. Waits only briefly for a transaction that is writing it. */
  async #lockKey(tx: Tx): Promise<TimerRow | undefined> {
    const { table } = this;
    const { key, token } = this.call;

    if (table.database.dialect === "mysql") {
      // A locking read of InnoDB also waits for an uncommitted insert.
      const [stored] = await table.read(tx, [key], " FOR UPDATE NOWAIT").catch((cause: unknown) => {
        throw hasCode(cause, LOCK_TIMEOUT) ? new LockedError(KEY_HELD, { cause }) : cause;
      });
      return stored;
    }

    const isPostgres = table.database.dialect === "postgresql";
    const usualTimeout = isPostgres ? await table.evaluate(tx, "current_setting('lock_timeout')") : "";
    if (isPostgres) await table.setLockTimeout(tx, `${LOCK_WAIT_MAX_MS}ms`);

    const stored = await table.lock(tx, blank(key));
    if (stored.token === "") await table.delete(tx, key);
    if (isPostgres && stored.token === token) await table.setLockTimeout(tx, usualTimeout);
    return stored;
  }

  /** Throws if a missing row does not mean that the timer was cancelled, replaced, rolled back or completed. */
  async #requireObsolete(tx: Tx): Promise<void> {
    const { key, database } = this.call;

    // A leftover marker means that an earlier call of the handler committed on its own. Calling the handler again could
    // repeat its writes, and a success would hide that some may be missing.
    if ((await this.table.read(tx, [this.#marker.id])).length > 0) {
      throw new XcronError(`the handler of "${key}" has committed by itself, so check whether its work is complete`);
    }

    if (database !== undefined) await this.stamps.require(tx, database);
  }

  /** Runs the handler, and cuts it off if its transaction disappears. Its statements could otherwise hang for long. */
  async #watch(watchdog: Watchdog, handler: () => Promise<void>): Promise<void> {
    if (!watchdog.hasDeadlines) return handler();

    let isRunning = true;
    const check = async (): Promise<void> => {
      timer = setTimeout(() => void check(), CHECK_EVERY_MS);

      const isGone = await this.#isTransactionGone().catch(() => false);
      if (!isGone || !isRunning) return;

      clearTimeout(timer);
      watchdog.cutOff(new XcronError("the handler's transaction is gone, as after a failover"));
    };
    let timer = setTimeout(() => void check(), FIRST_CHECK_MS);

    try {
      await handler();
    } finally {
      isRunning = false;
      clearTimeout(timer);
    }
  }

  async #isTransactionGone(): Promise<boolean> {
    const { outside } = this.stamps;
    const { id } = this.#marker;

    if (!(await outside.run(() => outside.isSeparate(id))) || (await outside.isLocked(id))) return false;

    // The test may have reached another writer, which does not see the handler's lock.
    if (await outside.hasSeveralWriters()) return false;

    // Without the stamp, the SDK's own connection may have reached another tenant's database.
    return this.call.database === undefined || this.stamps.isReachable(this.call.database);
  }
}

/** Rethrows an error, as a `BusyError` if another transaction has caused it. */
function throwAsBusy(cause: unknown): never {
  if (cause instanceof BusyError || !hasCode(cause, [...LOCK_TIMEOUT, ...WRITE_CONFLICT])) throw cause;
  throw new BusyError(KEY_HELD, { cause });
}

function throwRolledBack(cause?: unknown): never {
  throw new XcronError("the handler's transaction was rolled back; did it catch a database error?", { cause });
}
