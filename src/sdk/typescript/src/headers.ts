// Lets an adapter skip building a `Headers` object, which costs more than verifying the callback.
import type { Endpoint, Reply } from "./receiver.js";

/** The part of `Headers` that a receiver uses. It asks for names in lower case. */
export type HeaderReader = Pick<Headers, "get">;

/** An endpoint of a `Receiver`. An application's own endpoint, or its wrapper around one, may use all of `Headers`. */
export type ReceiverEndpoint = (headers: HeaderReader, body: Uint8Array) => Promise<Reply>;

const receiverEndpoints = new WeakSet<Endpoint>();

export function markAsReceiverEndpoint(endpoint: ReceiverEndpoint): Endpoint {
  receiverEndpoints.add(endpoint);
  return endpoint;
}

export function isReceiverEndpoint(endpoint: Endpoint): endpoint is ReceiverEndpoint {
  return receiverEndpoints.has(endpoint);
}
