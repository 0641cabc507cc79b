// Limits how many timer handlers run in one process, so that they cannot occupy its whole pool of connections.
//
// A callback is first waiting, and then either running or refused. With a limit of three and three running calls of
// `release`, a fourth call waits briefly and is refused, while a call of `price` gets the reserved slot.
//
// An edge runtime can cancel a request without running its `finally` blocks, and a request there must not wake another.
// So in those runtimes each callback renews a lease with a timer that dies with its request, and polls while it waits.
import { NoSlotError } from "./errors.js";
import { isEdgeRuntime } from "./util.js";

/** A short wait keeps the slots busy between one response and xcron's next request. */
const WAIT_MAX_MS = 100;
const POLL_MS = 5;
const LEASE_MS = 3_000;

interface Callback {
  handler: string;
  /** When the callback counts as cancelled, in Unix milliseconds. Infinite except in edge runtimes. */
  leaseEndMs: number;
  wake?: () => void;
}

export class Admission {
  readonly #running = new Set<Callback>();
  /** The waiting callbacks, oldest first. */
  readonly #waiting = new Set<Callback>();
  readonly #isEdge = isEdgeRuntime();
  #limit = 0;

  /** Runs `work` in a slot, or throws `NoSlotError`. */
  async run<T>(handler: string, limit: number, work: () => Promise<T>): Promise<T> {
    const callback: Callback = { handler, leaseEndMs: Infinity };
    const renewal = this.#isEdge ? startLease(callback) : undefined;

    this.#limit = limit;
    this.#waiting.add(callback);
    this.#fillSlots();

    try {
      if (this.#waiting.has(callback) && countOf(handler, this.#waiting) <= limit) await this.#wait(callback);
      if (!this.#running.has(callback)) throw new NoSlotError("this process has no free slot for a timer's handler");

      return await work();
    } finally {
      clearInterval(renewal);
      this.#waiting.delete(callback);
      this.#running.delete(callback);
      this.#fillSlots();
    }
  }

  async #wait(callback: Callback): Promise<void> {
    const stepMs = this.#isEdge ? POLL_MS : WAIT_MAX_MS;

    for (let waitedMs = 0; waitedMs < WAIT_MAX_MS && this.#waiting.has(callback); waitedMs += stepMs) {
      let timer: ReturnType<typeof setTimeout> | undefined;
      await new Promise<void>((resolve) => {
        timer = setTimeout(resolve, stepMs);
        if (!this.#isEdge) callback.wake = resolve;
      });
      clearTimeout(timer);
    }
  }

  #fillSlots(): void {
    if (this.#isEdge) this.#forgetCancelled();

    for (let next = this.#next(); next; next = this.#next()) {
      this.#waiting.delete(next);
      this.#running.add(next);
      next.wake?.();
    }
  }

  /** Returns the oldest waiting callback of the handler with the fewest running calls, if there is a slot for it. */
  #next(): Callback | undefined {
    let next: Callback | undefined;
    let fewestCalls = Infinity;
    const seen = new Set<string>();

    for (const callback of this.#waiting) {
      if (seen.has(callback.handler)) continue;
      seen.add(callback.handler);

      const calls = countOf(callback.handler, this.#running);
      if (calls >= fewestCalls) continue;
      next = callback;
      fewestCalls = calls;
    }

    // One more slot is reserved for a handler without a running call, so that hung calls of another cannot delay it.
    const slots = fewestCalls === 0 ? this.#limit + 1 : this.#limit;
    return this.#running.size < slots ? next : undefined;
  }

  #forgetCancelled(): void {
    for (const callbacks of [this.#running, this.#waiting]) {
      for (const callback of callbacks) {
        if (callback.leaseEndMs < Date.now()) callbacks.delete(callback);
      }
    }
  }
}

function startLease(callback: Callback): ReturnType<typeof setInterval> {
  const renew = (): void => {
    callback.leaseEndMs = Date.now() + LEASE_MS;
  };

  renew();
  return setInterval(renew, LEASE_MS / 3);
}

function countOf(handler: string, callbacks: Set<Callback>): number {
  let count = 0;
  for (const callback of callbacks) {
    if (callback.handler === handler) count++;
  }
  return count;
}
