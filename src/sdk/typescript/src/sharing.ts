// Lets concurrent creates and deletes share requests. Nothing waits for a batch to fill.
import { RejectedError, UnknownOutcomeError } from "./errors.js";
import { type CallOptions, type Sender, Serialized } from "./sender.js";
import type { Schemas } from "./types.js";

type Result = Schemas["BatchResult"];

/** Further calls gather while this many requests are in flight. A full batch leaves anyway. */
const IN_FLIGHT = 4;
const ITEMS_MAX = 100;
/** In UTF-16 units. A longer item travels alone, so a batch stays below the node's 4 MiB. */
const ITEM_LENGTH_MAX = 8_192;

export async function sendBatch(sender: Sender, body: unknown, options?: CallOptions): Promise<Result[]> {
  const request = { ...options, body, safety: "idempotent" } as const;
  const { results } = await sender.send<Schemas["BatchResponse"]>("POST", "/v1/tasks:batch", request, (response) => {
    // The node speaks only of this attempt. The lost one may have applied an item that has failed now.
    for (const { problem } of response.results) if (problem) problem.certainty = "unknown";
    return response;
  });
  return results;
}

export class Sharing {
  readonly #sender: Sender;
  #waiting: { json: string; resolve: (result?: Result) => void; reject: (error: unknown) => void }[] = [];
  #inFlight = 0;
  readonly #lastWrites = new Map<string, Promise<unknown>>();

  constructor(sender: Sender) {
    this.#sender = sender;
  }

  /** Starts a write once the earlier ones of this id have ended. Otherwise it could overtake one in another batch. */
  async inOrder<T>(id: string, write: () => Promise<T>): Promise<T> {
    const own = this.#lastWrites.get(id)?.then(write, write) ?? write();
    this.#lastWrites.set(id, own);
    try {
      return await own;
    } finally {
      if (this.#lastWrites.get(id) === own) this.#lastWrites.delete(id);
    }
  }

  /** Returns `undefined` if the item was not applied, and is to be sent alone. */
  send(json: string): Promise<Result | undefined> | undefined {
    if (json.length > ITEM_LENGTH_MAX) return undefined;
    return new Promise((resolve, reject) => {
      const count = this.#waiting.push({ json, resolve, reject });
      if (count === ITEMS_MAX) void this.#flush();
      // Callers that were resumed together call again together.
      else if (count === 1) queueMicrotask(() => void this.#flush());
    });
  }

  async #flush(): Promise<void> {
    const calls = this.#waiting;
    if (calls.length === 0 || (this.#inFlight >= IN_FLIGHT && calls.length < ITEMS_MAX)) return;
    this.#waiting = [];
    this.#inFlight++;
    try {
      const body = new Serialized(`[${calls.map(({ json }) => json).join()}]`);
      const idempotencyKey = crypto.randomUUID();
      const results = await sendBatch(this.#sender, body, { idempotencyKey });
      calls.forEach(({ resolve, reject }, index) => {
        const result = results[index];
        const problem = result?.problem;
        if (result && !problem) resolve(result);
        // Sent again, this delete could hit a task that a later call has created.
        else if (problem?.certainty === "not_done" && problem.code === "task_not_found") reject(new RejectedError(problem));
        // Alone, it gets the retries and the exact error of a single call.
        else if (problem?.certainty === "not_done") resolve();
        else reject(new UnknownOutcomeError(idempotencyKey, problem ? new RejectedError(problem) : "it has no result"));
      });
    } catch (error) {
      // One item may be the cause.
      const isRefused = error instanceof RejectedError && error.problem.retry === "never";
      for (const { resolve, reject } of calls) {
        if (isRefused) resolve();
        else reject(error);
      }
    } finally {
      this.#inFlight--;
      void this.#flush();
    }
  }
}
