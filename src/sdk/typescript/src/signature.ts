// Standard Webhooks signatures: https://www.standardwebhooks.com
import { createSigner, isEqualInConstantTime, type Signer } from "./crypto.js";
import type { HeaderReader } from "./headers.js";
import { atLeast } from "./util.js";

/** A callback is not authentic. */
export class SignatureError extends Error {
  override name = "SignatureError";
}

/**
 * The maximum number of signatures checked per request, to limit the work that an attacker can cause. xcron sends two
 * while a secret is rotated.
 */
const SIGNATURES_MAX = 8;
const DIGITS = /^\d+$/;

export class Verifier {
  readonly #signers: Signer[];
  readonly #toleranceMs: number;

  /** Takes the secrets of `xcron secret URL`, as a list or separated by white space. */
  constructor(secret: string | readonly string[], toleranceMs = 300_000) {
    const texts = [secret].flat().flatMap((text) => text.split(/\s+/).filter(Boolean));
    if (texts.length === 0) throw new TypeError("the signing secret is empty");
    this.#signers = texts.map((text) => {
      const bytes = fromBase64(text.replace(/^whsec_/, ""));
      // 24 bytes is the specification's minimum. The check also catches a secret's name passed instead of its value.
      if (!bytes || bytes.length < 24)
        throw new TypeError("a signing secret is `whsec_` and at least 24 bytes in base64");
      return createSigner(bytes);
    });
    this.#toleranceMs = atLeast(0, "toleranceMs", toleranceMs);
  }

  /** Throws `SignatureError` unless the callback is recent and signed. `body` must be the bytes as received. */
  async verify(headers: HeaderReader, body: Uint8Array, nowMs = Date.now()): Promise<void> {
    const timestamp = requiredHeader(headers, "webhook-timestamp");
    if (!DIGITS.test(timestamp) || Math.abs(nowMs - Number(timestamp) * 1_000) > this.#toleranceMs) {
      throw new SignatureError("the timestamp is too far from now");
    }
    const id = requiredHeader(headers, "webhook-id");
    // Reject dots in the id: the signed text could otherwise be split into another id, timestamp and body.
    if (id.includes(".")) throw new SignatureError("the header webhook-id contains a dot");

    const signatures = requiredHeader(headers, "webhook-signature");
    for (const sign of this.#signers) {
      const expected = sign(`${id}.${timestamp}.`, body);
      if (hasSignature(signatures, typeof expected === "string" ? expected : await expected)) return;
    }
    throw new SignatureError("no signature matches the secret");
  }
}

function requiredHeader(headers: HeaderReader, name: string): string {
  const value = headers.get(name);
  if (!value) throw new SignatureError(`the header ${name} is missing`);
  return value;
}

function hasSignature(header: string, expected: string): boolean {
  let checked = 0;
  for (const entry of header.split(" ")) {
    if (!entry.startsWith("v1,")) continue;
    if (isEqualInConstantTime(entry.slice("v1,".length), expected)) return true;
    if (++checked === SIGNATURES_MAX) break;
  }
  return false;
}

function fromBase64(text: string): Uint8Array<ArrayBuffer> | undefined {
  try {
    return Uint8Array.from(atob(text), (character) => character.charCodeAt(0));
  } catch {
    return undefined;
  }
}
