// Makes sure that new and overdue timers have a task. Retrying is left to xcron, and a task that is still retrying is
// never replaced, because a replacement would hide how long the timer has been stuck.
import { describe, XcronError } from "./errors.js";
import type { Table } from "./table.js";
import { PAGE_ROWS, taskId, type TimerRow, type TimerTasks } from "./timer-tasks.js";
import type { Schemas } from "./types.js";

const WORK_MAX_MS = 15_000;
/** The longest wait between two checks of a row, so that a lost task is replaced within five minutes. */
const BACKOFF_MAX_MS = 3 * 60_000;
const READS_AT_ONCE = 8;

/**
 * The repair for one timer. `create` creates its first task unless that exists, `rearm` creates a new one, and a
 * reference names a failed run to send again. `failed` means that the next reconciliation tries again.
 */
type Repair = "none" | "create" | "rearm" | "failed" | Schemas["FireRef"];

/** Returns the time of a row's next check. The wait equals the time that the timer has been overdue, so it doubles. */
export function nextCheckMs({ due_ms }: TimerRow, everyMs: number): number {
  const waitMs = Math.min(Math.max(Date.now() - due_ms, everyMs), BACKOFF_MAX_MS);
  return Math.max(due_ms, Date.now()) + waitMs;
}

/** One call of `reconcile`. */
export class Reconciliation<Tx> {
  readonly #beganMs = Date.now();
  /** The ids of tasks that are known to wait in xcron. Listed only if there is a backlog. */
  #waitingTasks: Set<string> | undefined;
  /** The timers whose task has ended without a failure, and is kept because of the option `history`. */
  readonly #withProof = new Set<TimerRow>();
  #created = 0;
  #failure: string | undefined;

  constructor(
    readonly table: Table<Tx, TimerRow>,
    readonly tasks: TimerTasks,
    readonly everyMs: number,
    readonly stamp: string,
  ) {}

  /** Returns the number of tasks created. An error with one timer is thrown only after the others are repaired. */
  async run(): Promise<number> {
    while (this.#hasTime()) {
      const page = await this.table.runReadOnly((tx) => this.table.due(tx, this.#beganMs, PAGE_ROWS));
      if (page.length === 0) break;

      // A request for each row of a backlog would slow its handlers, and take too long to reach a lost task.
      // The list starts at this page, because earlier calls have checked the rows before it.
      const oldestMs = Math.min(...page.map(({ due_ms }) => due_ms));
      const isBacklog = page.length === PAGE_ROWS && oldestMs < this.#beganMs;
      if (isBacklog) this.#waitingTasks ??= await this.tasks.listWaiting(oldestMs, WORK_MAX_MS / 3);

      const updated = await this.#repair(await this.#diagnoseAll(page));
      if (page.length < PAGE_ROWS || updated === 0) break;
    }

    if (this.#failure) throw new XcronError(this.#failure);
    return this.#created;
  }

  #hasTime(): boolean {
    return Date.now() < this.#beganMs + WORK_MAX_MS;
  }

  async #diagnoseAll(page: TimerRow[]): Promise<Map<TimerRow, Repair>> {
    const repairs = new Map<TimerRow, Repair>();
    const queue = page.values();

    const work = async (): Promise<void> => {
      for (const timer of queue) {
        if (!this.#hasTime()) return;

        try {
          repairs.set(timer, await this.#diagnose(timer));
        } catch (error) {
          repairs.set(timer, "failed");
          this.#failure = `the task of the timer "${timer.id}" could not be read: ${describe(error)}`;
        }
      }
    };

    await Promise.all(Array.from({ length: READS_AT_ONCE }, work));
    return repairs;
  }

  async #diagnose(timer: TimerRow): Promise<Repair> {
    if (timer.token === "" || this.#waitingTasks?.has(taskId(timer))) return "none";
    // Most new timers have their task. Creating them all takes one request, and reading them would take one each.
    if (timer.check_ms === 0 && timer.due_ms > Date.now()) return "create";

    const task = await this.tasks.get(timer);
    if (task?.paused) return "none";
    if (!task || !this.tasks.isOurTarget(task.callback)) return "rearm";
    if (task.retrying.length > 0) return "none";

    if (task.status === "pending") {
      const wasMoved = Date.parse(task.next_due_at ?? "") > Math.max(timer.due_ms, Date.now()) + this.everyMs;
      return wasMoved ? "rearm" : "none";
    }

    const failure = task.outcomes.findLast(({ open, fire_id }) => open && fire_id);
    if (failure?.fire_id) return { task: task.id, fire_id: failure.fire_id };

    if (task.history) this.#withProof.add(timer);
    return "rearm";
  }

  /** Carries out the repairs, and returns the number of rows updated. */
  async #repair(repairs: Map<TimerRow, Repair>): Promise<number> {
    const unsent = [...repairs.keys()].filter((timer) => repairs.get(timer) === "create");
    await this.#createTasks(unsent, repairs);

    const replaced = await this.#replaceLostTasks(repairs);
    await this.tasks.redrive([...repairs.values()].filter((repair) => typeof repair === "object"));

    const updated = await this.table.runInternal((tx) => this.#record(tx, repairs));
    await this.tasks.delete(replaced.filter((timer) => !this.#withProof.has(timer)));
    return updated;
  }

  /** Returns the timers that have a new task. */
  async #replaceLostTasks(repairs: Map<TimerRow, Repair>): Promise<TimerRow[]> {
    const candidates = [...repairs.keys()].filter((timer) => repairs.get(timer) === "rearm");
    if (candidates.length === 0) return [];

    // Read the rows again before creating tasks. When many timers come due at once, most of those whose task has
    // succeeded have been handled and deleted since the page was read, and need no new task.
    const lost = await this.table.runReadOnly((tx) => unchanged(candidates, (ids) => this.table.read(tx, ids)));
    await this.#createTasks(lost, repairs);
    return lost.filter((timer) => repairs.get(timer) === "rearm");
  }

  /** Creates the tasks that the timers' repairs need, and marks the repairs that xcron has refused as failed. */
  async #createTasks(timers: TimerRow[], repairs: Map<TimerRow, Repair>): Promise<void> {
    const rows = timers.map((timer) => (repairs.get(timer) === "rearm" ? rearmed(timer) : timer));
    const creations = await this.tasks.create(await Promise.all(rows.map((row) => this.tasks.define(row, this.stamp))));
    this.#created += creations.filter(({ isNew }) => isNew).length;

    for (const [index, timer] of timers.entries()) {
      const problem = creations[index]?.problem;
      if (!problem) continue;

      repairs.set(timer, "failed");
      this.#failure = `xcron has refused the timer "${timer.id}": ${problem.detail}`;
    }
  }

  /** Updates the rows that no other transaction holds or has changed, and returns their number. */
  async #record(tx: Tx, repairs: Map<TimerRow, Repair>): Promise<number> {
    const locked = await unchanged([...repairs.keys()], (ids) => this.table.tryLock(tx, ids));
    const changed: TimerRow[] = [];

    for (const timer of locked) {
      const repair = repairs.get(timer);
      const check_ms = repair === "failed" ? Date.now() : nextCheckMs(timer, this.everyMs);

      // A row without a token is a marker, which replaces a timer's row while its handler runs. This one was left
      // behind by a handler that committed by itself and then failed.
      if (timer.token === "") await this.table.delete(tx, timer.id);
      else changed.push({ ...(repair === "rearm" ? rearmed(timer) : timer), check_ms });
    }

    await this.table.updateNumbers(tx, changed, ["arms", "check_ms"]);
    return locked.length;
  }
}

function rearmed(timer: TimerRow): TimerRow {
  return { ...timer, arms: timer.arms + 1 };
}

/** Reads the timers again, and returns those that still have the same task. */
async function unchanged(timers: TimerRow[], read: (ids: string[]) => Promise<TimerRow[]>): Promise<TimerRow[]> {
  const current = new Map((await read(timers.map(({ id }) => id))).map((row) => [row.id, taskId(row)]));
  return timers.filter((timer) => current.get(timer.id) === taskId(timer));
}
