import type { IncomingHttpHeaders, IncomingMessage, ServerResponse } from "node:http";
import { type HeaderReader, isReceiverEndpoint } from "./headers.js";
import { BODY_BYTES_MAX, type Endpoint, type Reply, TOO_LARGE } from "./receiver.js";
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
  const body = await bytesOf(request);
  const reply = body ? await call(endpoint, request.headers, body) : TOO_LARGE;

  // Without a length, the response would be chunked, which takes several writes.
  const headers = { "content-type": "application/json", "content-length": Buffer.byteLength(reply.body) };
  response.writeHead(reply.status, reply.headers ? { ...reply.headers, ...headers } : headers).end(reply.body);
}

function call(endpoint: Endpoint, incoming: IncomingHttpHeaders, body: Uint8Array): Promise<Reply> {
  if (isReceiverEndpoint(endpoint)) return endpoint(new IncomingHeaderReader(incoming), body);

  const headers = new Headers();
  for (const [name, value] of Object.entries(incoming)) {
    if (typeof value === "string" && !name.startsWith(":")) headers.set(name, value);
  }
  return endpoint(headers, body);
}

class IncomingHeaderReader implements HeaderReader {
  constructor(readonly incoming: IncomingHttpHeaders) {}

  get(name: string): string | null {
    const value = this.incoming[name];
    return typeof value === "string" ? value : null;
  }
}

function bytesOf(request: Incoming): Uint8Array | Promise<Uint8Array | undefined> {
  if (request.rawBody instanceof Uint8Array) return request.rawBody;
  if (request.body instanceof Uint8Array) return request.body;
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
    request.on("end", () => resolve(joined(parts)));
    request.on("error", reject);
    request.on("close", () => {
      if (!request.readableEnded) onAbort();
    });
    request.resume();
  });
}

/** Avoids the copy for a body of one chunk, unless `rawBody.buffer` would then expose other bytes. */
function joined(parts: Uint8Array[]): Uint8Array {
  const [first] = parts;
  const isWhole = parts.length === 1 && first !== undefined && first.length === first.buffer.byteLength;
  return isWhole ? new Uint8Array(first.buffer) : concat(parts);
}
