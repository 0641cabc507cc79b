import { BODY_BYTES_MAX, type Endpoint, TOO_LARGE } from "./receiver.js";
import { readBody } from "./util.js";

export interface FetchHandlerOptions {
  /** Keeps a serverless function alive for a long job or a late batch: pass the platform's `waitUntil`, or `after` of Next.js. */
  waitUntil?: ((job: Promise<void>) => void) | undefined;
}

/** Adapts an endpoint to frameworks that use the Fetch API's `Request` and `Response`, such as Next.js and Hono. */
export function fetchHandler(
  endpoint: Endpoint,
  { waitUntil }: FetchHandlerOptions = {},
): (request: Request) => Promise<Response> {
  return async (request) => {
    if (request.bodyUsed) throw new Error("a middleware has consumed the bytes that xcron signed");
    const body = await readBody(request.body, BODY_BYTES_MAX);
    const reply = body ? await endpoint(request.headers, body) : TOO_LARGE;
    if (reply.background) waitUntil?.(reply.background);

    const headers = { ...reply.headers, "content-type": "application/json" };
    return new Response(reply.body, { status: reply.status, headers });
  };
}
