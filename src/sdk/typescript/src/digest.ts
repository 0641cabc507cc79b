import { BoundedMap } from "./bounded-map.js";
import { encode } from "./util.js";

/** Each `schedule` needs the same few digests, and Web Crypto computes each one on another thread. */
const cache = new BoundedMap<string, string>(1_000);

/** Returns the first 16 hexadecimal digits of the text's SHA-256. */
export async function digest(text: string): Promise<string> {
  const known = cache.get(text);
  if (known !== undefined) return known;

  const hash = new DataView(await crypto.subtle.digest("SHA-256", encode(text)));
  const digits = hash.getBigUint64(0).toString(16).padStart(16, "0");
  cache.set(text, digits);
  return digits;
}
