// Sends a request until it succeeds or must not be repeated: timeouts, retries and failover.
import {
  describe,
  NoResponseError,
  NotSentError,
  RejectedError,
  UnexpectedResponseError,
  UnknownOutcomeError,
  type XcronError,
} from "./errors.js";
import { UNSCOPED } from "./generated/routes.js";
import { type Exchange, type HttpRequest, type HttpResponse, startExchange } from "./transport.js";
import type { Problem } from "./types.js";
import { atLeast, backoff, baseUrls, decode, endsWithin, isRecord, parseJson, sleep } from "./util.js";

export interface ClientOptions {
  /** The URL of one node, or several, as a list or with commas. Default: `XCRON_API`, or `http://127.0.0.1:8000`. */
  endpoints?: string | readonly string[] | undefined;
  /** The API token. Default: `XCRON_TOKEN`. */
  token?: string | undefined;
  /**
   * The namespace of all calls. Default: `XCRON_NAMESPACE`, or the token's namespace, or `default`. Set it if only some
   * calls name the token's namespace, because the client would treat those as writes to different tasks.
   */
  namespace?: string | undefined;
  /** The timeout of each attempt, including reading its response. Default: 10,000. */
  timeoutMs?: number | undefined;
  /** The maximum number of retries with backoff, after each endpoint has been tried once. Default: 4. */
  retries?: number | undefined;
  /** The size limit of a response. Default: 128 MiB. */
  maxResponseBytes?: number | undefined;
  /**
   * Whether concurrent calls are combined into batch requests. `true` batches deletes, and creates that have an id.
   * `false` never batches. By default, only such creates are batched, and only while three or more are in progress,
   * unless the client has its own `fetch`, a shorter timeout or no retries.
   *
   * `false` also makes all calls independent, so concurrent writes to one task can apply in any order. In edge
   * runtimes, calls are independent and unbatched by default. Otherwise, the writes to a task are sent in the order of
   * the calls.
   */
  shareRequests?: boolean | undefined;
  /**
   * Replaces the global `fetch`, for example to use a proxy. It must not retry. For a private certificate authority,
   * setting `NODE_EXTRA_CA_CERTS` is enough.
   */
  fetch?: ((url: string, init: RequestInit) => Promise<Response>) | undefined;
}

export interface CallOptions {
  /** Aborts the call and its retries. A write that may have been sent fails with `UnknownOutcomeError`. */
  signal?: AbortSignal | undefined;
  timeoutMs?: number | undefined;
  retries?: number | undefined;
  namespace?: string | undefined;
  /** The key by which a node recognizes a repeated write. Default: a random key. */
  idempotencyKey?: string | undefined;
}

export type Method = "GET" | "POST" | "PUT" | "PATCH" | "DELETE";
type Scalar = string | number | boolean;

export interface RequestOptions extends CallOptions {
  query?: Readonly<Record<string, Scalar | readonly Scalar[] | null | undefined>> | undefined;
  headers?: Readonly<Record<string, string>> | undefined;
  /** The request's body, which is sent as JSON. */
  body?: unknown;
  /**
   * Decides whether to retry after a node may have received the request. A `read` has no effect, and is retried. An
   * `idempotent` write is retried with the same key. An `unsafe` write is not retried. Default: `read` for GET,
   * otherwise `unsafe`.
   */
  safety?: "read" | "idempotent" | "unsafe" | undefined;
  /** How to decode the response's body. Default: `json`. */
  responseType?: "json" | "text" | "bytes" | undefined;
}

/** A request body that is already serialized as JSON, and is sent unchanged. */
export class Serialized {
  constructor(readonly json: string) {}
}

export interface Failure {
  error: XcronError;
  mayBeApplied: boolean;
  maySucceedLater: boolean;
  /** Whether the failure may be specific to this node, so that another node is worth trying. */
  isNodeFault: boolean;
  retryAfterMs?: number | undefined;
  /** The index of the endpoint that failed. Default: the current one. */
  endpoint?: number;
}

/**
 * What a call must take into account when it sends its own request: earlier writes that it waits for, or a failed batch
 * request that it was part of.
 */
export interface CallState {
  /** Earlier writes to the same task, which must end first. The wait counts towards the timeout of each attempt. */
  earlier?: Promise<unknown> | undefined;
  /** The failure of a batch request that carried this call, which counts as the call's first attempt. */
  failure?: Failure | undefined;
}

export const DEFAULT_TIMEOUT_MS = 10_000;
/** The longest delay between retries. A leader election takes about a second. */
const BACKOFF_MAX_MS = 2_000;
/** The longest `Retry-After` that the client waits for. With a longer one, the caller gets the error. */
const RETRY_AFTER_MAX_MS = 30_000;
/** The longest delay that `setTimeout` supports. A longer one would fire at once. */
const TIMER_MAX_MS = 2 ** 31 - 1;
const UNSCOPED_ROUTE = new RegExp(`^(${UNSCOPED.join("|").replace(/\{\w+\}/g, "[^/]+")})$`);
/** The error codes of connection and TLS failures that have no `syscall` property to identify them. */
const NO_CONNECTION =
  /^(UND_ERR_CONNECT_TIMEOUT|ERR_TLS_CERT_ALTNAME_INVALID|CERT_\w+|\w*SELF_SIGNED_CERT\w*|UNABLE_TO_\w+)$/;

export class Sender {
  readonly endpoints: readonly string[];
  readonly #options: ClientOptions;
  readonly #retries: number;
  readonly #timeoutMs: number;
  readonly #maxBytes: number;
  /** The index of the endpoint that requests try first. Changes only when that endpoint fails. */
  #current = 0;

  constructor(options: ClientOptions & { endpoints: string | readonly string[] }) {
    // Validate the token here, because `Headers` would reject it later with an error that quotes it.
    if (options.token && !/^[!-~]+$/.test(options.token)) throw new TypeError("the token has an invalid character");
    this.endpoints = baseUrls(options.endpoints);
    this.#options = options;
    this.#retries = atLeast(0, "retries", options.retries ?? 4);
    this.#timeoutMs = Math.min(atLeast(1, "timeoutMs", options.timeoutMs ?? DEFAULT_TIMEOUT_MS), TIMER_MAX_MS);
    this.#maxBytes = atLeast(1, "maxResponseBytes", options.maxResponseBytes ?? 128 << 20);
  }

  /**
   * Sends a request with retries and failover. `afterDoubt` is a hook that adjusts a successful result, called only if
   * an earlier, failed attempt may have been applied too.
   */
  async send<T>(
    method: Method,
    path: string,
    options: RequestOptions = {},
    { earlier, failure, afterDoubt }: CallState & { afterDoubt?: (value: T) => T } = {},
  ): Promise<T> {
    const { signal, safety = method === "GET" ? "read" : "unsafe" } = options;
    const target = this.#target(method, path, options);
    const { request, key } = this.#prepare(method, options);
    const retriesMax = atLeast(0, "retries", options.retries ?? this.#retries);
    const limitMs = Math.min(atLeast(1, "timeoutMs", options.timeoutMs ?? this.#timeoutMs), TIMER_MAX_MS);
    let index = failure?.endpoint ?? this.#current;
    let untried = this.endpoints.length - 1;
    let retries = 0;
    let isUnknown = false;
    const final = (error: unknown): unknown => (isUnknown ? new UnknownOutcomeError(key, error) : error);

    while (!signal?.aborted) {
      let leftMs = limitMs;
      if (earlier) {
        const beganMs = performance.now();
        if (await endsWithin(earlier, limitMs, signal)) earlier = undefined;
        if (signal?.aborted) break;
        leftMs -= Math.floor(performance.now() - beganMs);
        if (earlier || leftMs < 1) failure = stillWaiting(limitMs);
        // Reload the endpoint, because the earlier writes may have failed over to another node.
        index = this.#current;
      }
      const result = failure ?? (await this.#attempt(this.endpoints[index] ?? "", target, request, leftMs, options));
      failure = undefined;
      if ("value" in result) return isUnknown && afterDoubt ? afterDoubt(result.value as T) : (result.value as T);
      // Once an attempt may have been applied, the outcome stays unknown, even if a later attempt is rejected.
      isUnknown ||= result.mayBeApplied && safety !== "read";
      if (signal?.aborted) break;
      if (result.isNodeFault) {
        const next = (index + 1) % this.endpoints.length;
        // Advance the shared endpoint index only if it still points at the failed node, so that concurrent failures on
        // that node advance it only once.
        if (this.#current === index) this.#current = next;
        index = next;
      }
      if (!result.maySucceedLater || (result.mayBeApplied && safety === "unsafe")) throw final(result.error);
      if (result.isNodeFault && untried-- > 0) continue;
      const pause = result.retryAfterMs ?? backoff(retries, BACKOFF_MAX_MS);
      if (retries++ >= retriesMax || pause > RETRY_AFTER_MAX_MS) throw final(result.error);
      await sleep(pause, signal);
    }
    throw final(signal.reason);
  }

  /** Sends a batch once, without retries. After a failure, each call in the batch retries through `send`. */
  async postOnce(path: string, body: Serialized): Promise<{ value: unknown } | Failure> {
    const endpoint = this.#current;
    const target = this.#target("POST", path, {});
    const request = { ...this.#prepare("POST", { body }).request, mayFailOnRedirect: true };

    const result = await this.#attempt(this.endpoints[endpoint] ?? "", target, request, this.#timeoutMs, {});
    return "value" in result ? result : { ...result, endpoint };
  }

  #target(method: Method, path: string, options: RequestOptions): string {
    // Without a leading slash, the path would extend the host name, and the token could go to another host.
    if (!/^\/[^?#]*$/.test(path)) throw new TypeError("a path starts with a slash; pass parameters in `query`");

    const pairs: string[] = [];
    const add = (name: string, values: Scalar | readonly Scalar[] | null | undefined): void => {
      if (values == null) return;
      for (const value of [values].flat()) pairs.push(`${name}=${encodeURIComponent(value)}`);
    };
    for (const [name, values] of Object.entries(options.query ?? {})) {
      if (name !== "namespace") add(name, values);
    }

    const usesOwnNamespace = this.#options.namespace !== undefined && !UNSCOPED_ROUTE.test(`${method} ${path}`);
    add("namespace", options.query?.namespace ?? options.namespace ?? (usesOwnNamespace ? this.#options.namespace : undefined));
    return pairs.length > 0 ? `${path}?${pairs.join("&")}` : path;
  }

  /** Builds the request once for all attempts, because an idempotency key deduplicates only identical requests. */
  #prepare(method: Method, options: RequestOptions): { request: HttpRequest; key: string } {
    const given = options.body;
    const body = given === undefined ? null : given instanceof Serialized ? given.json : JSON.stringify(given);
    if (body !== null && method === "GET") throw new TypeError("a GET request has no body");

    const headers = checkedHeaders(options);
    const key = headers["idempotency-key"] ?? crypto.randomUUID();
    if (method !== "GET") headers["idempotency-key"] = key;
    if (body !== null) headers["content-type"] = "application/json";
    if (this.#options.token) headers.authorization = `Bearer ${this.#options.token}`;
    return { request: { method, headers, body }, key };
  }

  async #attempt(
    endpoint: string,
    target: string,
    request: HttpRequest,
    limitMs: number,
    { signal, responseType = "json" }: RequestOptions,
  ): Promise<{ value: unknown } | Failure> {
    let exchange: Exchange | undefined;
    const abort = (): void => exchange?.abort(signal?.reason);
    const timer = setTimeout(() => exchange?.abort(new Error(`timed out after ${limitMs} ms`)), limitMs);
    signal?.addEventListener("abort", abort);
    try {
      exchange = startExchange(endpoint + target, request, this.#maxBytes, this.#options.fetch);
      // A custom `fetch` may have aborted the signal before it returned.
      if (signal?.aborted) abort();

      const response = await exchange.response;
      const { body } = response;
      if (!body) {
        const error = new NoResponseError(`the response of ${endpoint} exceeds ${this.#maxBytes} bytes`);
        return { error, mayBeApplied: true, maySucceedLater: false, isNodeFault: false };
      }
      if (!isSuccess(response.status)) return refusal(response, body);
      const value = responseType === "json" ? parseJson(body) : responseType === "text" ? decode(body) : body;
      return value === undefined ? refusal(response, body) : { value };
    } catch (cause) {
      // Errors name only the endpoint, because the path of a long job's report URL contains a secret token.
      const reason = isRecord(cause) ? (cause.cause ?? cause) : cause;
      // Node.js reports a redirect in these words under `redirect: "error"`, without its status.
      if (request.mayFailOnRedirect && isRecord(reason) && reason.message === "unexpected redirect") {
        const error = new NoResponseError(`${endpoint} redirected the request`, { cause });
        return { error, mayBeApplied: false, maySucceedLater: false, isNodeFault: false };
      }
      const mayBeApplied = !neverConnected(reason);
      const error = mayBeApplied
        ? new NoResponseError(`no response from ${endpoint}: ${describe(reason)}`, { cause })
        : new NotSentError(`cannot connect to ${endpoint}: ${describe(reason)}`, { cause });
      return { error, mayBeApplied, maySucceedLater: true, isNodeFault: true };
    } finally {
      clearTimeout(timer);
      signal?.removeEventListener("abort", abort);
    }
  }
}

/** Returns the caller's headers with names in lower case. Throws a `TypeError` for one that cannot be sent. */
function checkedHeaders({ headers, idempotencyKey }: RequestOptions): Record<string, string> {
  if (headers === undefined && idempotencyKey === undefined) return {};

  const checked = new Headers(headers);
  if (idempotencyKey != null) checked.set("idempotency-key", idempotencyKey);
  return Object.fromEntries(checked);
}

function isSuccess(status: number): boolean {
  return status >= 200 && status < 300;
}

function stillWaiting(limitMs: number): Failure {
  const error = new NotSentError(`timed out after ${limitMs} ms behind an earlier write to the same task`);
  return { error, mayBeApplied: false, maySucceedLater: true, isNodeFault: false, retryAfterMs: 0 };
}

/** Whether the error proves that the request was never sent. No HTTP library reports that directly. */
function neverConnected(reason: unknown): boolean {
  if (!isRecord(reason)) return false;
  if (Array.isArray(reason.errors)) return reason.errors.length > 0 && reason.errors.every(neverConnected);
  return reason.syscall === "connect" || reason.syscall === "getaddrinfo" || NO_CONNECTION.test(String(reason.code));
}

function refusal({ status, retryAfter }: HttpResponse, body: Uint8Array): Failure {
  // Nodes send Retry-After in seconds, never as a date.
  const seconds = /^\d+$/.exec(retryAfter ?? "");
  const retryAfterMs = seconds ? Number(seconds[0]) * 1_000 : undefined;
  const problem = parseJson(body);
  if (isProblem(problem)) {
    return {
      error: new RejectedError(problem, retryAfterMs),
      mayBeApplied: problem.certainty !== "not_done",
      maySucceedLater: problem.retry !== "never",
      isNodeFault: status === 503 || status === 504,
      retryAfterMs,
    };
  }
  return {
    error: new UnexpectedResponseError(status, decode(body), retryAfterMs),
    // A proxy may return an error even though the node applied the request.
    mayBeApplied: isSuccess(status) || status >= 500 || status === 408,
    maySucceedLater: status >= 500 || status === 408 || status === 429,
    isNodeFault: status >= 500,
    retryAfterMs,
  };
}

function isProblem(value: unknown): value is Problem {
  return isRecord(value) && ["code", "certainty", "retry"].every((field) => typeof value[field] === "string");
}

/** Escapes an id or a name for a path. */
export function segment(name: string): string {
  // A URL parser resolves dots even if they are escaped, and the request would go to another route.
  if (typeof name !== "string" || /^\.{0,2}$/.test(name)) {
    throw new TypeError(`${JSON.stringify(name)} cannot be used as an id or a name`);
  }
  return encodeURIComponent(name);
}
