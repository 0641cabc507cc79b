// Prepares xcron for an application's timers: reads and limits their flow, and puts the task that calls `reconcile`.
// A request does this itself whenever the background loop has not, because serverless platforms freeze that loop.
import type { Xcron } from "./client.js";
import { digest } from "./crypto.js";
import { describe, isFinal, RejectedError, undefinedIfMissing, UnexpectedResponseError, XcronError } from "./errors.js";
import type { CallOptions } from "./sender.js";
import type { ClusterSettings, TimerState } from "./timer-state.js";
import { IN_BACKGROUND, type Target } from "./timer-tasks.js";
import type { Schemas } from "./types.js";

/** The default limit of a process. */
export const DEFAULT_CONCURRENCY = 3;
const RETRY_MS = 5_000;
/** How much longer than two intervals a request leaves the setup to the background loop, which wakes once a second. */
const LOOP_LEAD_MS = 2_000;
/** How long requests leave the setup to a background attempt that is waiting for xcron. */
const BACKGROUND_ATTEMPT_MS = 15_000;

type Flow = Schemas["Flow"];

interface SetupOptions {
  target: () => Target;
  everyMs: number;
  timeoutMs: number;
  concurrency: number | undefined;
  onError: (error: unknown) => void;
}

export class TimerSetup {
  constructor(
    readonly client: Xcron,
    readonly options: SetupOptions,
  ) {}

  /**
   * Sets up if that is overdue, with the short timeout of a request.
   * Throws only if xcron rejects the API token, with which no task could be created either.
   */
  async forRequest(state: TimerState): Promise<void> {
    if (Date.now() < state.setupDueMs) return;

    state.setupDueMs = Date.now() + RETRY_MS;
    await this.#setUp(state, { timeoutMs: this.options.timeoutMs, retries: 0 });
  }

  /** Sets up shortly before a request would have to, and whenever xcron counts as down. Errors are only logged. */
  async inBackground(state: TimerState): Promise<void> {
    if (state.settings && !state.isDown && Date.now() < state.setupDueMs - LOOP_LEAD_MS) return;

    state.setupDueMs = Date.now() + BACKGROUND_ATTEMPT_MS;
    await this.#setUp(state, IN_BACKGROUND).catch((error: unknown) => this.warn(state, error));
  }

  /** Makes `schedule` write only rows, until a setup reaches xcron again. */
  markDown(state: TimerState, cause: unknown): void {
    const wasDown = state.isDown;
    state.isDown = true;
    state.setupDueMs = Date.now() + RETRY_MS;

    if (!wasDown) this.options.onError(new XcronError("timers wait in the database until xcron takes them", { cause }));
  }

  /** Logs the first failure after a successful setup. */
  warn(state: TimerState, cause: unknown): void {
    if (state.warnings.has("setup")) return;

    state.warnings.add("setup");
    this.options.onError(cause);
  }

  async #setUp(state: TimerState, call: CallOptions): Promise<void> {
    let found: { settings: ClusterSettings; flow: Flow | undefined };
    try {
      found = await this.#read(state, call);
    } catch (error) {
      state.acceptedOptions.clear();
      this.#handleReadError(state, error);
      return;
    }

    try {
      // On the test clock, the task that calls `reconcile` would add thousands of callbacks to each simulated day.
      if (!found.settings.isTestClock) await this.#write(state, found.flow, call);
    } catch (error) {
      state.acceptedOptions.clear();
      state.hasReconciler = false;
      state.setupDueMs = Date.now() + RETRY_MS;
      if (isRefusal(error)) state.isDown = false;
      this.warn(state, error);
      return;
    }

    state.hasReconciler = !found.settings.isTestClock;
    state.isDown = false;
    state.setupDueMs = Date.now() + 2 * this.options.everyMs + LOOP_LEAD_MS;
    state.warnings.delete("setup");
  }

  #handleReadError(state: TimerState, error: unknown): void {
    if (error instanceof XcronError && !isTokenRejected(error)) {
      this.markDown(state, error);
      return;
    }

    // Waiting for a recovery would leave every timer unsent, so `schedule` contacts xcron and shows the error.
    state.isDown = false;
    throw error;
  }

  async #read(state: TimerState, call: CallOptions): Promise<{ settings: ClusterSettings; flow: Flow | undefined }> {
    const isTestClock = await this.#isTestClock(call);
    const flow = await this.#readFlow(state, call);

    const configured = flow?.owner ? undefined : this.options.concurrency;
    const concurrency = configured ?? flow?.concurrency ?? undefined;
    state.settings = { isTestClock, concurrency };
    return { settings: state.settings, flow };
  }

  async #isTestClock(call: CallOptions): Promise<boolean> {
    try {
      return (await this.client.request<Schemas["ClockReading"]>("GET", "/v1/clock", call)).frozen;
    } catch (error) {
      // Every valid token may read the clock, but a proxy may admit only the routes of tasks.
      if (isTokenRejected(error) || !isRefusal(error)) throw error;
      return false;
    }
  }

  /** Returns `undefined` if this client may not read the flow. */
  async #readFlow(state: TimerState, call: CallOptions): Promise<Flow | undefined> {
    const name = `timers-${await digest(this.options.target().url)}`;

    try {
      const flow = await this.client.flows.get(name, call).catch(undefinedIfMissing);
      return flow ?? { name, concurrency: null, rate: null, paused: null };
    } catch (error) {
      if (!isRefusal(error)) throw error;
      this.#warnOfLimit(state, name, null, error);
      return undefined;
    }
  }

  async #write(state: TimerState, flow: Flow | undefined, call: CallOptions): Promise<void> {
    const { target, everyMs } = this.options;
    const id = `timers-reconcile-${await digest(target().url)}`;
    const every = `${everyMs}ms`;

    // Using the last_success placeholder makes a successful run close the task's earlier failures.
    const callback = { ...target(), template: true, body: { reconcile: "{{last_success}}" }, timeout: "1m" };
    // While the application is down, one run keeps retrying. That raises one alert instead of one for each run.
    const retry = { max_attempts: 1_000, initial_delay: every, factor: 1, max_delay: "7d" };
    const task = { schedule: { every }, callback, overlap: "skip", retry } as const;

    if (flow) await this.#setLimit(state, flow, call);
    // A new interval must not cancel the run whose callback is doing this setup.
    await this.client.tasks.put(id, task, { ...call, revive: true, openRuns: "keep" });
  }

  /** Sets the option `concurrency` on the flow, unless `xcron apply` manages the flow. */
  async #setLimit(state: TimerState, flow: Flow, call: CallOptions): Promise<void> {
    const { concurrency } = this.options;
    if (concurrency === undefined || flow.owner || flow.concurrency === concurrency) return;

    try {
      await this.client.flows.put(flow.name, { concurrency, rate: flow.rate }, call);
    } catch (error) {
      if (!isRefusal(error)) throw error;
      this.#warnOfLimit(state, flow.name, flow.rate, error);
    }
  }

  #warnOfLimit(state: TimerState, flow: string, rate: Flow["rate"], cause: unknown): void {
    if (state.warnings.has("limit")) return;
    state.warnings.add("limit");

    const { concurrency, onError } = this.options;
    if (concurrency === undefined) {
      onError(new XcronError(`the timers' concurrency limit was not read from the flow ${flow} (${describe(cause)})`));
      return;
    }

    const remedy = `xcron flow set ${flow} --concurrency ${concurrency}${rate ? ` --rate ${rate}` : ""}`;
    onError(new XcronError(`the timers' concurrency limit was not set (${describe(cause)}). Run: ${remedy}`));
  }
}

function isTokenRejected(error: unknown): boolean {
  return error instanceof RejectedError && [401, 403].includes(error.status);
}

/** Whether xcron or a proxy has refused a request for good, rather than failed for now. */
function isRefusal(error: unknown): boolean {
  return isFinal(error) || (error instanceof UnexpectedResponseError && [401, 403, 404, 405].includes(error.status));
}
