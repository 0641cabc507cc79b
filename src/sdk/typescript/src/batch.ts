// Calls the handler for as many runs of a batch as can finish before xcron's request times out.
import type { HeaderReader } from "./headers.js";
import type { Run } from "./run.js";
import { endsWithin } from "./util.js";

/**
 * Fractions of the request's timeout. A run starts only if it is expected to finish within WORK_SHARE. At
 * RESPONSE_SHARE, the response is sent even if handlers are still running.
 */
const WORK_SHARE = 0.8;
const RESPONSE_SHARE = 0.9;
/** The longest timeout that a callback can have. Assumed if the xcron-timeout header is missing or invalid. */
const TIMEOUT_MAX_MS = 600_000;

/** How long xcron waits for the response to a batch. */
export function timeoutOf(headers: HeaderReader): number {
  return Math.min(Number(headers.get("xcron-timeout")) * 1_000 || Infinity, TIMEOUT_MAX_MS);
}

export interface BatchResult {
  /** The ids of the runs that failed or did not finish in time, which xcron retries. */
  failed: string[];
  /** Present if handlers are still running, and resolves when they have ended. */
  background?: Promise<void>;
}

/** Handles the runs. With `waitsForAll`, it returns only when no handler is running, even after the timeout. */
export async function runBatch(
  { timeoutMs, concurrency, waitsForAll }: { timeoutMs: number; concurrency: number; waitsForAll: boolean },
  runs: Run[],
  handle: (run: Run) => Promise<boolean>,
): Promise<BatchResult> {
  const lastMs = performance.now() + timeoutMs * WORK_SHARE;
  const queue = runs.values();
  const done = new Set<Run>();
  let slowestMs = 0;

  const work = async (): Promise<void> => {
    for (const run of queue) {
      const beganMs = performance.now();
      if (beganMs + slowestMs < lastMs && (await handle(run))) done.add(run);
      slowestMs = Math.max(slowestMs, performance.now() - beganMs);
    }
  };

  const workers = Array.from({ length: Math.min(concurrency, runs.length) }, work);
  const ended = Promise.allSettled(workers).then(() => undefined);
  if (waitsForAll) await ended;
  const hasEnded = await endsWithin(ended, timeoutMs * RESPONSE_SHARE);

  const failed = runs.filter((run) => !done.has(run)).map(({ id }) => id);
  return hasEnded ? { failed } : { failed, background: ended };
}
