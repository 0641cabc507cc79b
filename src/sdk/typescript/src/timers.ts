// Timers that commit with the application's own writes. tests/conformance/protocol.md has the protocol.
import type { Xcron } from "./client.js";
import { DeadlineError, isFinal, RejectedError, throwIfErrorResponse, withRemedy, XcronError } from "./errors.js";
import { OutsideConnection } from "./outside.js";
import { NOTHING_TO_DO } from "./receiver.js";
import { nextCheckMs, Reconciliation } from "./reconciler.js";
import type { Run } from "./run.js";
import type { Database } from "./sql.js";
import { CAN_READ_STAMPS, Stamps } from "./stamps.js";
import { Table } from "./table.js";
import { DeferredTasks, ObsoleteTasks } from "./timer-queues.js";
import { DEFAULT_CONCURRENCY, TimerSetup } from "./timer-setup.js";
import { type TimerState, TimerStates } from "./timer-state.js";
import { blank, LABELS_MAX, type Target, type TaskOptions, type TimerDefinition, type TimerRow, TimerTasks } from "./timer-tasks.js";
import { type TimerCall, TimerTransaction } from "./timer-transaction.js";
import { atLeast, encode, idle, isEdgeRuntime, isRecord, randomId } from "./util.js";

export interface TimersOptions {
  /** The URL at which the application serves `receive`, as xcron reaches it. Give all instances the same one. */
  url: string | (() => string);
  /** The name of the secret with which xcron signs the callbacks. Default: the secret of the URL. */
  signWith?: string | undefined;
  /** How long `schedule` waits for each xcron node, if it must wait at all, in milliseconds. Default: 500. */
  timeoutMs?: number | undefined;
  /**
   * The maximum number of handlers that run at once, in all processes together. Default: the limit of the timers' flow
   * (their queue in xcron), if it has one. Otherwise xcron sends as many timers as the processes accept.
   */
  concurrency?: number | undefined;
  /**
   * How many handlers run at once in this process. One more slot is reserved for a handler that has no call running.
   * Each call holds a database connection, so stay two below the pool's size. Default: `concurrency`, or else 3.
   */
  processConcurrency?: number | undefined;
  /** How often xcron calls `reconcile`, which repairs the tasks of new and overdue timers. Default: 30 seconds. */
  reconcileEveryMs?: number | undefined;
  /** The table's name. Applications that share a database need one each. Default: `xcron_timers`. */
  table?: string | undefined;
  /** Receives errors that are not thrown to a caller, such as those of background work. Default: `console.warn`. */
  onError?: ((error: unknown) => void) | undefined;
}

interface TimerOptions extends TaskOptions {
  body?: unknown;
  /** How long xcron keeps the timer's outcome, such as `"90d"`. At most 365 days. */
  history?: string | undefined;
}

export type ScheduleOptions = TimerOptions & (
    | { afterMs: number; at?: never }
    | { at: Date; afterMs?: never }
  );

/**
 * The function that runs when a timer is due. It must write through `tx`, and neither commit nor roll back.
 *
 * If it catches an error that has rolled the transaction back, the SDK's adapters keep its later writes from committing.
 * In SQLite, that covers the errors of statements prepared through `tx`.
 */
export type TimerHandler<Tx, Body = unknown> = (tx: Tx, timer: { key: string; body: Body }) => unknown;

const DEFINITION_BYTES_MAX = 16_000;
const COLUMN_TYPES = { token: "VARCHAR(32)", definition: "TEXT", due_ms: "BIGINT", arms: "INTEGER" };

/**
 * Schedules and cancels timers in your transactions. Serve `receiver.handler(timers.receive)` at `url`.
 * In Node.js, construct it once, or `close()` each one.
 *
 * Timers need no background work. If the process was frozen, a `schedule` or a callback renews the setup in xcron, which
 * takes about four requests once a minute.
 *
 * In Cloudflare Workers, construct it either once or for each request: those with the same URL and options share their
 * setup and their slots. The task of a cancelled timer is not deleted there, so its callback arrives and does nothing.
 */
export class Timers<Tx> {
  /**
   * The handler for the timers' callbacks. A timer's database row already prevents duplicates, so the receiver does not
   * check these callbacks against its `RunStore`.
   */
  readonly receive = Object.assign((run: Run) => this.#receive(run.body), { xcronDeduplicates: true });
  readonly #table: Table<Tx, TimerRow>;
  readonly #tasks: TimerTasks;
  readonly #states: TimerStates;
  readonly #setup: TimerSetup;
  readonly #stamps: Stamps<Tx>;
  readonly #deferred: DeferredTasks;
  readonly #obsolete: ObsoleteTasks<Tx>;
  readonly #timeoutMs: number;
  readonly #everyMs: number;
  readonly #processConcurrency: number | undefined;
  readonly #onError: (error: unknown) => void;
  readonly #handlers = new Map<string, TimerHandler<Tx>>();
  /** False after `close`, and in edge runtimes, where no work may outlive its request. */
  #worksInBackground = !isEdgeRuntime();

  constructor(client: Xcron, database: Database<Tx>, { url, signWith, ...options }: TimersOptions) {
    if (!url) throw new TypeError("timers need `url`");

    const concurrency = checkLimit("concurrency", options.concurrency);
    const timeoutMs = atLeast(1, "timeoutMs", options.timeoutMs ?? 500);
    const everyMs = Math.ceil(atLeast(1_000, "reconcileEveryMs", options.reconcileEveryMs ?? 30_000));
    const onError = options.onError ?? ((error: unknown): void => console.warn("xcron: timers:", error));
    const table = options.table ?? "xcron_timers";
    const named = signWith ? { sign_with: signWith } : {};
    const target = (): Target => ({ url: typeof url === "string" ? url : url(), ...named });

    this.#processConcurrency = checkLimit("processConcurrency", options.processConcurrency);
    this.#timeoutMs = timeoutMs;
    this.#everyMs = everyMs;
    this.#onError = onError;

    this.#table = new Table(database, table, COLUMN_TYPES);
    this.#tasks = new TimerTasks(client, target, onError);
    this.#states = new TimerStates(() => target().url, JSON.stringify([table, signWith, concurrency, everyMs]));
    this.#setup = new TimerSetup(client, { target, everyMs, timeoutMs, concurrency, onError });
    this.#stamps = new Stamps(new OutsideConnection(this.#table), this.#states, onError);
    this.#deferred = new DeferredTasks(this.#tasks, onError);
    this.#obsolete = new ObsoleteTasks(this.#table, this.#tasks);

    if (this.#worksInBackground) void this.#maintain();
  }

  /** Creates the timers' table and `xcron_runs`, unless they exist. It is safe at every start. */
  async createTable(): Promise<void> {
    await this.#table.create();
    await this.#stamps.createTable();
  }

  handler<Body = unknown>(name: string, handler: TimerHandler<Tx, Body>): this {
    if (this.#handlers.has(name)) throw new TypeError(`there is already a handler "${name}"`);
    this.#handlers.set(name, handler as TimerHandler<Tx>);
    return this;
  }

  /**
   * Sets or replaces the timer for `key`. Takes effect only if `tx` commits, and works even while xcron is down.
   * It usually resolves before xcron has the timer's task.
   * A missing table or transaction, or the wrong database, throws `DatabaseSetupError`.
   */
  async schedule(tx: Tx, key: string, handler: string, options: ScheduleOptions): Promise<void> {
    const timer = newTimer(key, handler, options);
    // Validate the handler's name, unless this process has no handlers and only schedules timers for others.
    if (this.#handlers.size > 0 && !this.#handlers.has(handler)) {
      throw new TypeError(`there is no handler "${handler}"; there are: ${[...this.#handlers.keys()].join(", ")}`);
    }
    await this.#table.requireTransaction(tx);

    const state = this.#states.current();
    await this.#setup.forRequest(state);

    const { retry, flow, labels, overdue_after, history } = options;
    const taskOptions = JSON.stringify([handler, retry, flow, labels, overdue_after, history]);
    const sending = this.#whenToSend(state, timer, taskOptions);
    if (sending === "now") timer.check_ms = nextCheckMs(timer, this.#everyMs);

    // Lock the row before creating the task, so that an early callback waits for this transaction to end.
    const { stored, value: canReadStamps = "true" } = await this.#table.lockAndEvaluate(tx, timer, CAN_READ_STAMPS);
    const isNew = stored.token === timer.token;

    try {
      const needsStamp = sending !== "by reconcile" && canReadStamps === "true";
      const stamp = needsStamp ? await this.#stamps.forSchedule(tx, key, state) : "";

      if (sending === "deferred") this.#deferred.add({ timer, stamp, target: this.#tasks.target(), state });
      else if (sending === "now" && (await this.#create(state, timer, stamp))) state.acceptedOptions.set(taskOptions, true);
      else timer.check_ms = 0;
    } catch (error) {
      // Remove the new row, because the caller may catch this error and still commit.
      if (isNew && !(error instanceof DeadlineError)) await this.#table.delete(tx, key);
      throw error;
    }

    if (!isNew || stored.check_ms !== timer.check_ms) await this.#table.update(tx, timer);
    if (!isNew && this.#worksInBackground) this.#obsolete.add(stored);
  }

  /**
   * Removes the timer of `key`, if `tx` commits. Returns false if there is none, as after its handler has run. Call
   * `cancel` before you lock any rows that the timer's handler writes, or else your transaction and the handler's can
   * deadlock.
   */
  async cancel(tx: Tx, key: string): Promise<boolean> {
    await this.#table.requireTransaction(tx);
    const stored = await this.#table.lock(tx, blank(key));
    await this.#table.delete(tx, key);

    if (this.#worksInBackground) this.#obsolete.add(stored);
    return stored.token !== "";
  }

  /**
   * Repairs the xcron tasks of the stored timers: creates those that are missing, and retries those that have failed.
   * Returns the number of tasks created. xcron calls this regularly by itself.
   */
  async reconcile(): Promise<number> {
    const state = this.#states.current();
    await this.#setup.inBackground(state);

    const stamp = (await this.#stamps.refresh(state)) ?? "";
    return new Reconciliation(this.#table, this.#tasks, this.#everyMs, stamp).run();
  }

  /** Stops the background work. Calling this is optional: no timer is lost if the process just exits. */
  close(): void {
    this.#worksInBackground = false;
  }

  async #receive(body: unknown): Promise<unknown> {
    if (!isRecord(body)) throw new TypeError("this is not the callback of a timer");
    if ("reconcile" in body) return this.reconcile();

    const call = parseCall(body);
    const state = this.#states.forCallback();
    await this.#setup.forRequest(state).catch((error: unknown) => this.#setup.warn(state, error));

    const { settings } = state;
    // The task of a pending timer may have only `key` and `token` in its body.
    const handler = typeof body.handler === "string" ? body.handler : "";
    const limit = this.#processConcurrency ?? (settings ?? this.#setup.options).concurrency ?? DEFAULT_CONCURRENCY;

    const handle = (tx: Tx, definition: TimerDefinition): Promise<void> => this.#handle(tx, call, definition);
    const run = (): Promise<boolean> => new TimerTransaction(this.#table, this.#stamps, call, handle).run();
    const hasRun = await (body.own_flow === true ? run() : state.admission.run(handler, limit, run));
    return hasRun ? undefined : NOTHING_TO_DO;
  }

  async #handle(tx: Tx, { key, token }: TimerCall, { handler: name, body }: TimerDefinition): Promise<void> {
    const handler = this.#handlers.get(name);
    if (handler) {
      throwIfErrorResponse(await handler(tx, { key, body }));
      return;
    }

    // Deleting the task would not help, because `reconcile` creates it again. Only a plain key is safe to paste.
    const row = /^[\w.:/-]+$/.test(key) ? `id = '${key}'` : `token = '${token}'`;
    const remedy = `Deploy it again, or cancel the timer: DELETE FROM ${this.#table.name} WHERE ${row}`;
    throw withRemedy(new TypeError(`this application has no timer handler "${name}". ${remedy}`));
  }

  /** The caller holds locks, so it waits only if a lost task would be late, or xcron might refuse the timer. */
  #whenToSend(state: TimerState, timer: TimerRow, taskOptions: string): "now" | "deferred" | "by reconcile" {
    if (state.isDown) return "by reconcile";
    if (!this.#worksInBackground) return "now";

    const isRepairedInTime = state.hasReconciler && timer.due_ms > Date.now() + 3 * this.#everyMs;
    return isRepairedInTime && state.acceptedOptions.has(taskOptions) ? "deferred" : "now";
  }

  /** Returns whether xcron has the task, and throws if it never will. */
  async #create(state: TimerState, timer: TimerRow, stamp: string): Promise<boolean> {
    const task = await this.#tasks.define(timer, stamp);

    try {
      const [creation] = await this.#tasks.create([task], { timeoutMs: this.#timeoutMs, retries: 0 });
      if (creation?.problem) throw new RejectedError(creation.problem);
      return true;
    } catch (error) {
      if (isFinal(error) || !(error instanceof XcronError)) throw error;
      this.#setup.markDown(state, error);
      return false;
    }
  }

  /** The background loop. It only saves requests some work, so timers also run where it is frozen. */
  async #maintain(): Promise<void> {
    let isFailing = false;

    for (;;) {
      await idle(1_000);
      if (!this.#worksInBackground) return;

      try {
        const state = this.#states.current();
        await this.#setup.inBackground(state);
        if (!state.isDown) await this.#obsolete.deleteCommitted();
        isFailing = false;
      } catch (error) {
        if (!isFailing) this.#onError(error);
        isFailing = true;
      }
    }
  }
}

function checkLimit(name: string, limit: number | undefined): number | undefined {
  if (!Number.isInteger(atLeast(1, name, limit ?? 1))) throw new TypeError(`${name} must be a whole number`);
  return limit;
}

/** Validates the arguments of `schedule`, and returns the row of a timer that has no task yet. */
function newTimer(key: string, handler: string, { afterMs, at, history, ...rest }: ScheduleOptions): TimerRow {
  const due_ms = Math.ceil(at ? Number(at) : Date.now() + afterMs);
  if ((at === undefined) === (afterMs === undefined) || Number.isNaN(new Date(due_ms).getTime())) {
    throw new TypeError("pass either `afterMs`, a number, or `at`, a date");
  }

  if (history !== undefined && Object.keys(rest.labels ?? {}).length >= LABELS_MAX) {
    throw new TypeError("a timer with `history` can have at most 7 labels, because xcron finds it through the eighth");
  }

  const after_ms = at ? undefined : Math.max(Math.ceil(afterMs), 0);
  const definition = JSON.stringify({ ...rest, history: history === undefined ? undefined : { for: history }, handler, after_ms });
  if (encode(definition).length > DEFINITION_BYTES_MAX) {
    throw new TypeError(`a timer's body and options have at most ${DEFINITION_BYTES_MAX} bytes`);
  }

  return { ...blank(key), token: randomId(), definition, due_ms };
}

function parseCall({ key, token, database }: Record<string, unknown>): TimerCall {
  const hasToken = typeof token === "string" && token !== "";
  const isStamp = database === undefined || (typeof database === "string" && /^[\w-]{1,64}$/.test(database));
  if (!hasToken || !isStamp) throw new TypeError("this is not the callback of a timer");

  return { key: blank(key).id, token, database };
}
