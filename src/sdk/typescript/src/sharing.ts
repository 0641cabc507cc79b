// Combines concurrent calls into shared batch requests, because a separate request costs far more CPU than an item of a
// batch.
//
// In the `automatic` mode, only the first attempt of a create is shared. If that fails, the call continues alone, with
// its own retries and errors. The `explicit` mode also shares deletes. Only its batch's idempotency key makes such a
// delete safe to repeat, so that mode retries the batch as a whole.
import { NoResponseError, NotSentError, RejectedError, UnexpectedResponseError, UnknownOutcomeError, type XcronError } from "./errors.js";
import { type CallOptions, type CallState, type ClientOptions, DEFAULT_TIMEOUT_MS, type Failure, type Sender, Serialized } from "./sender.js";
import type { Schemas } from "./types.js";
import { isEdgeRuntime, isRecord } from "./util.js";

export type SharingMode = "automatic" | "explicit";
type Result = Schemas["BatchResult"];
/** The outcome of a batched call: its result, or the state with which it must send its own request. */
type Outcome = { result: Result } | { alone: CallState };

/** A write as an item of a batch. */
export interface Item<T> {
  json: string;
  isDelete: boolean;
  /** Converts the item's result to the response of a single request. */
  response: (result: Result) => T;
}

interface Waiting {
  item: Item<unknown>;
  resolve: (outcome: Outcome) => void;
  reject: (error: unknown) => void;
}

const ROUTE = "/v1/tasks:batch";
/** Automatic batching starts above this many concurrent creates. Up to then, a batch would save little. */
const ALONE_MAX = 2;
/**
 * Once this many batches are in flight, further calls are queued until their batch is full or `GATHER_MS` has passed.
 */
const IN_FLIGHT = 2;
const GATHER_MS = 10;
/** The bounds on the number of items in a full batch, which grows with the number of calls in progress. */
const FULL_ITEMS_MIN = 100;
const FULL_ITEMS_MAX = 500;
/** The longest item to batch, in UTF-16 units. A longer one gets its own request. */
const ITEM_LENGTH_MAX = 8_192;
/** The limit on the total length of a batch's items, which keeps the request below a node's size limit of 4 MiB. */
const BATCH_LENGTH_MAX = FULL_ITEMS_MIN * ITEM_LENGTH_MAX;
/** How long automatic batching stays off after a proxy has blocked a batch request. */
const BLOCKED_MS = 60_000;

export function sharingMode({ shareRequests, fetch, timeoutMs, retries }: ClientOptions): SharingMode | undefined {
  if (shareRequests !== undefined) return shareRequests ? "explicit" : undefined;
  // Batch automatically only with retries and at least the default timeout. A batch waits for its slowest item, and
  // after a failure each call needs a retry of its own.
  const isPatient = (timeoutMs ?? DEFAULT_TIMEOUT_MS) >= DEFAULT_TIMEOUT_MS && retries !== 0;
  // Never batch automatically with a custom `fetch`, which may add credentials that depend on its caller, or expect
  // certain routes.
  return isPatient && !isEdgeRuntime() && !fetch ? "automatic" : undefined;
}

export async function sendBatch(sender: Sender, body: unknown, options?: CallOptions, state?: CallState): Promise<Result[]> {
  const afterDoubt = (response: Schemas["BatchResponse"]): Schemas["BatchResponse"] => {
    // A result describes only the latest attempt. An earlier attempt, whose response was lost, may have applied an item
    // that failed now.
    for (const { problem } of response.results) if (problem) problem.certainty = "unknown";
    return response;
  };
  return (await sender.send("POST", ROUTE, { ...options, body, safety: "idempotent" }, { ...state, afterDoubt })).results;
}

export class Sharing {
  readonly #sender: Sender;
  readonly #isExplicit: boolean;
  readonly #waiting: Waiting[] = [];
  #gatherTimer: ReturnType<typeof setTimeout> | undefined;
  #isFlushQueued = false;
  #batchesInFlight = 0;
  #shareableCalls = 0;
  #hasBatchSucceeded = false;
  #blockedUntilMs = -Infinity;

  constructor(sender: Sender, mode: SharingMode) {
    this.#sender = sender;
    this.#isExplicit = mode === "explicit";
  }

  /** Sends a write as `item` in a batch, or as a separate request through `alone`. */
  async write<T>(item: Item<T>, alone: (state: CallState) => Promise<T>): Promise<T> {
    const isShareable = item.json.length <= ITEM_LENGTH_MAX && (this.#isExplicit || !item.isDelete);
    if (isShareable) this.#shareableCalls++;
    try {
      const isShared = isShareable && (this.#isExplicit || performance.now() >= this.#blockedUntilMs);
      return await (isShared ? this.#share(item, alone) : alone({}));
    } finally {
      if (isShareable) this.#shareableCalls--;
    }
  }

  #share<T>(item: Item<T>, alone: (state: CallState) => Promise<T>): Promise<T> {
    if (!this.#isFlushQueued) {
      this.#isFlushQueued = true;
      // Flush in a microtask, so that calls made in the same tick share a batch. A promise is used because Jest's fake
      // timers would hold back `queueMicrotask`.
      void Promise.resolve().then(() => {
        this.#isFlushQueued = false;
        this.#flushOrGather();
      });
    }
    const queued = new Promise<Outcome>((resolve, reject) => this.#waiting.push({ item, resolve, reject }));
    return queued.then((outcome) => ("result" in outcome ? item.response(outcome.result) : alone(outcome.alone)));
  }

  /** Sends the batches that are ready, and starts a timer that sends any remaining calls after `GATHER_MS`. */
  #flushOrGather(isOverdue = false): void {
    // The calls are counted here rather than as each is made, so that the first calls of a tick join its batch too.
    if (!this.#isExplicit && this.#shareableCalls <= ALONE_MAX) {
      for (const { resolve } of this.#waiting.splice(0)) resolve({ alone: {} });
    }

    // Split the calls evenly, so that the node works on one batch while this process prepares the next.
    const fullItems = Math.min(Math.max(Math.ceil(this.#shareableCalls / IN_FLIGHT), FULL_ITEMS_MIN), FULL_ITEMS_MAX);
    while (this.#waiting.length > 0) {
      if (!isOverdue && this.#batchesInFlight >= IN_FLIGHT && this.#waiting.length < fullItems) {
        this.#gatherTimer ??= setTimeout(() => this.#flushOrGather(true), GATHER_MS);
        return;
      }
      void this.#flush(takeBatch(this.#waiting, fullItems));
    }
    clearTimeout(this.#gatherTimer);
    this.#gatherTimer = undefined;
  }

  async #flush(calls: Waiting[]): Promise<void> {
    this.#batchesInFlight++;
    try {
      const body = new Serialized(`[${calls.map(({ item }) => item.json).join()}]`);
      const key = crypto.randomUUID();
      const results = await (this.#isExplicit ? this.#sendWithRetries(body, key) : this.#sendOnce(body));
      if (Array.isArray(results)) calls.forEach((call, index) => settle(call, results[index], key));
      else for (const { resolve } of calls) resolve({ alone: results });
    } catch (error) {
      for (const { reject } of calls) reject(error);
    } finally {
      // While another batch is in flight, leave the flush to the next call or the `GATHER_MS` timer. This batch's
      // callers are about to resume, and their next calls can then share a request with the waiting ones.
      if (--this.#batchesInFlight === 0) this.#flushOrGather();
    }
  }

  async #sendWithRetries(body: Serialized, idempotencyKey: string): Promise<Result[] | CallState> {
    try {
      return await sendBatch(this.#sender, body, { idempotencyKey });
    } catch (error) {
      // Fall back to separate requests: one item may have caused the rejection, or a proxy may block the batch route.
      if (error instanceof RejectedError && error.problem.retry === "never") return {};
      if (error instanceof UnexpectedResponseError && error.status !== 429) return {};
      throw error;
    }
  }

  async #sendOnce(body: Serialized): Promise<Result[] | CallState> {
    const response = await this.#sender.postOnce(ROUTE, body);
    if ("value" in response && isRecord(response.value) && Array.isArray(response.value.results)) {
      this.#hasBatchSucceeded = true;
      return response.value.results as Result[];
    }
    const failure = "value" in response ? inDoubt(noResult()) : response;
    const mayBeProxy = !(failure.error instanceof RejectedError || failure.error instanceof NotSentError);
    // Some proxies block a route by closing the connection. But if a batch has succeeded before, a closed connection
    // more likely means an outage.
    if (mayBeProxy && !(failure.maySucceedLater && this.#hasBatchSucceeded)) {
      this.#blockedUntilMs = performance.now() + BLOCKED_MS;
    }
    if (failure.maySucceedLater) return { failure };
    // The batch cannot be retried, but its calls may still succeed as separate requests.
    return failure.mayBeApplied ? { failure: inDoubt(failure.error) } : {};
  }
}

/** Removes and returns the oldest calls that fit in one batch. */
function takeBatch(waiting: Waiting[], itemsMax: number): Waiting[] {
  let [count, length] = [0, 0];
  for (const { item } of waiting) {
    length += item.json.length;
    if (count === itemsMax || length > BATCH_LENGTH_MAX) break;
    count++;
  }
  return waiting.splice(0, count);
}

function settle({ item, resolve, reject }: Waiting, result: Result | undefined, batchKey: string): void {
  const problem = result?.problem;
  if (result && !problem) {
    resolve({ result });
  } else if (problem?.certainty === "not_done") {
    // Do not resend a delete that found nothing: it could remove a task that a later call has created.
    if (item.isDelete && problem.code === "task_not_found") reject(new RejectedError(problem));
    // Resend the item as a separate request to get its exact error, because batch results lack Retry-After.
    else resolve({ alone: {} });
  } else {
    const error = problem ? new RejectedError(problem) : noResult();
    if (item.isDelete) reject(new UnknownOutcomeError(batchKey, error));
    else resolve({ alone: { failure: inDoubt(error) } });
  }
}

function inDoubt(error: XcronError): Failure {
  return { error, mayBeApplied: true, maySucceedLater: true, isNodeFault: false };
}

function noResult(): XcronError {
  return new NoResponseError("the response to a batch has no result for this call");
}
