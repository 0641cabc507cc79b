import type { Problem, Schemas } from "./types.js";
import { isRecord } from "./util.js";

/** The base of all errors of a call. An invalid argument is a `TypeError` instead. */
export class XcronError extends Error {
  override name = "XcronError";
}

/** A node refused the request, which had no effect. */
export class RejectedError extends XcronError {
  override name = "RejectedError";
  /** The problem code, such as `task_not_found`. Unlike the message, it is stable across releases. */
  readonly code: string;
  readonly status: number;

  constructor(
    readonly problem: Problem,
    /** How long to wait before retrying, from the `Retry-After` header. */
    readonly retryAfterMs?: number,
  ) {
    super(`${problem.code}: ${problem.detail}`);
    this.code = problem.code;
    this.status = problem.status;
  }
}

/** The request had no effect: no node was reachable, or it timed out behind an earlier write to its task. */
export class NotSentError extends XcronError {
  override name = "NotSentError";
}

/** A write may have been applied, or may still be. `cause` is the last failure. */
export class UnknownOutcomeError extends XcronError {
  override name = "UnknownOutcomeError";

  constructor(
    /** The key that the write was sent with. Repeat a write to a task with this key to apply it exactly once. */
    readonly idempotencyKey: string,
    cause: unknown,
  ) {
    super(`the write may have been applied: ${describe(cause)}`, { cause });
  }
}

/** A read timed out, its connection broke, or its response was too large. */
export class NoResponseError extends XcronError {
  override name = "NoResponseError";
}

/** The response is not one of xcron's; a proxy may have sent it. */
export class UnexpectedResponseError extends XcronError {
  override name = "UnexpectedResponseError";

  constructor(
    readonly status: number,
    readonly body: string,
    readonly retryAfterMs?: number,
  ) {
    super(`unexpected response with status ${status}: ${body.slice(0, 200)}`);
  }
}

/**
 * Thrown after the last item of a list if items are missing, because some of the Raft groups that hold the tasks did
 * not respond.
 */
export class IncompleteListError extends XcronError {
  override name = "IncompleteListError";

  constructor(readonly groups: Schemas["MissingGroup"][]) {
    super(`the list lacks the groups ${groups.map(({ group }) => group).join(", ")}`);
  }
}

/** A table is missing, or a connection has no transaction or the wrong database. The message has the remedy. */
export class DatabaseSetupError extends XcronError {
  override name = "DatabaseSetupError";
}

/** The database has not responded in time, and the connection was discarded where the adapter can do that. */
export class DeadlineError extends XcronError {
  constructor(limitMs: number) {
    super(`the database did not respond within ${limitMs / 1_000} s`);
  }
}

/** The symbol is global because a bundler may load the SDK twice. */
const HAS_REMEDY = Symbol.for("xcron.hasRemedy");

/** Marks an error whose message ends in a command for a person. The receiver responds with all of it, and nothing else. */
export function withRemedy(error: Error): Error {
  return Object.defineProperty(error, HAS_REMEDY, { value: true });
}

export function hasRemedy(error: unknown): boolean {
  return isRecord(error) && HAS_REMEDY in error;
}

/** A lock blocks a callback for now. The receiver responds 409 and logs nothing, because xcron will retry. */
export class BusyError extends XcronError {
  /** The receiver checks this name rather than the class, because a bundler may load the SDK twice. */
  override name = "XcronBusyError";
}

/** The process has no free slot for a timer. The receiver responds 429, which xcron does not count as an attempt. */
export class NoSlotError extends XcronError {
  override name = "XcronNoSlotError";
}

/** Whether xcron has rejected a request, and would reject it again. */
export function isFinal(error: unknown): boolean {
  return error instanceof RejectedError && error.problem.retry === "never";
}

export function undefinedIfMissing(error: unknown): undefined {
  if (!(error instanceof RejectedError && error.status === 404)) throw error;
}

/** Throws if a handler returned an `Error` or an HTTP error response, which is how handlers fail in most frameworks. */
export function throwIfErrorResponse(result: unknown): void {
  if (result instanceof Error) throw result;
  if (!isRecord(result)) return;
  // Trust `status` only on an object that looks like a response, because a database row may have such a column.
  const status = "headers" in result || "body" in result ? (result.statusCode ?? result.status) : result.statusCode;
  if (typeof status === "number" && status >= 400) throw new XcronError(`the handler returned the status ${status}`);
}

/** Returns an error's message. Avoids `instanceof`, because under Jest, Node's own errors come from another realm. */
export function describe(error: unknown): string {
  return isRecord(error) && typeof error.message === "string" ? error.message : String(error);
}
