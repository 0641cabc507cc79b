import type { IncomingMessage, ServerResponse } from "node:http";
import { BODY_BYTES_MAX, type Endpoint, TOO_LARGE } from "./receiver.js";
import { readBody } from "./util.js";

/** `express.raw()` leaves the bytes in `body`; NestJS and Firebase keep them in `rawBody`. */
type Incoming = IncomingMessage & { body?: unknown; rawBody?: unknown };

export type ExpressHandler = (request: Incoming, response: ServerResponse, next?: (error: unknown) => void) => void;

/** Serves an endpoint in Express 4 or 5, or in `node:http`. Mount it before `express.json()`. */
export function expressHandler(endpoint: Endpoint): ExpressHandler {
  return (request, response, next) => {
    serve(endpoint, request, response).catch((error: unknown) => {
      if (next) next(error);
      else response.destroy();
    });
  };
}

async function serve(endpoint: Endpoint, request: Incoming, response: ServerResponse): Promise<void> {
  const headers = new Headers();
  for (const [name, value] of Object.entries(request.headers)) {
    if (typeof value === "string" && !name.startsWith(":")) headers.set(name, value);
  }
  const body = await bytesOf(request);
  const reply = body ? await endpoint(headers, body) : TOO_LARGE;
  // Discard the rest of an oversized body. Destroying the request would also lose the 413 response.
  if (!body) request.resume();

  response.writeHead(reply.status, { ...reply.headers, "content-type": "application/json" }).end(reply.body);
}

async function bytesOf(request: Incoming): Promise<Uint8Array | undefined> {
  const kept = [request.rawBody, request.body].find((body) => body instanceof Uint8Array);
  if (kept) return kept;
  if (request.readableDidRead) {
    const remedy = "mount this route before express.json(), or in NestJS set `rawBody: true`";
    throw new Error(`a parser has consumed the bytes that xcron signed: ${remedy}`);
  }
  return readBody(request.iterator({ destroyOnReturn: false }), BODY_BYTES_MAX);
}
