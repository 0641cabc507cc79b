// The transaction of a timer's callback, in which the timer's row is removed and its handler's writes commit.
//
// While the handler runs, the row is renamed to a marker. If the marker is missing afterwards, the transaction was
// rolled back. Just deleting the row would not show that, because a concurrent `cancel` could have deleted it too.
import { XcronError } from "./errors.js";
import type { Fingerprints } from "./fingerprints.js";
import type { Table } from "./table.js";
import { blank, type TimerDefinition, type TimerRow } from "./timer-tasks.js";

/**
 * If a handler commits its marker and then fails, `reconcile` removes the marker after this time. The marker must
 * outlast the task's retries and its open failure, because a callback that finds no marker succeeds.
 */
const MARKER_LIFETIME_MS = 30 * 24 * 3_600_000;

export interface TimerCall {
  key: string;
  token: string;
  /** The fingerprint of the database in which the timer was scheduled. The tasks of older SDKs have none. */
  database: string | undefined;
}

export class TimerTransaction<Tx> {
  constructor(
    readonly table: Table<Tx, TimerRow>,
    readonly fingerprints: Fingerprints<Tx>,
    readonly handle: (tx: Tx, key: string, definition: TimerDefinition) => Promise<void>,
  ) {}

  /** Runs the timer's handler. Returns false if no row has the callback's token. */
  run(call: TimerCall): Promise<boolean> {
    const { database } = this.table;
    const marker = { ...blank(`xcron-running-${call.token}`), check_ms: Date.now() + MARKER_LIFETIME_MS };

    return this.table.transaction(async (tx) => {
      const timer = await this.#claim(tx, call, marker);
      if (!timer) {
        await this.#requireObsolete(tx, call, marker);
        return false;
      }

      const definition = JSON.parse(timer.definition) as TimerDefinition;
      const handle = async (guarded: Tx): Promise<void> => {
        await this.handle(guarded, call.key, definition);
        if (!(await this.table.deleteIfPresent(tx, marker.id).catch(throwRolledBack))) throwRolledBack();
      };

      await (database.guard ? database.guard(tx, handle) : handle(tx));
      return true;
    });
  }

  /** Renames the timer's row to the marker, and returns the row as it was. */
  async #claim(tx: Tx, { key, token }: TimerCall, marker: TimerRow): Promise<TimerRow | undefined> {
    const claimed = await this.table.tryReplace(tx, { id: key, token }, marker);
    if (claimed) return claimed;

    const stored = await this.table.lockPromptly(tx, blank(key));
    if (stored.token === "") await this.table.delete(tx, key);
    if (stored.token !== token) return undefined;

    await this.table.replace(tx, key, marker);
    return stored;
  }

  /** Throws if a missing row does not mean that the timer was cancelled, replaced, rolled back or completed. */
  async #requireObsolete(tx: Tx, { key, database }: TimerCall, marker: TimerRow): Promise<void> {
    // A leftover marker means that an earlier call of the handler committed on its own. Calling the handler again could
    // repeat its writes, and a success would hide that some may be missing.
    if ((await this.table.read(tx, [marker.id])).length > 0) {
      throw new XcronError(`the handler of "${key}" has committed by itself, so check whether its work is complete`);
    }

    if (database !== undefined) await this.fingerprints.require(tx, database, key);
  }
}

function throwRolledBack(cause?: unknown): never {
  throw new XcronError("the handler's transaction was rolled back; did it catch a database error?", { cause });
}
