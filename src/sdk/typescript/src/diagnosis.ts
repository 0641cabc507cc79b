// Describes a failed job for the run's page in xcron's dashboard: the cause, the stack trace, and the process that ran
// it.
import { describe } from "./errors.js";
import { clip, encode, env, isRecord } from "./util.js";

/** The maximum number of causes to follow, because a chain of causes can be circular. */
const CAUSES_MAX = 10;
/** A long trace keeps this much of its start and of its end, where the root cause is. */
const TRACE_PART_BYTES = 4_000;

/**
 * Describes this process by host and pid. Avoids importing `node:os`, because edge runtimes lack it and may lack
 * `process`.
 */
export function instance(): string {
  const node: Partial<NodeJS.Process> = typeof process === "undefined" ? {} : process;
  const host = node.getBuiltinModule?.("node:os").hostname() ?? env("HOSTNAME") ?? "unknown";
  return `Instance: ${clip(host, 128)} (pid ${node.pid ?? "unknown"})`;
}

/** The error's message and its root cause, in at most `maxBytes`. A long message leaves room for the cause. */
export function summary(error: unknown, maxBytes: number): string {
  const root = causes(error).at(-1);
  const type = isRecord(root) && typeof root.name === "string" ? `${root.name}: ` : "";
  const cause = root === undefined ? "" : ` (caused by ${clip(type + describe(root), maxBytes / 2)})`;
  return clip(describe(error), maxBytes - encode(cause).length) + cause;
}

export function stackTrace(error: unknown): string {
  const stack = (one: unknown): string => (isRecord(one) && typeof one.stack === "string" ? one.stack : describe(one));
  const trace = [error, ...causes(error)].map(stack).join("\nCaused by: ");
  if (encode(trace).length <= 2 * TRACE_PART_BYTES) return clip(trace, Infinity);
  return `${clip(trace, TRACE_PART_BYTES)}\n...\n${clip(trace, TRACE_PART_BYTES, "end")}`;
}

/**
 * Returns the error's chain of causes. Also follows the first error of an `AggregateError`, which is how Node.js
 * reports a failed connection, without a message.
 */
function causes(error: unknown, limit = CAUSES_MAX): unknown[] {
  if (!isRecord(error) || limit === 0) return [];
  const cause: unknown = error.cause ?? (Array.isArray(error.errors) ? error.errors[0] : undefined);
  return cause === undefined ? [] : [cause, ...causes(cause, limit - 1)];
}
