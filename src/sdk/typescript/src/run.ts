// Reads the runs that a callback carries.
import type { HeaderReader } from "./headers.js";
import type { Schemas } from "./types.js";
import { encode, isRecord, parseJson } from "./util.js";

const TEST_ID_PREFIX = "7e577e577e577e57";

/**
 * One attempt of one run. The signature covers `id` and the body. In a batch, it covers every field but `namespace`.
 * Put everything that your handler relies on, such as an order's id, in the body.
 */
export interface Run<Body = unknown> {
  /** The `webhook-id`, which the API calls `fire_id`. It is the same in every attempt. */
  readonly id: string;
  readonly task: string;
  readonly namespace: string;
  readonly due: Date;
  /** When the node began this attempt, by its own clock: the `webhook-timestamp`, which is signed. */
  readonly sentAt?: Date;
  /** The attempt's number, starting at 1. */
  readonly attempt: number;
  /** The fencing token. It increases when another node takes over. */
  readonly generation: number;
  /** How the run was started, such as `schedule` or `manual`. `undefined` in a batch. */
  readonly trigger: Schemas["Trigger"] | undefined;
  /** The hour, day, week or month that the run processes, such as `2027-03-02`, if the task has `period`. */
  readonly period?: string;
  /** The JSON body, not checked against its type. `undefined` if the body is empty or not JSON. */
  readonly body: Body;
  /** The body as received. In a batch it is serialized again, which can round numbers. */
  readonly rawBody: Uint8Array;
  /** Whether this is a test call, sent to try out the receiver. Only handlers with `testCalls` get those. */
  readonly isTest?: boolean;
}

/** Parses the run of a single callback. Returns `undefined` if the request is not a callback. */
export function parseRun(headers: HeaderReader, rawBody: Uint8Array): Run | undefined {
  const number = (name: string): number => Number(headers.get(name) || NaN);
  const fields = {
    id: headers.get("webhook-id"),
    task: headers.get("xcron-task-id"),
    due: headers.get("xcron-due"),
    attempt: number("xcron-attempt"),
    generation: number("xcron-generation"),
    body: parseJson(rawBody),
  };
  return toRun(fields, headers, rawBody);
}

/** Parses the runs of a batch. Returns `undefined` if any item is not a valid run. */
export function parseBatch(headers: HeaderReader, rawBody: Uint8Array): Run[] | undefined {
  const items = parseJson(rawBody);
  if (!Array.isArray(items) || !items.every(isRecord)) return undefined;
  const runs = items.map((item) => toRun(item, headers, encode(JSON.stringify(item.body ?? null))));
  return runs.every((run) => run !== undefined) ? runs : undefined;
}

/**
 * Whether the request is marked as a test call, but a run lacks a signed test id. The `xcron-test` header is not
 * signed, so it may have been added to a real run, which a success response would lose.
 */
export function isUnprovenTest(headers: HeaderReader, runs: Run[]): boolean {
  const isMarked = headers.get("xcron-test") === "true" || (headers.get("webhook-id") ?? "").startsWith(TEST_ID_PREFIX);
  return isMarked && !runs.every((run) => run.isTest);
}

function toRun(fields: Record<string, unknown>, headers: HeaderReader, rawBody: Uint8Array): Run | undefined {
  const { id, task, attempt, generation, body } = fields;
  const namespace = headers.get("xcron-namespace");
  const trigger = (headers.get("xcron-trigger") ?? undefined) as Run["trigger"];
  const due = new Date(String(fields.due));
  if (!isName(id) || !isName(task) || !isName(namespace) || !isCount(attempt) || !isCount(generation)) return undefined;
  if (Number.isNaN(due.getTime())) return undefined;

  const isTest = id.startsWith(TEST_ID_PREFIX);
  const run: { -readonly [Field in keyof Run]: Run[Field] } = { id, task, namespace, due, attempt, generation, trigger, body, rawBody, isTest };
  const period = headers.get("xcron-period");
  if (period) run.period = period;
  const sentSeconds = Number(headers.get("webhook-timestamp"));
  if (sentSeconds > 0) run.sentAt = new Date(sentSeconds * 1_000);
  return run;
}

/**
 * Whether the value is a valid id or name. The length is limited, because the receiver's deduplication store keeps
 * these values.
 */
function isName(value: unknown): value is string {
  return typeof value === "string" && value.length > 0 && value.length <= 256;
}

function isCount(value: unknown): value is number {
  return typeof value === "number" && Number.isSafeInteger(value) && value >= 0;
}
