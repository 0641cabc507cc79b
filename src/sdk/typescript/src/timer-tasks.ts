// The database rows of timers, and the xcron tasks that call the application when each timer is due.
import type { Xcron } from "./client.js";
import { digest } from "./crypto.js";
import { undefinedIfMissing, XcronError } from "./errors.js";
import type { CallOptions } from "./sender.js";
import type { NewTask, Problem, Schedule, Schemas, Task } from "./types.js";
import { clip } from "./util.js";

export interface TimerRow {
  id: string;
  /**
   * A random id that changes each time the timer is scheduled, so that outdated callbacks are ignored. Empty in rows
   * that are not timers: a placeholder that only locks a key, and the marker that replaces a timer's row while its
   * handler runs.
   */
  token: string;
  definition: string;
  due_ms: number;
  arms: number;
  /** When the reconciler next checks this row, in Unix milliseconds. 0 if xcron may not have the task yet. */
  check_ms: number;
}

export type TaskOptions = Pick<NewTask, "retry" | "flow" | "labels" | "overdue_after">;

export interface TimerDefinition extends TaskOptions, Pick<NewTask, "history"> {
  handler: string;
  body?: unknown;
  after_ms?: number;
}

export interface Target {
  url: string;
  sign_with?: string;
}

/** The result of creating a timer's task. */
export interface Creation {
  /** xcron's error, or `undefined` if xcron has the task now. */
  problem: Problem | undefined;
  isNew: boolean;
}

/** The number of rows handled at a time. Even with the largest definitions, their tasks fit into one batch request. */
export const PAGE_ROWS = 250;
/** The most labels that xcron accepts on a task. */
export const LABELS_MAX = 8;
/** The most task ids that `reconcile` keeps in memory. */
const LISTED_MAX = 200_000;
/** Allowance for clock skew between a row's due time and its task's. */
const SKEW_MS = 1_000;
export const IN_BACKGROUND: CallOptions = { timeoutMs: 5_000, retries: 1 };

export function taskId({ token, arms }: TimerRow): string {
  return `timer-${token}-${arms}`;
}

/** Returns a row that is not a timer, after validating its key. */
export function blank(key: unknown): TimerRow {
  // Reject trailing spaces: MySQL ignores them in comparisons, so two different keys would collide.
  if (typeof key !== "string" || !/^[^\p{Cc}\p{Cs}]{1,255}(?<! )$/u.test(key)) {
    throw new TypeError("a timer's key has 1 to 255 characters, without control characters or a trailing space");
  }
  return { id: key, token: "", definition: "", due_ms: 0, arms: 0, check_ms: 0 };
}

export class TimerTasks {
  constructor(
    readonly client: Xcron,
    readonly target: () => Target,
    readonly onError: (error: unknown) => void,
  ) {}

  /** Returns the task that wakes a timer. `stamp` is that of the row's database, and empty if it has none. */
  async define(timer: TimerRow, stamp: string, target = this.target()): Promise<NewTask> {
    const definition = JSON.parse(timer.definition) as TimerDefinition;
    const { handler, after_ms, retry, flow, labels, overdue_after, history } = definition;

    const sharedFlow = `timers-${await digest(target.url)}`;
    const suffix = /^[\w.-]{1,40}$/.test(handler) ? handler : await digest(handler);

    const body: Record<string, unknown> = { key: timer.id, token: timer.token };
    if (stamp !== "") body.database = stamp;
    body.handler = handler;
    if (flow) body.own_flow = true;

    return {
      id: taskId(timer),
      name: taskName(timer),
      schedule: scheduleOf(timer, after_ms),
      callback: { ...target, body },
      retry: retry ?? "persistent",
      flow: flow ?? `${sharedFlow}:${suffix}`,
      labels: await withKeyLabel(labels ?? {}, timer.id),
      overdue_after,
      history,
    } as NewTask;
  }

  /** Creates the tasks, unless they exist. */
  async create(tasks: NewTask[], options = IN_BACKGROUND): Promise<Creation[]> {
    const results = await this.#batch(tasks, options);

    // xcron rejects due times that have passed by its own clock. Create those tasks again, to run at once.
    const late = tasks.filter((_, index) => results[index]?.problem?.code === "past");
    const now = late.map((task) => ({ ...task, schedule: { after: "0s" } }));
    const again = await this.#batch(now, options);
    return results.map((result) => (result.problem?.code === "past" ? (again.shift() ?? result) : result));
  }

  async delete(timers: TimerRow[]): Promise<void> {
    await this.#batch(timers.map((timer) => ({ delete: taskId(timer) })));
  }

  get(timer: TimerRow): Promise<Task | undefined> {
    return this.client.tasks.get(taskId(timer), {}, IN_BACKGROUND).catch(undefinedIfMissing);
  }

  /**
   * Returns the ids of this application's pending tasks that have come due since `sinceMs`. The result may be
   * incomplete, so it proves nothing about a task that it lacks.
   */
  async listWaiting(sinceMs: number, withinMs: number): Promise<Set<string>> {
    const ids = new Set<string>();
    const endMs = Date.now() + withinMs;
    const due_after = new Date(Math.max(sinceMs - SKEW_MS, 0)).toISOString();
    const filter = { id_prefix: "timer-", due_after, due_before: new Date().toISOString(), page_size: PAGE_ROWS };

    try {
      for await (const { tasks } of this.client.tasks.list(filter, IN_BACKGROUND).pages()) {
        for (const { id, status, callback } of tasks) {
          if (status === "pending" && this.isOurTarget(callback)) ids.add(id);
        }
        if (ids.size >= LISTED_MAX || Date.now() > endMs) break;
      }
    } catch (cause) {
      this.onError(new XcronError("the waiting timers could not be listed, so each is checked by itself", { cause }));
    }
    return ids;
  }

  /** Sends failed runs again. A refusal is only logged, because someone else may just have done so. */
  async redrive(fires: Schemas["FireRef"][]): Promise<void> {
    if (fires.length === 0) return;
    const [refused] = (await this.client.runs.redrive({ fires }, IN_BACKGROUND)).refused;
    if (refused) this.onError(new XcronError(`the task ${refused.task} was not retried: ${refused.detail}`));
  }

  /** Whether a task's callback reaches this application. A node shows the secrets in a URL as `***`. */
  isOurTarget({ url, sign_with }: Task["callback"]): boolean {
    const target = this.target();
    if (url === target.url) return sign_with === target.sign_with;

    const [theirs, ours] = [new URL(url), new URL(target.url)];
    const masked = [...theirs.searchParams].filter(([, value]) => value === "***").map(([name]) => name);
    const visible = ({ origin, pathname, searchParams }: URL): string =>
      JSON.stringify([origin, pathname, [...searchParams].filter(([name]) => !masked.includes(name))]);
    return sign_with === target.sign_with && visible(theirs) === visible(ours);
  }

  async #batch(items: Schemas["BatchItem"][], options = IN_BACKGROUND): Promise<Creation[]> {
    const results = items.length > 0 ? await this.client.tasks.batch(items, options) : [];
    return results.map(({ problem, status }) => ({
      problem: problem && problem.code !== "id_taken" ? problem : undefined,
      isNew: status === 201,
    }));
  }
}

/** Adds the label with which xcron finds a timer by its key, unless the application's own labels leave no room. */
async function withKeyLabel(labels: Record<string, string>, key: string): Promise<Record<string, string>> {
  if (Object.keys(labels).length >= LABELS_MAX) return labels;

  return { "xcron-key": await digest(key), ...labels };
}

function scheduleOf(timer: TimerRow, afterMs: number | undefined): Schedule {
  if (afterMs === undefined) return { at: new Date(timer.due_ms).toISOString() };

  // Only a `schedule` that waits for xcron sends the whole delay. Any other request may come much later.
  const isFromSchedule = timer.arms === 0 && timer.check_ms !== 0;
  return { after: `${isFromSchedule ? afterMs : Math.max(timer.due_ms - Date.now(), 0)}ms` };
}

/** A replacement for an overdue timer runs at once, so only its name can show the timer's original due time. */
function taskName(timer: TimerRow): string {
  const isLate = timer.arms > 0 && timer.due_ms < Date.now();
  if (!isLate) return clip(timer.id, 128);

  const due = new Date(timer.due_ms).toISOString().replace(/\.\d+/, "");
  return `${clip(timer.id, 100)} (due ${due})`;
}
