// The database rows of timers, and the xcron tasks that call the application when each timer is due.
import type { Xcron } from "./client.js";
import { describe, RejectedError, XcronError } from "./errors.js";
import type { CallOptions } from "./sender.js";
import type { NewTask, Problem, Schedule, Schemas, Task } from "./types.js";
import { clip, encode } from "./util.js";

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
  /** When the reconciler next checks this row, in Unix milliseconds. 0 if xcron does not have the task yet. */
  check_ms: number;
}

export type TaskOptions = Pick<NewTask, "retry" | "flow" | "labels">;

export interface TimerDefinition extends TaskOptions {
  handler: string;
  body?: unknown;
  after_ms?: number;
}

/** The number of rows handled at a time. Even with the largest definitions, their tasks fit into one batch request. */
export const PAGE_ROWS = 250;
/** The default number of concurrent handlers. Leaves the application two connections in a pool of five. */
const DEFAULT_CONCURRENCY = 3;
const IN_BACKGROUND: CallOptions = { timeoutMs: 5_000, retries: 1 };

export function taskId({ token, arms }: TimerRow): string {
  return `timer-${token}-${arms}`;
}

function undefinedIfMissing(error: unknown): undefined {
  if (!(error instanceof RejectedError && error.status === 404)) throw error;
}

export class TimerTasks {
  /** The concurrency limit of the timers' flow (their queue in xcron), as `register` last read or set it. */
  concurrency: number;
  #hasWarnedOfLimit = false;

  constructor(
    readonly client: Xcron,
    readonly target: () => { url: string; sign_with: string },
    readonly onError: (error: unknown) => void,
    readonly configuredConcurrency: number | undefined,
  ) {
    this.concurrency = configuredConcurrency ?? DEFAULT_CONCURRENCY;
  }

  /** Creates the timers' tasks. Returns each timer's problem, or `undefined` if xcron now has its task. */
  async create(timers: TimerRow[], options = IN_BACKGROUND): Promise<(Problem | undefined)[]> {
    const flow = `timers-${await this.#urlHash()}`;
    const tasks = timers.map((timer) => this.#task(timer, flow));
    const problems = await this.#batch(tasks, options);
    // xcron rejects due times that have passed by its own clock. Create those tasks again, to run at once.
    const late = tasks.filter((_, index) => problems[index]?.code === "past");
    const now = late.map((task) => ({ ...task, schedule: { after: "0s" } }));
    const again = await this.#batch(now, options);
    return problems
      .map((problem) => (problem?.code === "past" ? again.shift() : problem))
      .map((problem) => (problem?.code === "id_taken" ? undefined : problem));
  }

  async delete(timers: TimerRow[]): Promise<void> {
    await this.#batch(timers.map((timer) => ({ delete: taskId(timer) })));
  }

  get(timer: TimerRow): Promise<Task | undefined> {
    return this.client.tasks.get(taskId(timer), {}, IN_BACKGROUND).catch(undefinedIfMissing);
  }

  async runsInProgress(timer: TimerRow): Promise<Schemas["FireInProgress"][]> {
    const pages = this.client.tasks.history(taskId(timer), { page_size: 1 }, IN_BACKGROUND).pages();
    return (await pages.next().catch(undefinedIfMissing))?.value?.in_progress ?? [];
  }

  /** Sends failed or retrying runs now. A refusal is only logged, because the run may just have ended. */
  async redrive(fires: Schemas["FireRef"][]): Promise<void> {
    if (fires.length === 0) return;
    const [refused] = (await this.client.runs.redrive({ fires }, IN_BACKGROUND)).refused;
    if (refused) this.onError(new XcronError(`the task ${refused.task} was not redriven: ${refused.detail}`));
  }

  /** Whether a task's callback reaches this application. A node shows the secrets in a URL as `***`. */
  isOurTarget({ url, sign_with }: Task["callback"]): boolean {
    const target = this.target();
    const [theirs, ours] = [new URL(url), new URL(target.url)];
    const masked = [...theirs.searchParams].filter(([, value]) => value === "***").map(([name]) => name);
    const visible = ({ origin, pathname, searchParams }: URL): string =>
      JSON.stringify([origin, pathname, [...searchParams].filter(([name]) => !masked.includes(name))]);
    return sign_with === target.sign_with && visible(theirs) === visible(ours);
  }

  /** Sets the timers' concurrency limit in xcron, and creates or replaces the recurring task that calls `reconcile`. */
  async register(everyMs: number): Promise<void> {
    // If the node has a test clock, do not create the task that calls `reconcile`. That task would add thousands of
    // callbacks to each simulated day.
    if ((await this.client.request<Schemas["ClockReading"]>("GET", "/v1/clock", IN_BACKGROUND)).frozen) return;
    const [hash, every] = [await this.#urlHash(), `${everyMs}ms`];
    await this.#limit(`timers-${hash}`, this.configuredConcurrency);
    // Using the last_success placeholder makes a successful run close the task's earlier failures.
    const callback = { ...this.target(), template: true, body: { reconcile: "{{last_success}}" }, timeout: "1m" };
    // While the application is down, one run keeps retrying. That raises one alert instead of one for each run.
    const retry = { max_attempts: 1_000, initial_delay: every, factor: 1, max_delay: "7d" };
    await this.client.tasks.put(
      `timers-reconcile-${hash}`,
      { schedule: { every }, callback, overlap: "skip", retry },
      { ...IN_BACKGROUND, revive: true },
    );
  }

  /**
   * Sets the concurrency limit of the timers' flow (their queue in xcron). An existing limit is replaced only if
   * `configured` is given. A flow that `xcron apply` manages is never changed.
   */
  async #limit(name: string, configured: number | undefined): Promise<void> {
    try {
      const flow = await this.client.flows.get(name, IN_BACKGROUND).catch(undefinedIfMissing);
      if (flow?.owner) {
        // A lower local limit would refuse timers that xcron sends, and use up their attempts.
        this.concurrency = flow.concurrency ?? Infinity;
        return;
      }
      const concurrency = configured ?? flow?.concurrency ?? DEFAULT_CONCURRENCY;
      this.concurrency = concurrency;
      if (flow?.concurrency === concurrency) return;
      await this.client.flows.put(name, { concurrency, rate: flow?.rate ?? null }, IN_BACKGROUND);
    } catch (cause) {
      if (!(cause instanceof RejectedError) || cause.status >= 500) throw cause;
      if (this.#hasWarnedOfLimit) return;
      this.#hasWarnedOfLimit = true;
      const remedy = `xcron flow set ${name} --concurrency ${configured ?? DEFAULT_CONCURRENCY}`;
      this.onError(new XcronError(`the timers' concurrency limit was not set (${describe(cause)}). Run: ${remedy}`));
    }
  }

  /** Hashes the callback URL, to identify the application in the names of its flow and its reconciler task. */
  async #urlHash(): Promise<string> {
    const digest = new DataView(await crypto.subtle.digest("SHA-256", encode(this.target().url)));
    return digest.getBigUint64(0).toString(16).padStart(16, "0");
  }

  async #batch(items: Schemas["BatchItem"][], options = IN_BACKGROUND): Promise<(Problem | undefined)[]> {
    const results = items.length > 0 ? await this.client.tasks.batch(items, options) : [];
    return results.map(({ problem }) => problem ?? undefined);
  }

  #task(timer: TimerRow, defaultFlow: string): NewTask {
    const { after_ms, retry, flow, labels } = JSON.parse(timer.definition) as TimerDefinition;
    const schedule: Schedule =
      after_ms === undefined
        ? { at: new Date(timer.due_ms).toISOString() }
        : { after: `${timer.arms === 0 ? after_ms : Math.max(timer.due_ms - Date.now(), 0)}ms` };
    const callback = { ...this.target(), body: { key: timer.id, token: timer.token } };
    // A task that is created again for an overdue timer runs at once, so its schedule no longer shows the timer's
    // original due time. Put that time in the task's name.
    const isLate = timer.arms > 0 && timer.due_ms < Date.now();
    const due = new Date(timer.due_ms).toISOString().replace(/\.\d+/, "");
    const name = isLate ? `${clip(timer.id, 100)} (due ${due})` : clip(timer.id, 128);
    return { id: taskId(timer), name, schedule, callback, retry, flow: flow ?? defaultFlow, labels } as NewTask;
  }
}
