// Creates and deletes the tasks of timers outside the caller's transaction. Both queues may lose entries: `reconcile`
// creates a missing task, and an obsolete task costs one ignored callback.
import { RejectedError } from "./errors.js";
import type { Table } from "./table.js";
import { PAGE_ROWS, type TimerRow, type TimerTasks } from "./timer-tasks.js";
import type { NewTask } from "./types.js";

const QUEUE_MAX = 10_000;
/** How long an obsolete task waits for the commit of the transaction that has cancelled or replaced its timer. */
const COMMIT_WAIT_MAX_MS = 30_000;

/** The tasks for which `schedule` does not wait, because its caller holds SQLite's only write lock. */
export class DeferredTasks {
  readonly #queue: NewTask[] = [];
  #isSending = false;

  constructor(
    readonly tasks: TimerTasks,
    readonly onFailure: (error: unknown) => void,
  ) {}

  add(task: NewTask): void {
    if (this.#queue.length < QUEUE_MAX) this.#queue.push(task);
    if (!this.#isSending) void this.#send();
  }

  async #send(): Promise<void> {
    this.#isSending = true;

    try {
      while (this.#queue.length > 0) {
        const problems = await this.tasks.create(this.#queue.splice(0, PAGE_ROWS));
        const problem = problems.find(Boolean);
        if (problem) this.onFailure(new RejectedError(problem));
      }
    } catch (error) {
      this.#queue.length = 0;
      this.onFailure(error);
    } finally {
      this.#isSending = false;
    }
  }
}

/** The tasks of cancelled and replaced timers. */
export class ObsoleteTasks<Tx> {
  readonly #queue: (TimerRow & { untilMs: number })[] = [];

  constructor(
    readonly table: Table<Tx, TimerRow>,
    readonly tasks: TimerTasks,
  ) {}

  add(timer: TimerRow): void {
    if (timer.token === "" || this.#queue.length >= QUEUE_MAX) return;
    this.#queue.push({ ...timer, definition: "", untilMs: Date.now() + COMMIT_WAIT_MAX_MS });
  }

  /** Deletes the tasks whose rows are gone. Drivers have no commit hook, so this polls the rows. */
  async deleteCommitted(): Promise<void> {
    const pending = this.#queue.splice(0);

    while (pending.length > 0) {
      const page = pending.splice(0, PAGE_ROWS);
      const ids = page.map(({ id }) => id);
      const rows = await this.table.runReadOnly((tx) => this.table.read(tx, ids));
      const live = new Set(rows.map(({ token }) => token));

      this.#queue.push(...page.filter(({ token, untilMs }) => live.has(token) && untilMs > Date.now()));
      await this.tasks.delete(page.filter(({ token }) => !live.has(token)));
    }
  }
}
