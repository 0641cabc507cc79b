// SHA-256 and its HMAC. Node's own module is used where it exists, because Web Crypto sends each call to another thread.
import type * as NodeCrypto from "node:crypto";
import { concat, encode } from "./util.js";

const HMAC = { name: "HMAC", hash: "SHA-256" };

/** Loads the module without an import, which a bundler for edge runtimes would refuse. */
function nodeCrypto(): typeof NodeCrypto | undefined {
  const { process } = globalThis as { process?: Partial<NodeJS.Process> };
  return process?.getBuiltinModule?.("node:crypto");
}

/** Returns the first 16 hexadecimal digits of the text's SHA-256. */
export async function digest(text: string): Promise<string> {
  const node = nodeCrypto();
  if (node) return node.createHash("sha256").update(text).digest("hex").slice(0, 16);

  const hash = new DataView(await crypto.subtle.digest("SHA-256", encode(text)));
  return hash.getBigUint64(0).toString(16).padStart(16, "0");
}

/** Returns the HMAC of `prefix` followed by `body`, in base64. Only Web Crypto makes the result a promise. */
export type Signer = (prefix: string, body: Uint8Array) => string | Promise<string>;

export function createSigner(secret: Uint8Array<ArrayBuffer>): Signer {
  const node = nodeCrypto();
  if (node) {
    const key = node.createSecretKey(secret);
    return (prefix, body) => node.createHmac("sha256", key).update(prefix).update(body).digest("base64");
  }

  return async (prefix, body) => {
    const key = await crypto.subtle.importKey("raw", secret, HMAC, false, ["sign"]);
    const signature = await crypto.subtle.sign(HMAC, key, concat([encode(prefix), body]));
    return btoa(String.fromCharCode(...new Uint8Array(signature)));
  };
}

/** Compares in a time that does not depend on where the texts differ, which prevents timing attacks. */
export function isEqualInConstantTime(given: string, expected: string): boolean {
  if (given.length !== expected.length) return false;

  let difference = 0;
  for (let index = 0; index < expected.length; index++) difference |= given.charCodeAt(index) ^ expected.charCodeAt(index);
  return difference === 0;
}
