// The responses to timers' callbacks, from which xcron learns how fast it can send (tests/conformance/protocol.md).
import { runBatch } from "./batch.js";
import type { Reply } from "./receiver.js";
import type { Run } from "./run.js";
import { isEdgeRuntime } from "./util.js";

/** Batches are offered only while timers take at most this long, because only then is the request a large cost. */
const QUICK_MS = 20;
const OFFERED_RUNS = 16;
/** A batch gets its response within this time, so that a slow handler cannot hold back the batch's other timers. */
const BATCH_MAX_MS = 500;
const BUSY = 429;

/**
 * Adds the time spent in the SDK to a reply, so that xcron can detect a queue in front of the application. If
 * `mayOffer`, a quick success also offers to take timers in batches.
 */
export async function withPace(headers: Headers, mayOffer: boolean, respond: () => Promise<Reply>): Promise<Reply> {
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
 */
export async function runTimerBatch(runs: Run[], handle: (run: Run) => Promise<Reply>): Promise<Reply> {
  const replies: Reply[] = [];

  const failed = await runBatch(BATCH_MAX_MS, runs, 1, async (run) => {
    if (replies.at(-1)?.status === BUSY) return false;

    const reply = await handle(run);
    replies.push(reply);
    return reply.status === 200 && !reply.headers?.["xcron-capture"];
  });

  const [first] = replies;
  return first?.status === BUSY ? first : { status: 200, body: JSON.stringify({ failed }) };
}
