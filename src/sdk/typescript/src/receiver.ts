// Verifies and deduplicates callbacks, and passes their runs to handlers. Independent of any web framework.
import { runBatch, timeoutOf } from "./batch.js";
import { summary } from "./diagnosis.js";
import { describe, hasRemedy, throwIfErrorResponse } from "./errors.js";
import { type HeaderReader, markAsReceiverEndpoint, type ReceiverEndpoint } from "./headers.js";
import { type Job, type JobHandler, parseReportSettings, Reporter, RunningJob, type ReportSettings } from "./job.js";
import { createLog, type OnLog, type RunLog, withLog } from "./log.js";
import { isUnprovenTest, parseBatch, parseRun, type Run } from "./run.js";
import type { ClientOptions } from "./sender.js";
import { SignatureError, Verifier } from "./signature.js";
import { type Claim, MemoryStore, type RunStore } from "./store.js";
import { runTimerBatch, withPace } from "./timer-replies.js";
import { atLeast, env, isRecord, sleep } from "./util.js";

interface Settings {
  /** How far a callback's timestamp may be from this clock. Default: 5 minutes. */
  toleranceMs?: number | undefined;
  /** Records handled runs, so that duplicates are dropped. Default: a `MemoryStore`. Across processes, use `SqlStore`. */
  store?: RunStore | undefined;
  /**
   * The URLs of the nodes to which long jobs report. The origins in a callback's headers are never used, because they
   * are not signed. Default: `XCRON_API`.
   */
  reportOrigins?: string | readonly string[] | undefined;
  /**
   * How many runs of one batch are handled at once. Default: 256, which is as many as xcron would send in single
   * requests, and 16 for transactional timers.
   */
  batchConcurrency?: number | undefined;
  /** Gets the errors of handlers, the store and reports. Default: `console.error`. */
  onError?: ((error: unknown, run: Run) => void) | undefined;
  /** Gets the lines that handlers write with `run.log`. Default: `console.info`. */
  onLog?: OnLog | undefined;
  /** Replaces the global `fetch` for reports. */
  fetch?: ClientOptions["fetch"];
}

export type ReceiverOptions = Settings &
  (
    | {
        /**
         * One or several signing secrets, as `xcron secret URL` prints them. The constructor throws if this is
         * `undefined`, as from an unset environment variable.
         */
        secret: string | readonly string[] | undefined;
        unsigned?: never;
      }
    | {
        /** Accepts callbacks from anyone who can reach the receiver. */
        unsigned: true;
        secret?: never;
      }
  );

/**
 * Does the work of a run. Returning means success. If the handler throws or returns an error response, xcron retries.
 */
export type Handler<Body> = (run: Run<Body>) => unknown;

export interface HandlerOptions {
  /**
   * Passes test calls (requests that a user sends through xcron to try out the receiver) to the handler, with `isTest`
   * set. The response then waits for the handler, even for a long job.
   */
  testCalls?: boolean | undefined;
}

export interface Reply {
  status: number;
  /** The response's body, as JSON text. */
  body: string;
  /** Headers that the response must have, from which xcron learns how many timers the application can take. */
  headers?: Record<string, string>;
  /** Resolves when the work that continues after the response has ended: a long job, or a batch's late handlers. Never rejects. */
  background?: Promise<void>;
}

/**
 * A callback route that a framework adapter serves. `body` must be the bytes as received. An adapter of your own
 * responds with the reply's `status`, `headers` and `body`.
 */
export type Endpoint = (headers: Headers, body: Uint8Array) => Promise<Reply>;

/** The size of the largest request body that xcron sends: a full batch. */
export const BODY_BYTES_MAX = 4 << 20;
/**
 * How long the HTTP response to a job's callback waits for the job's claim (its request to xcron for the sole right to
 * run). If the claim is refused in that time, the response is an error, which shows in the run's history.
 */
const CLAIM_WAIT_MAX_MS = 1_000;
/** The defaults of `batchConcurrency`. Timers get less, because those that find no free slot fail. */
const BATCH_CONCURRENCY = 256;
const TIMER_BATCH_CONCURRENCY = 16;
/** At shutdown: how long an aborted handler may take to stop. */
const STOP_MAX_MS = 5_000;
/** The result of a timer's callback that found no timer. The symbol is global because the SDK may be loaded twice. */
export const NOTHING_TO_DO = Symbol.for("xcron.nothingToDo");
export const TOO_LARGE = reply(413, "the body is too large for a callback");
const TIMER_TASK = /^timer-[0-9a-f]{32}-\d+$/;
const MALFORMED = reply(400, "this is not a callback of xcron");
const CLOSING = reply(503, "the receiver is closing");
const DONE = reply(200, "done");
const ACCEPTED = reply(202, "accepted");
const CLAIM_REFUSED = reply(500, "no node in `reportOrigins` accepted the claim");
const TEST_SKIPPED = reply(200, "test call: the handler was skipped");
const TEST_UNPROVEN = reply(409, "nothing was run: a test call must have a test id");
/** The header makes xcron store this response, so that the run's history shows that no handler ran. */
const NO_TIMER: Reply = {
  ...reply(200, "nothing to do: the timer was cancelled, replaced or rolled back, or has run already"),
  headers: { "xcron-capture": "true" },
};
// xcron retries after a 409, as after a 503. But a 503 would also make xcron slow down all callbacks to this receiver.
const NOT_CLAIMED: Record<Exclude<Claim, "claimed">, Reply> = {
  done: reply(200, "already done"),
  running: reply(409, "the run is in progress"),
  stale: reply(409, "a newer generation has taken over"),
};

/**
 * Handles xcron's callbacks: verifies signatures, drops duplicates and callbacks from a node that no longer runs the
 * task, unpacks batches, and reports the progress and results of long jobs.
 */
export class Receiver {
  readonly #settings: Settings;
  readonly #verifier: Verifier | undefined;
  readonly #store: RunStore;
  readonly #batchConcurrency: number | undefined;
  /** The jobs that are asking xcron for the right to run, or are running, by the id of the run. */
  readonly #jobs = new Map<string, RunningJob>();
  readonly #graceOver = new AbortController();
  #isClosing = false;
  /** The number of requests, runs of batches and jobs that `close` must wait for. */
  #unfinished = 0;
  /** Exists while `close` waits, and resolves when nothing is unfinished. */
  #drained: PromiseWithResolvers<void> | undefined;

  constructor(options: ReceiverOptions) {
    // Compared with `true`, because JavaScript may pass the text "false".
    const unsigned = (options.unsigned as unknown) === true;
    if (unsigned === (options.secret !== undefined)) {
      throw new TypeError("pass either `secret`, or `unsigned: true` to accept callbacks from anyone");
    }
    this.#settings = options;
    this.#verifier = options.secret === undefined ? undefined : new Verifier(options.secret, options.toleranceMs);
    this.#store = options.store ?? new MemoryStore();
    this.#batchConcurrency = options.batchConcurrency == null ? undefined : atLeast(1, "batchConcurrency", options.batchConcurrency);
  }

  /** Creates an endpoint that calls `handler` for the callback, or for each run of a batch, and then responds. */
  handler<Body = unknown>(handler: (run: Run<Body> & RunLog) => unknown, { testCalls }: HandlerOptions = {}): Endpoint {
    const receivesTimers = "xcronDeduplicates" in handler;
    const concurrency = this.#batchConcurrency ?? (receivesTimers ? TIMER_BATCH_CONCURRENCY : BATCH_CONCURRENCY);

    const start = (run: Run): Promise<Reply> => this.#handle(withLog(run, this.#settings.onLog), handler as Handler<unknown>);
    const startAndSettle = async (run: Run): Promise<Reply> => {
      const result = await start(run);
      await this.#settle(run, result.status === 200);
      return result;
    };
    const handle = (run: Run): Promise<Reply> => {
      if (run.isTest) return testCalls ? start(run) : Promise.resolve(TEST_SKIPPED);
      return receivesTimers ? start(run) : this.#claim(run, startAndSettle);
    };
    const handleMember = (run: Run): Promise<Reply> =>
      this.#graceOver.signal.aborted ? Promise.resolve(CLOSING) : this.#track(handle(run));

    const handleBatch = async (headers: HeaderReader, body: Uint8Array): Promise<Reply> => {
      const runs = parseBatch(headers, body);
      if (!runs) return MALFORMED;
      if (isUnprovenTest(headers, runs)) return TEST_UNPROVEN;

      // A retry comes in a batch only if its task has `callback.batch`, and is then never sent alone.
      const hasRetries = runs.some((run) => run.attempt > 1);
      if (receivesTimers && !hasRetries) return runTimerBatch(runs, handleMember);

      const isDone = async (run: Run): Promise<boolean> => (await handleMember(run)).status === 200;
      const limits = { timeoutMs: timeoutOf(headers), concurrency, waitsForAll: receivesTimers };
      const { failed, ...late } = await runBatch(limits, runs, isDone);
      return { status: 200, body: JSON.stringify({ failed }), ...late };
    };

    const endpoint = this.#endpoint((headers, body) => {
      if (headers.get("xcron-batch") !== null) return handleBatch(headers, body);

      const run = parseRun(headers, body);
      if (!run) return MALFORMED;
      return isUnprovenTest(headers, [run]) ? TEST_UNPROVEN : handle(run);
    });

    return markAsReceiverEndpoint((headers, body) => {
      // The task's id identifies a timer even if the application has wrapped `timers.receive` in its own function.
      const isTimer = receivesTimers || TIMER_TASK.test(headers.get("xcron-task-id") ?? "");
      return isTimer ? withPace(headers, receivesTimers, () => endpoint(headers, body)) : endpoint(headers, body);
    });
  }

  /**
   * Creates an endpoint for long jobs, which responds 202. If xcron grants this process the sole right to run the job,
   * `handler` runs in the background with heartbeats, and its result is reported. The task must set
   * `callback.completion`. A handler that blocks the event loop stops its heartbeats and its live output,
   * and counts as dead after a minute, or after the task's `heartbeat`.
   */
  job<Body = unknown>(handler: (job: Job<Body> & RunLog) => unknown, { testCalls }: HandlerOptions = {}): Endpoint {
    const origins = this.#settings.reportOrigins ?? env("XCRON_API");
    if (origins === undefined) throw new TypeError("long jobs need `reportOrigins` or XCRON_API");
    const reporter = new Reporter(origins, this.#settings.fetch);
    const endpoint = this.#endpoint(async (headers, body) => {
      const run = parseRun(headers, body);
      if (!run) return MALFORMED;
      const reportSettings = parseReportSettings(headers, run);
      if (!reportSettings) return reply(400, "there is no report URL for this run: set `callback.completion` in the task");
      if (isUnprovenTest(headers, [run])) return TEST_UNPROVEN;
      if (run.isTest) {
        const log = createLog(run, this.#settings.onLog);
        const job = { ...(run as Run<Body>), signal: this.#graceOver.signal, progress: () => undefined, log };
        return testCalls ? this.#handle(run, () => handler(job)) : TEST_SKIPPED;
      }
      const result = await this.#claim(run, () => this.#start(run, reportSettings, reporter, handler as JobHandler<unknown>));
      // Accept a repeated callback only if this process runs the job, because a 202 promises that reports will follow.
      return result === NOT_CLAIMED.running && this.#jobs.get(run.id)?.adopt(reportSettings) ? ACCEPTED : result;
    });
    return markAsReceiverEndpoint(endpoint);
  }

  /**
   * Refuses new callbacks, and waits for handlers and reports.
   * After `graceMs` (10 s) it aborts the signals of jobs, waits for their handlers, and tries each report one last time.
   * A job that goes on for 5 seconds more is reported as failed then, in case the process is killed.
   */
  async close(graceMs = 10_000): Promise<void> {
    this.#isClosing = true;
    const idle = new AbortController();
    const grace = sleep(Math.min(graceMs, 2 ** 31 - 1), idle.signal).then(async () => {
      this.#graceOver.abort();
      for (const job of this.#jobs.values()) job.cancel("the receiver is closing");
      await sleep(STOP_MAX_MS, idle.signal);
      await Promise.all([...this.#jobs.values()].map((job) => job.abandon(this.#graceOver.signal)));
    });
    while (this.#unfinished > 0) {
      this.#drained ??= Promise.withResolvers();
      await this.#drained.promise;
    }
    idle.abort();
    await grace;
  }

  #endpoint(next: (headers: HeaderReader, body: Uint8Array) => Reply | Promise<Reply>): ReceiverEndpoint {
    return async (headers, body) => {
      if (this.#isClosing) return CLOSING;

      this.#unfinished++;
      try {
        await this.#verifier?.verify(headers, body);
        return await next(headers, body);
      } catch (error) {
        if (error instanceof SignatureError) return reply(401, error.message);
        throw error;
      } finally {
        this.#finishOne();
      }
    };
  }

  async #track<T>(work: Promise<T>): Promise<T> {
    this.#unfinished++;
    try {
      return await work;
    } finally {
      this.#finishOne();
    }
  }

  #finishOne(): void {
    if (--this.#unfinished > 0) return;
    this.#drained?.resolve();
    this.#drained = undefined;
  }

  async #claim(run: Run, start: (run: Run) => Promise<Reply>): Promise<Reply> {
    let claim: Claim;
    try {
      claim = await this.#store.claim(run);
    } catch (error) {
      this.#log(error, run);
      return reply(500, "the receiver's store failed");
    }
    return claim === "claimed" ? await start(run) : NOT_CLAIMED[claim];
  }

  async #handle(run: Run, handler: Handler<unknown>): Promise<Reply> {
    try {
      const result = await handler(run);
      if (result === NOTHING_TO_DO) return NO_TIMER;
      throwIfErrorResponse(result);
    } catch (error) {
      const name = isRecord(error) ? error.name : undefined;
      if (name === "XcronNoSlotError") return { ...reply(429, describe(error)), headers: { "xcron-busy": "true" } };
      if (name === "XcronBusyError") return reply(409, describe(error));

      this.#log(error, run);
      // Reveal the error, for the run's history, only if the sender's signature was verified.
      if (!this.#verifier) return reply(500, "the handler failed");
      return reply(500, hasRemedy(error) ? describe(error) : summary(error, 512));
    }
    return DONE;
  }

  async #start(run: Run, reportSettings: ReportSettings, reporter: Reporter, handler: JobHandler<unknown>): Promise<Reply> {
    const job = new RunningJob(run, reportSettings, reporter, (error) => this.#log(error, run));
    this.#jobs.set(run.id, job);
    const giveUp = this.#graceOver.signal;
    if (giveUp.aborted) job.cancel("the receiver is closing");
    const decided = new AbortController();
    let response = ACCEPTED;
    const execute = async (): Promise<void> => {
      const claim = await job.claim(giveUp);
      if (claim === "unanswered") response = CLAIM_REFUSED;
      decided.abort();
      // A claim abandoned at shutdown may still have won, so xcron needs a result. The job is already cancelled, so it
      // reports a failure without calling the handler.
      const mayHaveWon = claim === "won" || (claim === "unanswered" && giveUp.aborted);
      const report = mayHaveWon ? await job.work(handler, this.#settings.onLog) : undefined;
      this.#jobs.delete(run.id);
      // Release the run before reporting, because the report may trigger a rerun at once.
      await this.#settle(run, report?.status === "succeeded");
      if (report) await job.report(report, giveUp);
    };
    const background = this.#track(execute());
    await sleep(CLAIM_WAIT_MAX_MS, decided.signal);
    return { ...response, background };
  }

  /**
   * Records the run's outcome in the store. Errors are only logged, because failing would make xcron retry finished
   * work.
   */
  async #settle(run: Run, hasSucceeded: boolean): Promise<void> {
    try {
      await (hasSucceeded ? this.#store.complete(run) : this.#store.release(run));
    } catch (error) {
      this.#log(error, run);
    }
  }

  #log(error: unknown, run: Run): void {
    const key = run.task.startsWith("timer-") && isRecord(run.body) ? run.body.key : undefined;
    const task = key === undefined ? run.task : `${run.task} (key ${JSON.stringify(key)})`;
    try {
      if (this.#settings.onError) this.#settings.onError(error, run);
      else console.error("xcron: run %s of task %s:", run.id, task, error);
    } catch (own) {
      // Do not let `onError` throw, because the run would then stay claimed.
      console.error("xcron: onError failed:", own);
    }
  }
}

function reply(status: number, message: string): Reply {
  return { status, body: JSON.stringify({ message }) };
}
