// Timers that commit with the application's own writes. doc/timers.md has the protocol.
import type { Xcron } from "./client.js";
import { BusyError, RejectedError, throwIfErrorResponse, XcronError } from "./errors.js";
import { Reconciler } from "./reconciler.js";
import type { Run } from "./run.js";
import type { Database } from "./sql.js";
import { Table } from "./table.js";
import { PAGE_ROWS, type TaskOptions, type TimerDefinition, type TimerRow, TimerTasks } from "./timer-tasks.js";
import { atLeast, encode, idle, isRecord, randomId } from "./util.js";

export interface TimersOptions {
  /** The URL at which the application serves `receive`, as xcron reaches it. */
  url: string | (() => string);
  signWith: string;
  /** How long `schedule` waits for each xcron node to respond, in milliseconds. Default: 500. */
  timeoutMs?: number | undefined;
  /**
   * How many handlers run at once, in all processes together. Each holds a database connection, so stay below the
   * pool's size. Default: the limit that the timers' flow (their queue in xcron) already has, or else 3.
   */
  concurrency?: number | undefined;
  /** How often xcron calls `reconcile`, which repairs the tasks of overdue timers. Default: 30 seconds. */
  reconcileEveryMs?: number | undefined;
  /** The table's name. Default: `xcron_timers`. */
  table?: string | undefined;
  /** Receives errors that are not thrown to a caller, such as those of background work. Default: `console.warn`. */
  onError?: ((error: unknown) => void) | undefined;
}

export type ScheduleOptions = TaskOptions & { body?: unknown } & (
    | { afterMs: number; at?: never }
    | { at: Date; afterMs?: never }
  );

/** The function that runs when a timer is due. It must write through `tx`, and neither commit nor roll back. */
export type TimerHandler<Tx, Body = unknown> = (tx: Tx, timer: { key: string; body: Body }) => unknown;

const DEFINITION_BYTES_MAX = 16_000;
/**
 * A marker row replaces a timer's row while its handler runs. If the handler commits the marker and then fails,
 * `reconcile` removes it after this time.
 */
const MARKER_LIFETIME_MS = 24 * 3_600_000;
/** A handler counts as hung once it has run for this long, which is half of a callback's default timeout. */
const HUNG_AFTER_MS = 5_000;
/**
 * Limits on deleting the xcron tasks of cancelled and replaced timers: how many may be queued for deletion, and how
 * long each waits for the cancelling or replacing transaction to commit. Beyond either limit, the obsolete task stays
 * in xcron, which costs one ignored callback.
 */
const OBSOLETE_MAX = 10_000;
const COMMIT_WAIT_MAX_MS = 30_000;

function blank(key: unknown): TimerRow {
  // Reject trailing spaces: MySQL ignores them in comparisons, so two different keys would collide.
  if (typeof key !== "string" || !/^[^\p{Cc}\p{Cs}]{1,255}(?<! )$/u.test(key)) {
    throw new TypeError("a timer's key has 1 to 255 characters, without control characters or a trailing space");
  }
  return { id: key, token: "", definition: "", due_ms: 0, arms: 0, check_ms: 0 };
}

function isFinal(error: unknown): boolean {
  return error instanceof RejectedError && error.problem.retry === "never";
}

/** Schedules and cancels timers in your transactions. Serve `receiver.handler(timers.receive)` at `url`. */
export class Timers<Tx> {
  /**
   * The handler for the timers' callbacks. A timer's database row already prevents duplicates, so the receiver does not
   * check these callbacks against its `RunStore`.
   */
  readonly receive = Object.assign((run: Run) => this.#receive(run.body), { xcronDeduplicates: true });
  readonly #table: Table<Tx, TimerRow>;
  readonly #tasks: TimerTasks;
  readonly #reconciler: Reconciler<Tx>;
  readonly #timeoutMs: number;
  readonly #everyMs: number;
  readonly #onError: (error: unknown) => void;
  readonly #handlers = new Map<string, TimerHandler<Tx>>();
  readonly #obsolete: (TimerRow & { untilMs: number })[] = [];
  /** The handlers that are running in this process, oldest first. Omits timers that have their own `flow` option. */
  readonly #running = new Set<{ key: string; beganMs: number }>();
  #isDown = false;
  #isClosed = false;

  constructor(client: Xcron, database: Database<Tx>, { url, signWith, ...options }: TimersOptions) {
    if (!url || !signWith) throw new TypeError("timers need `url` and `signWith`");
    const types = { token: "VARCHAR(32)", definition: "TEXT", due_ms: "BIGINT", arms: "INTEGER" };
    this.#table = new Table(database, options.table ?? "xcron_timers", types);
    if (!Number.isInteger(atLeast(1, "concurrency", options.concurrency ?? 1))) {
      throw new TypeError("concurrency must be a whole number");
    }
    this.#timeoutMs = atLeast(1, "timeoutMs", options.timeoutMs ?? 500);
    this.#everyMs = Math.ceil(atLeast(1_000, "reconcileEveryMs", options.reconcileEveryMs ?? 30_000));
    this.#onError = options.onError ?? ((error) => console.warn("xcron: timers:", error));
    const target: TimerTasks["target"] = () => ({ url: typeof url === "string" ? url : url(), sign_with: signWith });
    this.#tasks = new TimerTasks(client, target, this.#onError, options.concurrency);
    this.#reconciler = new Reconciler(this.#table, this.#tasks, this.#everyMs);
    void this.#maintain();
  }

  /** Creates the table unless it exists. */
  createTable(): Promise<void> {
    return this.#table.create();
  }

  handler<Body = unknown>(name: string, handler: TimerHandler<Tx, Body>): this {
    if (this.#handlers.has(name)) throw new TypeError(`there is already a handler "${name}"`);
    this.#handlers.set(name, handler as TimerHandler<Tx>);
    return this;
  }

  /** Sets or replaces the timer for `key`. Takes effect only if `tx` commits, and works even while xcron is down. */
  async schedule(tx: Tx, key: string, handler: string, { afterMs, at, ...rest }: ScheduleOptions): Promise<void> {
    const due_ms = Math.ceil(at ? Number(at) : Date.now() + afterMs);
    if ((at === undefined) === (afterMs === undefined) || Number.isNaN(new Date(due_ms).getTime())) {
      throw new TypeError("pass either `afterMs`, a number, or `at`, a date");
    }
    // Validate the handler's name, unless this process has no handlers and only schedules timers for others.
    if (this.#handlers.size > 0) this.#handler(handler);
    const after_ms = at ? undefined : Math.max(Math.ceil(afterMs), 0);
    const definition = JSON.stringify({ ...rest, handler, after_ms });
    if (encode(definition).length > DEFINITION_BYTES_MAX) {
      throw new TypeError(`a timer's body and options have at most ${DEFINITION_BYTES_MAX} bytes`);
    }
    const unsent = { ...blank(key), token: randomId(), definition, due_ms };
    await this.#table.requireTransaction(tx);
    let timer = this.#isDown ? unsent : this.#reconciler.postponed(unsent);
    // Lock the row before creating the task, so that an early callback waits for this transaction to end.
    const stored = await this.#table.lock(tx, timer);
    const isNew = stored.token === timer.token;
    try {
      if (timer !== unsent && !(await this.#create(timer))) timer = unsent;
    } catch (error) {
      // Remove the new row, because the caller may catch this error and still commit.
      if (isNew) await this.#table.delete(tx, key);
      throw error;
    }
    if (!isNew || stored.check_ms !== timer.check_ms) await this.#table.update(tx, timer);
    if (!isNew) this.#discard(stored);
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
    this.#discard(stored);
    return stored.token !== "";
  }

  /**
   * Repairs the xcron tasks of the stored timers: creates those that are missing, and retries those that have failed.
   * Returns the number of tasks created. xcron calls this regularly by itself.
   */
  reconcile(): Promise<number> {
    return this.#reconciler.run();
  }

  /** Stops the background work. Calling this is optional: no timer is lost if the process just exits. */
  close(): void {
    this.#isClosed = true;
  }

  async #receive(call: unknown): Promise<unknown> {
    if (!isRecord(call)) throw new TypeError("this is not the callback of a timer");
    if ("reconcile" in call) return this.reconcile();
    const table = this.#table;
    return table.transaction(async (tx) => {
      const { id, token, definition } = await table.lockPromptly(tx, blank(call.key));
      if (token === "") await table.delete(tx, id);
      const marker = { ...blank(`xcron-running-${String(call.token)}`), check_ms: Date.now() + MARKER_LIFETIME_MS };
      if (token === "" || token !== call.token) {
        if ((await table.read(tx, [marker.id])).length === 0) return;
        // A marker row exists only inside the transaction of a running handler, so a leftover one means that an earlier
        // call of the handler committed on its own. Fail the run: calling the handler again could repeat its writes,
        // and a success would hide that some may be missing.
        throw new XcronError(`the handler of "${id}" has committed by itself, so check whether its work is complete`);
      }
      // Rename the row to a marker: if the marker is missing after the handler, the transaction was rolled back. Just
      // deleting the row would not show that, because a concurrent `cancel` could have deleted it too.
      await table.replace(tx, id, marker);
      await this.#runHandler(tx, id, JSON.parse(definition) as TimerDefinition);
      const fail = (cause?: unknown): never => {
        throw new XcronError("the handler's transaction was rolled back; did it catch a database error?", { cause });
      };
      if ((await table.read(tx, [marker.id]).catch(fail)).length === 0) fail();
      await table.delete(tx, marker.id);
    });
  }

  /**
   * Runs a timer's handler, or throws `BusyError` if the concurrency limit is reached and a handler seems to hang.
   * xcron cannot enforce the limit in that case, because it sends the next timer once a request times out. Refusing a
   * timer uses up one of its attempts, so none is refused while all handlers are quick.
   */
  async #runHandler(tx: Tx, key: string, { handler, body, flow }: TimerDefinition): Promise<void> {
    const own = { key, beganMs: performance.now() };
    if (!flow) {
      const [oldest = own] = this.#running;
      const isFull = this.#running.size >= this.#tasks.concurrency;
      if (isFull && own.beganMs - oldest.beganMs >= HUNG_AFTER_MS) {
        throw new BusyError(`all handlers are busy, and that of "${oldest.key}" may hang`);
      }
      this.#running.add(own);
    }
    try {
      throwIfErrorResponse(await this.#handler(handler)(tx, { key, body }));
    } finally {
      this.#running.delete(own);
    }
  }

  #handler(name: string): TimerHandler<Tx> {
    const handler = this.#handlers.get(name);
    if (handler) return handler;
    throw new TypeError(`there is no handler "${name}"; there are: ${[...this.#handlers.keys()].join(", ")}`);
  }

  async #create(timer: TimerRow): Promise<boolean> {
    try {
      const [problem] = await this.#tasks.create([timer], { timeoutMs: this.#timeoutMs, retries: 0 });
      if (problem) throw new RejectedError(problem);
      return true;
    } catch (cause) {
      if (isFinal(cause) || !(cause instanceof XcronError)) throw cause;
      this.#isDown = true;
      this.#onError(new XcronError("timers wait in the database until xcron takes them", { cause }));
      return false;
    }
  }

  #discard(timer: TimerRow): void {
    if (timer.token === "" || this.#obsolete.length >= OBSOLETE_MAX) return;
    this.#obsolete.push({ ...timer, definition: "", untilMs: Date.now() + COMMIT_WAIT_MAX_MS });
  }

  async #maintain(): Promise<void> {
    let [nextPutMs, isFailing] = [0, false];
    for (;;) {
      await idle(1_000);
      if (this.#isClosed) return;
      try {
        if (this.#isDown || Date.now() > nextPutMs) {
          await this.#tasks.register(this.#everyMs);
          [this.#isDown, nextPutMs] = [false, Date.now() + 2 * this.#everyMs];
        }
        await this.#deleteObsolete();
        isFailing = false;
      } catch (error) {
        // If xcron refuses this request for good, as with a wrong token, waiting for it to recover would leave every
        // timer unsent. Clear `#isDown`, so that `schedule` contacts xcron again and the application sees the error.
        if (isFinal(error)) this.#isDown = false;
        if (!isFailing) this.#onError(error);
        isFailing = true;
      }
    }
  }

  /**
   * Deletes the tasks of cancelled and replaced timers. Drivers have no commit hook, so this polls the rows to see
   * which changes have committed.
   */
  async #deleteObsolete(): Promise<void> {
    for (const queue = this.#obsolete.splice(0); queue.length > 0; ) {
      const page = queue.splice(0, PAGE_ROWS);
      const ids = page.map(({ id }) => id);
      const rows = await this.#table.runReadOnly((tx) => this.#table.read(tx, ids));
      const live = new Set(rows.map(({ token }) => token));
      this.#obsolete.push(...page.filter(({ token, untilMs }) => live.has(token) && untilMs > Date.now()));
      await this.#tasks.delete(page.filter(({ token }) => !live.has(token)));
    }
  }
}
