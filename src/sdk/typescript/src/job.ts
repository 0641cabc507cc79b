// Runs long jobs: runs whose handler continues after the HTTP response. A job first claims its run, which asks xcron
// for the sole right to execute it. If the claim wins, the handler runs while heartbeats send progress and fetch any
// cancellation. Then the final report is retried until a node accepts it.
//
// For example, if two processes get the same callback, both send a claim, and only the winner calls its handler.
import { instance, stackTrace, summary } from "./diagnosis.js";
import { describe, RejectedError, throwIfErrorResponse, UnexpectedResponseError, XcronError } from "./errors.js";
import type { HeaderReader } from "./headers.js";
import { createLog, type OnLog, type RunLog } from "./log.js";
import { JobOutput } from "./output.js";
import type { Run } from "./run.js";
import { type ClientOptions, Sender } from "./sender.js";
import type { Schemas } from "./types.js";
import { backoff, baseUrls, clip, sleep } from "./util.js";

type Report = Schemas["ReportRequest"];
type ReportResponse = Schemas["ReportResponse"];

export interface Job<Body = unknown> extends Run<Body> {
  /**
   * Aborts when a heartbeat learns of a cancellation or timeout, or the receiver closes. Heartbeats go on until the
   * handler ends. If it returns normally after an abort, the job is reported as:
   * - succeeded, if the handler never used this signal;
   * - failed, if it saw that `aborted` was true;
   * - failed and `in_doubt`, if it only passed the signal to other code, which may have stopped early.
   */
  readonly signal: AbortSignal;
  /**
   * A fencing token that increases each time a receiver claims (gets the sole right to run) a job of this task.
   * `undefined` in a test call, which claims nothing.
   */
  readonly fence?: number | undefined;
  /** Sets the progress, from 0 to 1. Call it as often as you like: the latest value is sent once a second. */
  readonly progress: (fraction: number, message?: string) => void;
}

/** Does the work of a long job. A returned string ends the run's `output`. */
export type JobHandler<Body> = (job: Job<Body>) => unknown;

/** Where, how often and until when a job reports. Read from callback headers that the signature does not cover. */
export interface ReportSettings {
  path: string;
  heartbeatMs: number;
  expiresAtMs: number;
}

const MESSAGE_BYTES_MAX = 1 << 10;
const OUTPUT_TIMEOUT_MS = 3_000;
/** The interval between progress reports. A node stores at most one heartbeat a second, so more would be wasted. */
const PROGRESS_MS = 1_000;
/** The longest interval between heartbeats. They are sent even if the task needs none, to fetch cancellations. */
const HEARTBEAT_MAX_MS = 10_000;
/** The seconds without a report after which xcron counts the job as dead, unless its task sets another limit. */
const DECLARED_HEARTBEAT = { "xcron-job-heartbeat": "60" };
/**
 * The longest time between the starts of two report attempts, so that after a failover the new leader node hears from
 * the job before declaring it lost.
 */
const RETRY_INTERVAL_MAX_MS = 5_000;
const REPORT_TIMEOUT_MS = RETRY_INTERVAL_MAX_MS - PROGRESS_MS;
const WEEK_MS = 7 * 24 * 3_600_000;

/** Reads a job's report headers. Returns `undefined` if the report URL is missing or belongs to another run. */
export function parseReportSettings(headers: HeaderReader, run: Run): ReportSettings | undefined {
  // Restrict the characters, so that a forged URL cannot send reports to another API route.
  const [path, id] = /\/v1\/reports\/([\w-]+)\.[\w.-]+$/.exec(headers.get("xcron-report-url") ?? "") ?? [];
  if (path === undefined || id !== run.id) return undefined;
  const ms = (name: string, otherwise: number): number => {
    const seconds = Number(headers.get(name));
    return seconds >= 1 ? seconds * 1_000 : otherwise;
  };
  return {
    path,
    heartbeatMs: Math.min(ms("xcron-job-heartbeat", Infinity) / 3, HEARTBEAT_MAX_MS),
    expiresAtMs: Date.now() + Math.min(ms("xcron-job-timeout", WEEK_MS), WEEK_MS) + WEEK_MS,
  };
}

/**
 * Sends the reports of long jobs to a fixed list of xcron nodes (origins). Sends no API token, because the report URL
 * is the credential.
 */
export class Reporter {
  /** One sender for each origin. The one whose origin accepted the last report comes first. */
  #senders: Sender[];
  /** Live output fails over separately, so that its failures do not move the heartbeats to another node. */
  #outputSenders: Sender[];

  constructor(origins: string | readonly string[], fetch: ClientOptions["fetch"]) {
    const settings = { fetch, retries: 0, maxResponseBytes: 64 << 10 };
    this.#senders = baseUrls(origins).map((origin) => new Sender({ ...settings, endpoints: [origin] }));
    this.#outputSenders = this.#senders;
  }

  /**
   * Tries each origin once, until one accepts the report. The error is permanent only if every origin failed
   * permanently.
   */
  async send(path: string, body: Report, timeoutMs: number, signal?: AbortSignal): Promise<ReportResponse> {
    let failure: unknown;
    for (const sender of this.#senders) {
      try {
        // Mark this POST as a read, so that the sender throws the actual error instead of wrapping it in
        // UnknownOutcomeError, as it does for a write that may have been applied.
        const options = { body, headers: DECLARED_HEARTBEAT, timeoutMs, signal, safety: "read" } as const;
        const response = await sender.send<ReportResponse | null>("POST", path, options);
        // Check the body, so that a 200 from a server other than xcron is not mistaken for permission to run the job.
        if (typeof response?.cancel !== "boolean") throw new UnexpectedResponseError(200, "not a report's response");
        this.#senders = [sender, ...this.#senders.filter((other) => other !== sender)];
        return response;
      } catch (error) {
        if (failure === undefined || isPermanent(failure)) failure = error;
      }
    }
    throw failure;
  }

  /** Sends live output to one origin. After a failure, the next update goes to the next origin. */
  async sendOutput(path: string, body: Schemas["OutputUpdate"], signal: AbortSignal): Promise<void> {
    const [sender, ...others] = this.#outputSenders;
    if (!sender) return;

    try {
      await sender.send("POST", `${path}/output`, { body, timeoutMs: OUTPUT_TIMEOUT_MS, signal, safety: "read" });
    } catch (error) {
      if (!signal.aborted) this.#outputSenders = [...others, sender];
      throw error;
    }
  }
}

function inDoubt(message: string): Report {
  return { status: "failed", in_doubt: true, message, output: instance() };
}

function isPermanent(error: unknown): boolean {
  if (!(error instanceof RejectedError || error instanceof UnexpectedResponseError)) return false;
  return error.status >= 400 && error.status < 500 && error.status !== 408 && error.status !== 429;
}

/** One execution of a job in this process. */
export class RunningJob {
  readonly #run: Run;
  readonly #reporter: Reporter;
  readonly #onError: (error: unknown) => void;
  readonly #cancelled = new AbortController();
  readonly #claimant = crypto.randomUUID();
  readonly #ended = new AbortController();
  readonly #output = new JobOutput((update) => this.#sendOutput(update), this.#ended.signal);
  #hasWon = false;
  #usesSignal = false;
  #sawCancel = false;
  #fence: number | undefined;
  #reportSettings: ReportSettings;
  #status: Pick<Report, "progress" | "message"> = {};

  constructor(run: Run, reportSettings: ReportSettings, reporter: Reporter, onError: (error: unknown) => void) {
    this.#run = run;
    this.#reportSettings = reportSettings;
    this.#reporter = reporter;
    this.#onError = onError;
  }

  /**
   * Asks xcron for the sole right to run the job. The handler may start only after `won`. `unanswered` means that the
   * request was permanently refused, or given up.
   */
  async claim(giveUp: AbortSignal): Promise<"won" | "lost" | "unanswered"> {
    const response = await this.report({ status: "running" }, giveUp);
    if (!response) return "unanswered";
    this.#hasWon = !response.cancel;
    this.#fence = response.fence ?? undefined;
    return this.#hasWon ? "won" : "lost";
  }

  /**
   * Switches to the report URL of a repeated callback. Returns false if the job is stopping or has not won its claim.
   */
  adopt(reportSettings: ReportSettings): boolean {
    if (!this.#hasWon || this.#cancelled.signal.aborted) return false;
    this.#reportSettings = reportSettings;
    // If this callback is a rerun, xcron needs a new claim (a request for the sole right to run the job), and a
    // heartbeat serves as one. Copying the status makes it look changed, so the next tick sends a heartbeat.
    this.#status = { ...this.#status };
    return true;
  }

  cancel(reason: string): void {
    this.#cancelled.abort(new DOMException(reason, "AbortError"));
  }

  /** Runs the handler with heartbeats, and returns the final report. */
  async work(handler: JobHandler<unknown>, onLog: OnLog | undefined): Promise<Report> {
    const { signal } = this.#cancelled;
    const ended = this.#ended;
    const heartbeats = this.#sendHeartbeats(ended.signal);
    try {
      // Yield first, so that the 202 is sent even if the handler blocks the event loop.
      await sleep(0);
      signal.throwIfAborted();
      const output = await handler(this.#job(onLog));
      throwIfErrorResponse(output);
      if (this.#sawCancel) throw signal.reason;
      // The outcome is unknown: the handler may have stopped early because of the signal, or done all its work.
      if (this.#usesSignal && signal.aborted) return inDoubt(describe(signal.reason));
      const report: Report = { ...this.#status, status: "succeeded", progress: 1 };
      return typeof output === "string" ? { ...report, output } : report;
    } catch (error) {
      if (error !== signal.reason) this.#onError(error);
      const output = `${stackTrace(error)}\n${instance()}`;
      return { ...this.#status, status: "failed", message: summary(error, MESSAGE_BYTES_MAX), output };
    } finally {
      ended.abort();
      await heartbeats;
    }
  }

  /**
   * Reports a job as failed and in doubt (its work may or may not be done), because it did not stop at shutdown. If the
   * handler still finishes before the process exits, its result is reported too.
   */
  async abandon(giveUp: AbortSignal): Promise<void> {
    this.#ended.abort();
    await this.report(inDoubt("the receiver shut down while the job was running"), giveUp);
  }

  /**
   * Sends a claim or a final report, with retries. Once `giveUp` aborts, each origin gets one last try. Returns
   * `undefined` if no node accepted the report.
   */
  async report(report: Report, giveUp: AbortSignal): Promise<ReportResponse | undefined> {
    const what = report.status === "running" ? "the claim" : "the final report";
    const body = report.status === "running" ? report : this.#output.addedTo(report);
    for (let retries = 0; ; retries++) {
      const latestMs = performance.now() + RETRY_INTERVAL_MAX_MS;
      try {
        return await this.#send(body, REPORT_TIMEOUT_MS);
      } catch (cause) {
        if (isPermanent(cause) || giveUp.aborted || Date.now() > this.#reportSettings.expiresAtMs) {
          this.#onError(new XcronError(`${what} was not accepted: ${describe(cause)}`, { cause }));
          return undefined;
        }
        if (retries === 0) this.#onError(new XcronError(`repeating ${what}: ${describe(cause)}`, { cause }));
        await sleep(backoff(retries, Math.max(latestMs - performance.now(), 0)), giveUp);
      }
    }
  }

  /** Builds the handler's `Job`, with getters that record whether the handler used the signal or saw it aborted. */
  #job(onLog: OnLog | undefined): Job & RunLog {
    const [own, given] = [this.#cancelled.signal, new AbortController()];
    own.addEventListener("abort", () => given.abort(own.reason));
    Object.defineProperty(given.signal, "aborted", { get: () => (this.#sawCancel ||= own.aborted) });
    const signal = (): AbortSignal => {
      this.#usesSignal = true;
      return given.signal;
    };
    const job: Omit<Job, "signal"> & RunLog = {
      ...this.#run,
      progress: (...status) => this.#setProgress(...status),
      log: createLog(this.#run, onLog, this.#output),
    };
    return Object.defineProperties(job as Job & RunLog, {
      signal: { enumerable: true, get: signal },
      fence: { enumerable: true, get: () => this.#fence },
    });
  }

  #send(report: Report, timeoutMs: number, signal?: AbortSignal): Promise<ReportResponse> {
    // A killed job sends no final report, so its heartbeats carry this host's name and pid until the job sets a message
    // of its own.
    const body = { ...(report.status === "running" && { message: instance() }), ...report, claimant: this.#claimant };
    return this.#reporter.send(this.#reportSettings.path, body, timeoutMs, signal);
  }

  #sendOutput(update: Schemas["OutputUpdate"]): Promise<void> {
    const body = { ...update, claimant: this.#claimant };
    return this.#reporter.sendOutput(this.#reportSettings.path, body, this.#ended.signal);
  }

  #setProgress(fraction: number, message?: string): void {
    // Sanitize the fraction: a node rejects the whole heartbeat if it is out of range, or NaN as from 0 / 0.
    this.#status = {
      ...this.#status,
      ...(!Number.isNaN(fraction) && { progress: Math.min(Math.max(fraction, 0), 1) }),
      ...(message !== undefined && { message: clip(message, MESSAGE_BYTES_MAX) }),
    };
  }

  async #sendHeartbeats(ended: AbortSignal): Promise<void> {
    let last = { status: this.#status, atMs: performance.now() };
    let isFailing = false;
    for (;;) {
      const { heartbeatMs } = this.#reportSettings;
      await sleep(Math.min(heartbeatMs, PROGRESS_MS), ended);
      // Keep sending after a cancellation, until the handler ends. xcron treats a silent cancelled job as stopped, and
      // would let the next run start.
      if (ended.aborted) return;
      const next = { status: this.#status, atMs: performance.now() };
      // With an unchanged status, send only at the tick that is nearest to the heartbeat interval.
      if (next.status === last.status && next.atMs - last.atMs + PROGRESS_MS / 2 < heartbeatMs) continue;
      try {
        await this.#sendHeartbeat(ended);
        [last, isFailing] = [next, false];
      } catch (cause) {
        // A failed heartbeat does not stop the job, because the final report may still get through.
        if (!isFailing && cause !== ended.reason) {
          this.#onError(new XcronError(`a heartbeat failed: ${describe(cause)}`, { cause }));
        }
        isFailing = true;
        if (isPermanent(cause)) last = next;
      }
    }
  }

  async #sendHeartbeat(ended: AbortSignal): Promise<void> {
    const { path, heartbeatMs } = this.#reportSettings;
    // Use a short timeout, so that there is time to try the next node if this one hangs.
    const timeoutMs = Math.min(Math.max(heartbeatMs, PROGRESS_MS), REPORT_TIMEOUT_MS);
    const { cancel, fence } = await this.#send({ ...this.#status, status: "running" }, timeoutMs, ended);
    // Ignore the response if the report URL has changed meanwhile, because it concerns an earlier attempt.
    if (path !== this.#reportSettings.path) return;
    if (cancel) this.cancel("the run was cancelled or has timed out");
    else this.#fence = fence ?? this.#fence;
  }
}
