// Looks at the timers' table from a connection of the SDK's own, while a checkout or a handler has its transaction open.
import { CapturedContext } from "./context.js";
import { supervise } from "./deadlines.js";
import { hasCode, LOCK_TIMEOUT } from "./sql-errors.js";
import type { Table } from "./table.js";
import { blank, type TimerRow } from "./timer-tasks.js";

const SHOW_SEVERAL_WRITERS =
  "SHOW VARIABLES WHERE (Variable_name = 'wsrep_on' AND Value = 'ON')" +
  " OR (Variable_name = 'group_replication_single_primary_mode' AND Value = 'OFF')";

export class OutsideConnection<Tx> {
  readonly #context = new CapturedContext();

  constructor(readonly table: Table<Tx, TimerRow>) {}

  /** Runs `work` outside the caller's `AsyncLocalStorage` context, which may select a tenant or a transaction. */
  run<T>(work: () => Promise<T>): Promise<T> {
    return this.#context.run(work);
  }

  /**
   * Whether the SDK can begin a transaction while another one holds the row `id`. On an adapter with a single
   * connection, ours would commit the other one.
   */
  async isSeparate(id: string): Promise<boolean> {
    const { database } = this.table;
    // The SDK's adapter for SQLite queues transactions. Another one might block the thread on the caller's write lock.
    if (database.dialect === "sqlite") return database.readOnlyTransaction !== undefined;
    if (database.hasPool) return database.hasPool();

    const withoutTransaction = database.withoutTransaction?.bind(database);
    if (!withoutTransaction) return true;

    return supervise(database, withoutTransaction, async (connection) => {
      // The row is read first, because asking for a transaction leaves an error in PostgreSQL's log.
      const seesRow = (await this.table.read(connection, [id])).length > 0;
      return !seesRow || !(await this.table.hasTransaction(connection));
    });
  }

  /** Whether another transaction holds the row `id`. Throws if that is unknown. Not for SQLite. */
  async isLocked(id: string): Promise<boolean> {
    try {
      await this.run(() => this.table.runInternal((tx) => this.#lockAtOnce(tx, id)));
      return false;
    } catch (error) {
      if (hasCode(error, LOCK_TIMEOUT)) return true;
      throw error;
    }
  }

  /** Whether the server is a node of Galera, or of Group Replication with several primaries. */
  async hasSeveralWriters(): Promise<boolean> {
    if (this.table.database.dialect !== "mysql") return false;

    const rows = await this.run(() => this.table.runInternal((tx) => this.table.run(tx, SHOW_SEVERAL_WRITERS)));
    return rows.length > 0;
  }

  async #lockAtOnce(tx: Tx, id: string): Promise<void> {
    if (this.table.database.dialect === "mysql") {
      await this.table.read(tx, [id], " FOR UPDATE NOWAIT");
      return;
    }

    // In PostgreSQL, only an insert waits for an uncommitted row.
    await this.table.setLockTimeout(tx, "50ms");
    const stored = await this.table.lock(tx, blank(id));
    if (stored.token === "" && stored.check_ms === 0) await this.table.delete(tx, id);
  }
}
