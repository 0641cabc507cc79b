// Calls the handler for as many runs of a batch as can finish before xcron's request times out.
import type { Run } from "./run.js";
import { sleep } from "./util.js";

/**
 * Fractions of the request's timeout. A run starts only if it is expected to finish within WORK_SHARE. At
 * RESPONSE_SHARE, the response is sent even if handlers are still running.
 */
const WORK_SHARE = 0.8;
const RESPONSE_SHARE = 0.9;
/** The longest timeout that a callback can have. Assumed if the xcron-timeout header is missing or invalid. */
const TIMEOUT_MAX_MS = 600_000;

/** How long xcron waits for the response to a batch. */
export function timeoutOf(headers: Headers): number {
  return Math.min(Number(headers.get("xcron-timeout")) * 1_000 || Infinity, TIMEOUT_MAX_MS);
}

/** Handles the runs, and returns the ids of those that failed or did not finish in time, which xcron retries. */
export async function runBatch(
  timeoutMs: number,
  runs: Run[],
  concurrency: number,
  handle: (run: Run) => Promise<boolean>,
): Promise<string[]> {
  const lastMs = performance.now() + timeoutMs * WORK_SHARE;
  const [queue, done, ended] = [runs.values(), new Set<Run>(), new AbortController()];
  let slowestMs = 0;
  const work = async (): Promise<void> => {
    for (const run of queue) {
      const beganMs = performance.now();
      if (beganMs + slowestMs < lastMs && (await handle(run))) done.add(run);
      slowestMs = Math.max(slowestMs, performance.now() - beganMs);
    }
  };
  const late = sleep(timeoutMs * RESPONSE_SHARE, ended.signal);
  await Promise.race([late, Promise.all(Array.from({ length: Math.min(concurrency, runs.length) }, work))]);
  ended.abort();
  return runs.filter((run) => !done.has(run)).map(({ id }) => id);
}
