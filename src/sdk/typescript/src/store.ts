import type { Run } from "./run.js";
import { atLeast } from "./util.js";

export type Claim = "claimed" | "running" | "done" | "stale";

/**
 * Records runs, so that a receiver can drop duplicates, and each task's highest generation (a counter that rises with
 * each new xcron leader), so that it can drop requests from an outdated leader. A persistent store must let the claims
 * of a dead process expire.
 */
export interface RunStore {
  /**
   * In one atomic step, returns the first that applies:
   * - `done`, if the run has succeeded;
   * - `stale`, if a run of its namespace and task was claimed with a higher generation;
   * - `running`, if the run is claimed;
   * - `claimed`, after recording the run and its generation.
   */
  claim(run: Run): Claim | Promise<Claim>;
  /** Records that the run succeeded, so that it is never handled again. */
  complete(run: Run): void | Promise<void>;
  /** Releases the claim of a failed run, so that a retry can claim it. */
  release(run: Run): void | Promise<void>;
}

/** The default store, for one process. Beyond `capacity` it forgets the oldest tasks and finished runs. */
export class MemoryStore implements RunStore {
  readonly #capacity: number;
  readonly #running = new Set<string>();
  readonly #done = new Map<string, true>();
  readonly #generations = new Map<string, number>();

  constructor(capacity = 100_000) {
    this.#capacity = atLeast(1, "capacity", capacity);
  }

  claim({ id, namespace, task, generation }: Run): Claim {
    const key = `${namespace}/${task}`;
    if (this.#done.has(id)) return "done";
    const highest = this.#generations.get(key);
    if (generation < (highest ?? 0)) return "stale";
    if (this.#running.has(id)) return "running";
    // Record the generation only for new runs. The request's signature does not cover it, so an old request replayed
    // with a huge generation could otherwise make all later runs of the task look stale.
    // The delete moves a known task to the end of the order of eviction.
    if (highest !== undefined) this.#generations.delete(key);
    this.#remember(this.#generations, key, generation);
    this.#running.add(id);
    return "claimed";
  }

  complete({ id }: Run): void {
    this.#running.delete(id);
    this.#remember(this.#done, id, true);
  }

  release({ id }: Run): void {
    this.#running.delete(id);
  }

  #remember<Value>(map: Map<string, Value>, key: string, value: Value): void {
    map.set(key, value);
    if (map.size <= this.#capacity) return;
    // Evict a tenth at once, because finding a Map's oldest key gets slower with each deleted entry.
    for (const oldest of map.keys()) {
      if (map.size <= Math.ceil(this.#capacity * 0.9)) break;
      map.delete(oldest);
    }
  }
}
