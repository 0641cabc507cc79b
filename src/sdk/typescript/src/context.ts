// Leaves the caller's `AsyncLocalStorage` context without `node:async_hooks`, which some runtimes lack.
import { isEdgeRuntime } from "./util.js";

/** Runs work in the asynchronous context in which this object was constructed. */
export class CapturedContext {
  readonly #queue: (() => void)[] = [];
  #wake: (() => void) | undefined;

  constructor() {
    if (!isEdgeRuntime()) void this.#serve();
  }

  run<T>(work: () => Promise<T>): Promise<T> {
    // In an edge runtime, work must stay in its own request.
    if (!this.#wake) return work();

    return new Promise((resolve) => {
      this.#queue.push(() => resolve(work()));
      this.#wake?.();
    });
  }

  /** An `await` resumes in its own function's context. This loop has no timer, so it is collected with the object. */
  async #serve(): Promise<never> {
    for (;;) {
      await new Promise<void>((resolve) => (this.#wake = resolve));
      for (const start of this.#queue.splice(0)) start();
    }
  }
}
