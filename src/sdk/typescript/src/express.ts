import type { IncomingMessage, ServerResponse } from "node:http";
import { BODY_BYTES_MAX, type Endpoint, TOO_LARGE } from "./receiver.js";
import { concat } from "./util.js";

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

  response.writeHead(reply.status, { ...reply.headers, "content-type": "application/json" }).end(reply.body);
}

async function bytesOf(request: Incoming): Promise<Uint8Array | undefined> {
  const kept = [request.rawBody, request.body].find((body) => body instanceof Uint8Array);
  if (kept) return kept;
  if (request.readableDidRead) {
    const remedy = "mount this route before express.json(), or in NestJS set `rawBody: true`";
    throw new Error(`a parser has consumed the bytes that xcron signed: ${remedy}`);
  }
  return readRequest(request);
}

/** Returns `undefined` as soon as the body is too large. Events cost much less than the stream's iterator. */
function readRequest(request: Incoming): Promise<Uint8Array | undefined> {
  return new Promise((resolve, reject) => {
    const parts: Uint8Array[] = [];
    let size = 0;

    const onAbort = (): void => reject(new Error("the request was aborted"));
    if (request.readableEnded) resolve(new Uint8Array());
    else if (request.destroyed) onAbort();

    // The rest of an oversized body is read and dropped. Destroying the request would also lose the 413 response.
    request.on("data", (chunk: Uint8Array) => {
      size += chunk.length;
      if (size <= BODY_BYTES_MAX) parts.push(chunk);
      else resolve(undefined);
    });
    request.on("end", () => resolve(concat(parts)));
    request.on("error", reject);
    request.on("close", () => {
      if (!request.readableEnded) onAbort();
    });
    request.resume();
  });
}
