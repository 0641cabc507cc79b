import type { Problem, Schemas } from "./types.js";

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

/** No node was reachable, so the request had no effect. */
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

export function describe(error: unknown): string {
  return error instanceof Error ? error.message : String(error);
}
