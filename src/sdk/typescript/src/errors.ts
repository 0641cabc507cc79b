import type { Problem, Schemas } from "./types.js";
import { isRecord } from "./util.js";

/** The base of all errors of a call. An invalid argument is a `TypeError` instead. */
export class XcronError extends Error {
  override name = "XcronError";
}

/** A node refused the request, which had no effect. */
export class RejectedError extends XcronError {
  override name = "RejectedError";
  /** Stable, unlike the message. */
  readonly code: string;
  readonly status: number;

  constructor(
    readonly problem: Problem,
    /** From `Retry-After`. */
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
    /** Repeat a write to a task with this key, and it is applied once. */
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

/** A list has ended without the items of some groups, which did not respond. */
export class IncompleteListError extends XcronError {
  override name = "IncompleteListError";

  constructor(readonly groups: Schemas["MissingGroup"][]) {
    super(`the list lacks the groups ${groups.map(({ group }) => group).join(", ")}`);
  }
}

/** A table is missing, or a connection has no transaction. The message has the remedy. */
export class DatabaseSetupError extends XcronError {
  override name = "DatabaseSetupError";
}

/** A callback has met a lock or a limit. The receiver responds 409 and logs nothing, because xcron's retry is the remedy. */
export class BusyError extends XcronError {
  /** The receiver checks this name rather than the class, because a bundler may load the SDK twice. */
  override name = "XcronBusyError";
}

/** A handler may return its failure, as those of most frameworks do. */
export function throwIfErrorResponse(result: unknown): void {
  if (result instanceof Error) throw result;
  if (!isRecord(result)) return;
  // A row may have a column `status` too.
  const status = "headers" in result || "body" in result ? (result.statusCode ?? result.status) : result.statusCode;
  if (typeof status === "number" && status >= 400) throw new XcronError(`the handler returned the status ${status}`);
}

/** Not by `instanceof`: under Jest, Node's own errors come from another realm. */
export function describe(error: unknown): string {
  return isRecord(error) && typeof error.message === "string" ? error.message : String(error);
}
