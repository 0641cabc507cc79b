// Creates and deletes the tasks of timers outside the caller's transaction. Both queues may lose entries: `reconcile`
// creates a missing task, and an obsolete task costs one ignored callback.
import { describe, RejectedError, XcronError } from "./errors.js";
import type { Table } from "./table.js";
import type { TimerState } from "./timer-state.js";
import { IN_BACKGROUND, PAGE_ROWS, type Target, type TimerRow, type TimerTasks } from "./timer-tasks.js";
import { encode, isRecord, parseJson, sleep } from "./util.js";

const QUEUE_MAX = 10_000;
/** The pause after a request that was not full, during which a busy process collects the tasks of its next one. */
const PAUSE_MS = 100;
/** A retry after a freeze would send the delay that remained before it. */
const WITHOUT_RETRIES = { ...IN_BACKGROUND, retries: 0 };
/** How long an obsolete task waits for the commit of the transaction that has cancelled or replaced its timer. */
const COMMIT_WAIT_MAX_MS = 30_000;

/** A task that has not been sent yet. The target and the state can depend on the caller of `schedule`. */
interface DeferredTask {
  timer: TimerRow;
  stamp: string;
  target: Target;
  state: TimerState;
}

/**
 * The tasks for which `schedule` does not wait, because its caller holds locks. This queue never uses the database,
 * because a process that is frozen in a transaction would keep that one's locks.
 */
export class DeferredTasks {
  readonly #queue: DeferredTask[] = [];
  #isSending = false;

  constructor(
    readonly tasks: TimerTasks,
    readonly onError: (error: unknown) => void,
  ) {}

  add(task: DeferredTask): void {
    if (this.#queue.length < QUEUE_MAX) this.#queue.push(task);
    if (!this.#isSending) void this.#sendAll();
  }

  async #sendAll(): Promise<void> {
    this.#isSending = true;

    try {
      while (this.#queue.length > 0) {
        const page = this.#queue.splice(0, PAGE_ROWS);
        await this.#send(page).catch((error: unknown) => this.#leaveToReconcile(page, error));
        if (page.length < PAGE_ROWS) await sleep(PAUSE_MS);
      }
    } finally {
      this.#isSending = false;
    }
  }

  async #send(page: DeferredTask[]): Promise<void> {
    const tasks = await Promise.all(page.map(({ timer, stamp, target }) => this.tasks.define(timer, stamp, target)));

    for (const { problem } of await this.tasks.create(tasks, WITHOUT_RETRIES)) {
      if (problem) throw new RejectedError(problem);
    }
  }

  #leaveToReconcile(page: DeferredTask[], cause: unknown): void {
    // The next `schedule` waits for xcron, and so learns of the refusal or the outage.
    for (const { state } of page) state.acceptedOptions.clear();

    this.onError(new XcronError(`the task of a timer is left to reconcile: ${describe(cause)}`, { cause }));
  }
}

/** The tasks of cancelled and replaced timers. */
export class ObsoleteTasks<Tx> {
  readonly #queue: (TimerRow & { untilMs: number; hasHistory: boolean })[] = [];

  constructor(
    readonly table: Table<Tx, TimerRow>,
    readonly tasks: TimerTasks,
  ) {}

  add(timer: TimerRow): void {
    if (timer.token === "" || this.#queue.length >= QUEUE_MAX) return;

    // A damaged row must still be possible to cancel.
    const definition = parseJson(encode(timer.definition));
    const hasHistory = isRecord(definition) && "history" in definition;
    this.#queue.push({ ...timer, definition: "", untilMs: Date.now() + COMMIT_WAIT_MAX_MS, hasHistory });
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

      // A cancellation may have been rolled back. If the timer has then run, its task is the proof that `history` keeps.
      const gone = page.filter(({ token }) => !live.has(token));
      await this.tasks.delete(gone.filter(({ hasHistory, due_ms }) => !hasHistory || due_ms > Date.now()));
    }
  }
}
