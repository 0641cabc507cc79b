// The responses to timers' callbacks, from which xcron learns how fast it can send (tests/conformance/protocol.md).
import type { HeaderReader } from "./headers.js";
import type { Reply } from "./receiver.js";
import type { Run } from "./run.js";
import { isEdgeRuntime } from "./util.js";

/** Batches are offered only while timers take at most this long, because only then is the request a large cost. */
const QUICK_MS = 20;
const OFFERED_RUNS = 16;
/** A batch starts no timer after this time, so that its other timers need not wait for a series of slow handlers. */
const BATCH_MAX_MS = 500;
const BUSY = 429;

/**
 * Adds the time spent in the SDK to a reply, so that xcron can detect a queue in front of the application. If
 * `mayOffer`, a quick success also offers to take timers in batches.
 */
export async function withPace(headers: HeaderReader, mayOffer: boolean, respond: () => Promise<Reply>): Promise<Reply> {
  const beganMs = performance.now();
  const result = await respond();

  const spentMs = Math.floor(performance.now() - beganMs);
  const paced: Record<string, string> = { ...result.headers, "xcron-handler-ms": String(spentMs) };

  // Edge runtimes limit the CPU time and the calls of each request.
  const runCount = Number(headers.get("xcron-batch")) || 1;
  if (mayOffer && result.status === 200 && spentMs <= QUICK_MS * runCount && !isEdgeRuntime()) {
    paced["xcron-batch-max"] = String(OFFERED_RUNS);
  }
  return { ...result, headers: paced };
}

/**
 * Runs a batch's timers one after another, each in its own slot and transaction. xcron sends those in `failed` again
 * alone, so every reply but a plain success is left to that callback.
 *
 * A running timer is always awaited: a platform that freezes the process after its response would keep its locks.
 */
export async function runTimerBatch(runs: Run[], handle: (run: Run) => Promise<Reply>): Promise<Reply> {
  const lastStartMs = performance.now() + BATCH_MAX_MS;
  const committed = new Set<Run>();

  for (const run of runs) {
    const reply = await handle(run);
    if (reply.status === BUSY && run === runs[0]) return reply;

    if (reply.status === 200 && !reply.headers?.["xcron-capture"]) committed.add(run);
    if (reply.status === BUSY || performance.now() >= lastStartMs) break;
  }

  const failed = runs.filter((run) => !committed.has(run)).map(({ id }) => id);
  return { status: 200, body: JSON.stringify({ failed }) };
}
