// Repairs the tasks of overdue timers. Retrying is left to xcron, and a task that is still retrying is never replaced,
// because a replacement would hide how long the timer has been stuck.
import { describe, XcronError } from "./errors.js";
import type { Table } from "./table.js";
import { PAGE_ROWS, taskId, type TimerRow, type TimerTasks } from "./timer-tasks.js";
import type { Schemas } from "./types.js";

const WORK_MAX_MS = 15_000;
/**
 * The longest wait between two checks of a row, and the longest retry delay that is left alone. Together they are below
 * an hour, so a failing timer is attempted at least hourly.
 */
const BACKOFF_MAX_MS = 45 * 60_000;
const RETRY_WAIT_MAX_MS = 10 * 60_000;

/**
 * The repair for one timer. `rearm` creates a new task. An array holds the runs that xcron should retry now, and is
 * empty if nothing is needed. `failed` means that the repair failed, and the next reconciliation tries again.
 */
type Repair = "rearm" | "failed" | Schemas["FireRef"][];

export class Reconciler<Tx> {
  constructor(
    readonly table: Table<Tx, TimerRow>,
    readonly tasks: TimerTasks,
    readonly everyMs: number,
  ) {}

  /** Sets the row's next check. The wait equals the time that the timer has been overdue, so it doubles each time. */
  postponed(timer: TimerRow): TimerRow {
    const waitMs = Math.min(Math.max(Date.now() - timer.due_ms, this.everyMs), BACKOFF_MAX_MS);
    return { ...timer, check_ms: Math.max(timer.due_ms, Date.now()) + waitMs };
  }

  /**
   * Repairs overdue timers, and returns the number of tasks created. An error with one timer is thrown only after the
   * others are repaired.
   */
  async run(): Promise<number> {
    const beganMs = Date.now();
    const hasTime = (): boolean => Date.now() < beganMs + WORK_MAX_MS;
    let count = 0;
    let failure: string | undefined;
    for (let hasMore = true; hasMore && hasTime(); ) {
      const page = await this.table.runReadOnly((tx) => this.table.due(tx, beganMs, PAGE_ROWS));
      if (page.length === 0) break;
      const repairs = new Map<TimerRow, Repair>();
      for (const timer of page) {
        if (!hasTime()) break;
        try {
          repairs.set(timer, await this.#diagnose(timer));
        } catch (error) {
          repairs.set(timer, "failed");
          failure = `the task of the timer "${timer.id}" could not be read: ${describe(error)}`;
        }
      }
      // Read the rows again before creating tasks. When many timers come due at once, most of those whose task has
      // succeeded have been handled and deleted since the page was read, and need no new task.
      const candidates = page.filter((timer) => repairs.get(timer) === "rearm");
      const lost = await this.table.runReadOnly((tx) => unchanged(candidates, (ids) => this.table.read(tx, ids)));
      const problems = await this.tasks.create(lost.map(rearmed));
      for (const [index, timer] of lost.entries()) {
        if (!problems[index]) continue;
        repairs.set(timer, "failed");
        failure = `xcron has refused the timer "${timer.id}": ${problems[index].detail}`;
      }
      await this.tasks.redrive([...repairs.values()].filter((repair) => Array.isArray(repair)).flat());
      const updated = await this.table.runInternal((tx) => this.#record(tx, repairs));
      const replaced = lost.filter((_, index) => !problems[index]);
      await this.tasks.delete(replaced);
      count += replaced.length;
      hasMore = page.length === PAGE_ROWS && updated > 0;
    }
    if (failure) throw new XcronError(failure);
    return count;
  }

  async #diagnose(timer: TimerRow): Promise<Repair> {
    if (timer.token === "") return [];
    const task = await this.tasks.get(timer);
    if (task?.paused) return [];
    if (!task || !this.tasks.isOurTarget(task.callback)) return "rearm";
    const refs = (runs: { fire_id: string | null }[]): Repair =>
      runs.flatMap(({ fire_id }) => (fire_id ? [{ task: task.id, fire_id }] : []));
    if (task.retrying.length > 0) {
      const isSoon = task.retrying.some(({ retry_at }) => Date.parse(retry_at) <= Date.now() + RETRY_WAIT_MAX_MS);
      return isSoon ? [] : refs(await this.tasks.runsInProgress(timer));
    }
    if (task.status === "pending") {
      const wasMoved = Date.parse(task.next_due_at ?? "") > Math.max(timer.due_ms, Date.now()) + this.everyMs;
      return wasMoved ? "rearm" : [];
    }
    const failures = task.outcomes.filter(({ open, fire_id }) => open && fire_id);
    return failures.length > 0 ? refs(failures.slice(-1)) : "rearm";
  }

  /** Updates the rows that no other transaction holds or has changed, and returns their number. */
  async #record(tx: Tx, repairs: Map<TimerRow, Repair>): Promise<number> {
    const locked = await unchanged([...repairs.keys()], (ids) => this.table.tryLock(tx, ids));
    for (const timer of locked) {
      const repair = repairs.get(timer);
      // A row without a token is a marker, which replaces a timer's row while its handler runs. This one was left
      // behind by a handler that committed by itself and then failed.
      if (timer.token === "") await this.table.delete(tx, timer.id);
      else if (repair === "failed") await this.table.update(tx, { ...timer, check_ms: Date.now() });
      else await this.table.update(tx, this.postponed(repair === "rearm" ? rearmed(timer) : timer));
    }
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
