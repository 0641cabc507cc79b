// What a process remembers about the timers of one callback URL.
import { Admission } from "./admission.js";
import { BoundedMap } from "./bounded-map.js";
import { isEdgeRuntime } from "./util.js";

const ENTRIES_MAX = 1_000;

/** What the setup has read from xcron. */
export interface ClusterSettings {
  isTestClock: boolean;
  /** The concurrency limit of the timers' flow, if it has one. */
  concurrency: number | undefined;
}

/** The state holds no promises, because in an edge runtime those of a cancelled request never settle. */
export class TimerState {
  /** `undefined` until xcron has responded to a setup. */
  settings: ClusterSettings | undefined;
  /** When a request must repeat the setup, in Unix milliseconds. */
  setupDueMs = 0;
  /** Whether xcron has failed to respond since the latest complete setup. `schedule` then writes only the row. */
  isDown = false;
  /** Whether the latest setup has put the task that calls `reconcile`. */
  hasReconciler = false;
  /** The handlers and options of timers, as JSON, that xcron has accepted since the latest failure. */
  readonly acceptedOptions = new BoundedMap<string, true>(100);
  /** The newest stamp that the callbacks' database is known to have. Empty before the first refresh. */
  knownStamp = "";
  /** A stamp that a locking read has not found. The read is not repeated, because a miss takes a gap lock. */
  missedStamp = "";
  /** When `schedule` may try to refresh the stamp again after a failure, in Unix milliseconds. */
  refreshAfterMs = 0;
  /** The lasting faults that have been logged, so that each is logged once. */
  readonly warnings = new Set<"setup" | "limit" | "stamp" | "database">();

  constructor(readonly admission: Admission) {}
}

/** In edge runtimes, an application may construct `Timers` for each request, so the states outlive those objects. */
const statesOfIsolate = new BoundedMap<string, TimerState>(ENTRIES_MAX);

export class TimerStates {
  readonly #states = isEdgeRuntime() ? statesOfIsolate : new BoundedMap<string, TimerState>(ENTRIES_MAX);
  /** All URLs of one `Timers` share the slots, because they share its pool. */
  readonly #admission = new Admission();

  /** `configuration` distinguishes `Timers` that have the same URL, but need different setups. */
  constructor(
    readonly url: () => string,
    readonly configuration: string,
  ) {}

  /** Returns the state of the current URL, which can depend on the caller. */
  current(): TimerState {
    return this.#of(this.url());
  }

  /** Like `current`, but a callback also runs if the application can compute its URL only in other requests. */
  forCallback(): TimerState {
    try {
      return this.current();
    } catch {
      return this.#of("");
    }
  }

  #of(url: string): TimerState {
    const key = this.configuration + url;
    const state = this.#states.get(key) ?? new TimerState(this.#admission);
    this.#states.set(key, state);
    return state;
  }
}
