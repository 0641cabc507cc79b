/** Reads an environment variable. Returns `undefined` if it is empty, or in an edge runtime without `process`. */
export function env(name: string): string | undefined {
  return (typeof process === "undefined" ? undefined : process.env[name]) || undefined;
}

/**
 * Whether this is Cloudflare Workers or Vercel's edge runtime. These cancel an incoming request's I/O when the request
 * ends, so a call must never depend on a promise of another call, which may belong to another request.
 */
export function isEdgeRuntime(): boolean {
  const { navigator } = globalThis as { navigator?: { userAgent?: string } };
  return "EdgeRuntime" in globalThis || navigator?.userAgent === "Cloudflare-Workers";
}

/** Resolves after `ms`, or as soon as `signal` aborts. */
export function sleep(ms: number, signal?: AbortSignal): Promise<void> {
  return new Promise((resolve) => {
    const wake = (): void => {
      clearTimeout(timer);
      signal?.removeEventListener("abort", wake);
      resolve();
    };
    const timer = setTimeout(wake, ms);
    signal?.addEventListener("abort", wake);
    if (signal?.aborted) wake();
  });
}

/** Returns whether `work` settles before `ms` have passed and before `signal` aborts. */
export function endsWithin(work: Promise<unknown>, ms: number, signal?: AbortSignal): Promise<boolean> {
  return new Promise((resolve) => {
    const finish = (hasEnded: boolean): void => {
      clearTimeout(timer);
      signal?.removeEventListener("abort", giveUp);
      resolve(hasEnded);
    };
    const giveUp = (): void => finish(false);
    const timer = setTimeout(giveUp, ms);
    signal?.addEventListener("abort", giveUp);
    void Promise.allSettled([work]).then(() => finish(true));
  });
}

/** Like `sleep`, but does not keep the process alive. */
export function idle(ms: number): Promise<void> {
  // In some edge runtimes, `setTimeout` returns a number, which has no `unref`.
  return new Promise((resolve) => void (setTimeout(resolve, ms) as Partial<NodeJS.Timeout>).unref?.());
}

export function randomId(): string {
  return crypto.randomUUID().replaceAll("-", "");
}

/**
 * Returns the retry delay, which doubles from 200 ms up to `maxMs`. Jitter keeps clients from all retrying together.
 */
export function backoff(retries: number, maxMs: number): number {
  return Math.min(200 * 2 ** retries, maxMs) * (0.5 + Math.random() / 2);
}

/** Reads a body, or returns `undefined` as soon as it exceeds `maxBytes`. */
export async function readBody(
  chunks: AsyncIterable<Uint8Array> | null,
  maxBytes: number,
): Promise<Uint8Array | undefined> {
  const parts: Uint8Array[] = [];
  let size = 0;
  for await (const chunk of chunks ?? []) {
    size += chunk.length;
    if (size > maxBytes) return undefined;
    parts.push(chunk);
  }
  return concat(parts);
}

export function concat(parts: Uint8Array[]): Uint8Array<ArrayBuffer> {
  const whole = new Uint8Array(parts.reduce((size, part) => size + part.length, 0));
  let offset = 0;
  for (const part of parts) {
    whole.set(part, offset);
    offset += part.length;
  }
  return whole;
}

const encoder = new TextEncoder();
const decoder = new TextDecoder();

export const encode = (text: string): Uint8Array<ArrayBuffer> => encoder.encode(text);
export const decode = (bytes: Uint8Array): string => decoder.decode(bytes);

/** Returns `undefined` for anything that is not JSON. */
export function parseJson(bytes: Uint8Array): unknown {
  try {
    return JSON.parse(decode(bytes));
  } catch {
    return undefined;
  }
}

export function isRecord(value: unknown): value is Record<string, unknown> {
  return typeof value === "object" && value !== null;
}

/** Cuts text to its first or last `maxBytes` of UTF-8. It also replaces lone surrogates, which a node refuses. */
export function clip(text: string, maxBytes: number, keep: "start" | "end" = "start"): string {
  const bytes = encode(text);
  if (bytes.length <= maxBytes) return decode(bytes);
  let cut = keep === "start" ? maxBytes : bytes.length - maxBytes;
  while (((bytes[cut] ?? 0) & 0xc0) === 0x80) cut += keep === "start" ? -1 : 1;
  return decode(keep === "start" ? bytes.subarray(0, cut) : bytes.subarray(cut));
}

/** Checks and normalizes the base URLs of nodes, given as a list or separated by commas. */
export function baseUrls(urls: string | readonly string[]): string[] {
  const list = typeof urls === "string" ? urls.split(",") : urls;
  if (list.length === 0) throw new TypeError("list at least one node");
  return list.map((text) => {
    const url = URL.canParse(text) ? new URL(text) : undefined;
    if (!url || !/^https?:$/.test(url.protocol) || url.username || url.password || url.search || url.hash) {
      // Leave the URL out of the message, because it may contain a password.
      throw new TypeError("a node's URL must look like http://10.0.0.1:8000, without credentials or a query");
    }
    return url.origin + url.pathname.replace(/\/+$/, "");
  });
}

/** Returns `value`, or throws if it is below `least` or NaN. NaN would silently disable a limit. */
export function atLeast(least: number, name: string, value: number): number {
  if (!(value >= least)) throw new TypeError(`${name} must be at least ${least}`);
  return value;
}
