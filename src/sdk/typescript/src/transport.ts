// Sends one HTTP request and reads its response, without retries.
//
// Node.js's `fetch` wraps a dispatcher of undici in web streams and objects, which cost several times as much CPU as the
// request itself. So requests go to that dispatcher directly. They still use the connections of `fetch`, and obey
// `setGlobalDispatcher` and `NODE_USE_ENV_PROXY`. Other runtimes, and a `fetch` that was replaced, use `fetch`.
import { concat, readBody } from "./util.js";

export type Fetch = (url: string, init: RequestInit) => Promise<Response>;

export interface HttpRequest {
  method: string;
  /** The names are in lower case. */
  headers: Record<string, string>;
  body: string | null;
  /** Whether `fetch` may report a redirect as an error without its status, which saves it a copy of the body. */
  mayFailOnRedirect?: boolean;
}

export interface HttpResponse {
  status: number;
  retryAfter: string | undefined;
  /** `undefined` if the body exceeds the size limit. */
  body: Uint8Array | undefined;
}

/** A request in flight. `abort` closes it, and rejects `response` with the reason. */
export interface Exchange {
  response: Promise<HttpResponse>;
  abort: (reason: unknown) => void;
}

interface DispatchController {
  abort(reason: unknown): void;
}

/** The part of undici's `Dispatcher` that this module uses. */
interface Dispatcher {
  dispatch(
    request: { origin: string; path: string; method: string; headers: Record<string, string>; body: string | null },
    handler: {
      onRequestStart(controller: DispatchController): void;
      onResponseStart(controller: DispatchController, status: number, headers: Record<string, unknown>): void;
      onResponseData(controller: DispatchController, chunk: Uint8Array): void;
      onResponseEnd(): void;
      onResponseError(controller: DispatchController, error: Error): void;
    },
  ): void;
}

/** Where undici documents that it keeps its global dispatcher. The number changes with the `Dispatcher` interface. */
const GLOBAL_DISPATCHER = Symbol.for("undici.globalDispatcher.2");

/** The global `fetch` at the last request, and whether it is the one that Node.js provides. */
let lastFetch: { fetch: unknown; isBuiltIn: boolean } | undefined;

export function startExchange(url: string, request: HttpRequest, maxBytes: number, ownFetch: Fetch | undefined): Exchange {
  const dispatcher = ownFetch ? undefined : dispatcherOfFetch();
  if (dispatcher) return dispatch(dispatcher, new URL(url), request, maxBytes);

  const controller = new AbortController();
  const response = callFetch(ownFetch ?? fetch, url, request, maxBytes, controller.signal);
  return { response, abort: (reason) => controller.abort(reason) };
}

/** Returns `undefined` if a mock, a tracer or a framework has replaced `fetch`, because it expects to see requests. */
function dispatcherOfFetch(): Dispatcher | undefined {
  if (lastFetch?.fetch !== fetch) {
    // Only its source tells the built-in function from one that replaced it before this module was loaded.
    const isBuiltIn = Function.prototype.toString.call(fetch).includes("internal/deps/undici");
    lastFetch = { fetch, isBuiltIn };
    // Node.js creates the dispatcher at the first use of a class of the Fetch API.
    if (isBuiltIn) new Headers();
  }
  return lastFetch.isBuiltIn ? (globalThis as { [GLOBAL_DISPATCHER]?: Dispatcher })[GLOBAL_DISPATCHER] : undefined;
}

function dispatch(dispatcher: Dispatcher, url: URL, { method, headers, body }: HttpRequest, maxBytes: number): Exchange {
  const { promise, resolve, reject } = Promise.withResolvers<HttpResponse>();
  const response: HttpResponse = { status: 0, retryAfter: undefined, body: undefined };
  const parts: Uint8Array[] = [];
  let size = 0;
  let started: DispatchController | undefined;
  let isAborted = false;

  // Some firewalls refuse a request without a user agent. This is the one that `fetch` sends.
  headers["user-agent"] ??= "node";

  dispatcher.dispatch(
    { origin: url.origin, path: url.pathname + url.search, method, headers, body },
    {
      onRequestStart(controller) {
        started = controller;
        // A request that was aborted while it waited for its connection must not be written.
        if (isAborted) controller.abort(new Error("the request was aborted"));
      },
      onResponseStart(_, status, { "retry-after": retryAfter }) {
        response.status = status;
        response.retryAfter = typeof retryAfter === "string" ? retryAfter : undefined;
      },
      onResponseData(controller, chunk) {
        size += chunk.length;
        if (size <= maxBytes) {
          parts.push(chunk);
          return;
        }
        resolve(response);
        controller.abort(new Error("the response is too large"));
      },
      onResponseEnd() {
        if (size <= maxBytes) response.body = concat(parts);
        resolve(response);
      },
      onResponseError: (_, error) => reject(error),
    },
  );

  const abort = (reason: unknown): void => {
    isAborted = true;
    reject(reason);
    started?.abort(new Error("the request was aborted", { cause: reason }));
  };
  return { response: promise, abort };
}

async function callFetch(send: Fetch, url: string, request: HttpRequest, maxBytes: number, signal: AbortSignal): Promise<HttpResponse> {
  // With any other values of `redirect` and `window`, `fetch` copies the request and its body in case it must resend
  // them.
  const redirects = request.mayFailOnRedirect ? ({ redirect: "error", window: null } as const) : ({ redirect: "manual" } as const);
  // Next.js caches the responses of `fetch` unless it is told not to.
  const init = { method: request.method, headers: new Headers(request.headers), body: request.body, cache: "no-store" } as const;
  const response = await send(url, { ...init, ...redirects, signal });

  const chunks = response.body instanceof ReadableStream ? untilAborted(response.body, signal) : response.body;
  const body = await readBody(chunks, maxBytes);
  return { status: response.status, retryAfter: response.headers.get("retry-after") ?? undefined, body };
}

/**
 * Yields a response's chunks, and throws once `signal` aborts. Passing the signal to `fetch` is not enough: under
 * `redirect: "error"`, Node.js 20 can garbage-collect its listener after the headers have arrived.
 */
async function* untilAborted(body: ReadableStream<Uint8Array>, signal: AbortSignal): AsyncIterable<Uint8Array> {
  const reader = body.getReader();
  const cancel = (): void => void reader.cancel().catch(() => undefined);
  signal.addEventListener("abort", cancel);
  try {
    while (!signal.aborted) {
      const { done, value } = await reader.read();
      if (done) break;
      yield value;
    }
    signal.throwIfAborted();
  } finally {
    cancel();
  }
}
