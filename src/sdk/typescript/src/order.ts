// Keeps the writes to each task in the order of the calls: a write is sent only after the earlier ones have ended.
// Concurrent requests can otherwise overtake each other, so that a delete finds nothing and the task is then created.
//
// Ordering is separate from batching (`order.ts`, `_order.py`), so that it does not depend on load, timeouts or a
// custom transport.
//
// - Sending a write whose attempts have run out while it waited would break the order exactly when a node is slow.
// - A handler that writes to its own task cannot deadlock with an earlier write. Only a delete waits for a callback
//   in flight, and for at most 500 ms. If that callback's handler is waiting behind the delete, the delete's verdict
//   is `maybe`.
// - Ordering limits a task to one write per round trip, which a debounce can exceed. Consecutive identical touches,
//   runs and restarts are therefore sent concurrently: their order makes no difference to the task.
// - Edge runtimes are unordered by default. They cancel an incoming request's I/O when it ends, so a write could wait
//   for a promise that never settles.
// - Turning shared requests off also turns ordering off, for programs that need fully independent calls.
// - Java and Rust need no ordering. Java's calls block, and Rust's futures do nothing until they are polled, so
//   concurrent calls have no order to keep.

/** The last write that was started for a task. */
interface LastWrite {
  /** Settles once this write and all earlier writes to the task have ended. */
  ended: Promise<unknown>;
  /** The writes that this write had to wait for. */
  earlier: Promise<unknown> | undefined;
  fingerprint: string | undefined;
}

export interface OrderOptions {
  /** The namespace of the call. Default: the client's namespace. */
  namespace?: string | undefined;
  /** A dry run waits for earlier writes, but changes nothing, so later writes do not wait for it. */
  isDryRun?: boolean | undefined;
  /**
   * Identifies the whole request of a write to one task. Consecutive writes with the same fingerprint are sent
   * concurrently, because their order makes no difference to the task.
   */
  fingerprint?: string | undefined;
}

export class WriteOrder {
  readonly #namespace: string;
  /** By namespace and task id. An entry is removed when the task has no write in progress. */
  readonly #lastWrites = new Map<string, LastWrite>();

  constructor(namespace = "default") {
    this.#namespace = namespace;
  }

  /**
   * Starts a write to the tasks `ids`. `write` is called immediately, and must wait for `earlier` before it sends
   * anything. Leaving the wait to `write` lets the call's own timeout and signal end it.
   */
  start<T>(
    ids: readonly string[],
    { namespace = this.#namespace, isDryRun, fingerprint }: OrderOptions,
    write: (earlier: Promise<unknown> | undefined) => Promise<T>,
  ): Promise<T> {
    // In the client's own namespace, the id alone is the key, which saves building a string for each create.
    const keys = namespace === this.#namespace ? ids : ids.map((id) => `${namespace}/${id}`);
    const last = this.#lastWriteOf(keys);
    const isRepeat = fingerprint !== undefined && fingerprint === last?.fingerprint;
    const earlier = isRepeat ? last.earlier : last?.ended;
    const own = write(earlier);
    if (isDryRun) return own;

    // A write can give up while it waits, and later ones must then still wait for the earlier ones.
    const entry = { ended: last ? allEnded([last.ended, own]) : own, earlier, fingerprint };
    for (const key of keys) this.#lastWrites.set(key, entry);
    const release = (): void => {
      for (const key of keys) if (this.#lastWrites.get(key) === entry) this.#lastWrites.delete(key);
    };
    entry.ended.then(release, release);
    return own;
  }

  /** Returns the last write to these tasks. If there are several, the result stands for all of them. */
  #lastWriteOf(keys: readonly string[]): LastWrite | undefined {
    const found: LastWrite[] = [];
    for (const key of keys) {
      const last = this.#lastWrites.get(key);
      if (last) found.push(last);
    }
    if (found.length <= 1) return found[0];
    return { ended: allEnded(found.map(({ ended }) => ended)), earlier: undefined, fingerprint: undefined };
  }
}

/** Waits for all writes to settle. Drops their results, which a long chain of writes would otherwise keep in memory. */
async function allEnded(writes: Promise<unknown>[]): Promise<void> {
  await Promise.allSettled(writes);
}
