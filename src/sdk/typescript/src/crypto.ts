// SHA-256 and its HMAC. Node's own module is used where it exists, because Web Crypto sends each call to another thread.
import type * as NodeCrypto from "node:crypto";
import { encode } from "./util.js";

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

/** Whether one of the signatures is the HMAC of `signed`. Compares in constant time, which prevents timing attacks. */
export async function hasValidHmac(
  secret: Uint8Array<ArrayBuffer>,
  signed: Uint8Array<ArrayBuffer>,
  signatures: Uint8Array<ArrayBuffer>[],
): Promise<boolean> {
  const node = nodeCrypto();
  if (node) {
    const expected = node.createHmac("sha256", secret).update(signed).digest();
    return signatures.some((given) => given.length === expected.length && node.timingSafeEqual(given, expected));
  }

  const key = await crypto.subtle.importKey("raw", secret, HMAC, false, ["verify"]);
  for (const signature of signatures) {
    if (await crypto.subtle.verify(HMAC, key, signature, signed)) return true;
  }
  return false;
}
