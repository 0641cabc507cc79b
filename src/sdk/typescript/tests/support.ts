import { type ChildProcess, spawn } from "node:child_process";
import { createHmac } from "node:crypto";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { createServer, type RequestListener } from "node:http";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { afterAll, beforeAll, onTestFinished, vi } from "vitest";
import { Xcron } from "xcron";

export const BIN = process.env.XCRON_BIN ?? "xcron";
export const SECRET = `whsec_${Buffer.alloc(32, 1).toString("base64")}`;
export const TEST_ID = "7e577e577e577e57".padEnd(32, "0");

export const eventually = <T>(check: () => T | Promise<T>) => vi.waitFor(check, { timeout: 60_000, interval: 50 });

/** A promise that the test resolves. */
export function gate() {
  let open!: () => void;
  const opened = new Promise<void>((resolve) => (open = resolve));
  return { open, opened };
}

/** Serves until the test ends. */
export async function serve(listener: RequestListener) {
  const server = createServer(listener).listen(0, "127.0.0.1");
  onTestFinished(() => server.close().closeAllConnections());
  await once(server, "listening");
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
}

/** An address that was ours a moment ago. Other programs and outgoing connections take their ports on 127.0.0.1. */
export async function freeAddress(host: string) {
  const server = createServer().listen(0, host);
  await once(server, "listening");
  const { port } = server.address() as AddressInfo;
  await once(server.close(), "close");
  return `${host}:${port}`;
}

export function spawnNode(flags: string[]) {
  const env = Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith("XCRON_")));
  return spawn(BIN, ["serve", "--until-stdin-ends", ...flags], { env, stdio: ["pipe", "pipe", "ignore"] });
}

export async function kill(child: ChildProcess) {
  if (child.exitCode === null && child.signalCode === null && child.kill("SIGKILL")) await once(child, "exit");
}

/** One node on the real clock for all tests of a file. */
export function sharedNode(flags: string[] = []) {
  const node = {} as { url: string; xcron: Xcron };
  let data: string;
  let child: ReturnType<typeof spawnNode>;
  beforeAll(async () => {
    data = mkdtempSync(join(tmpdir(), "xcron-sdk-"));
    child = spawnNode(["--data", join(data, "node"), "--listen", "127.0.0.1:0", "--groups", "2", ...flags]);
    const [line] = await once(createInterface(child.stdout), "line");
    node.url = /http:\/\/[\d.]+:\d+/.exec(line)?.[0] ?? line;
    node.xcron = new Xcron({ endpoints: node.url, token: "", namespace: "default" });
    await eventually(() => node.xcron.request("GET", "/readyz", { responseType: "text" }));
  });
  afterAll(async () => {
    await kill(child);
    rmSync(data, { recursive: true });
  });
  return node;
}

export async function secretOf(xcron: Xcron) {
  return (await xcron.request<{ secrets: string[] }>("GET", "/v1/secrets/shop")).secrets;
}

/** A callback as a node would send it, signed with node:crypto rather than the SDK's code. */
export function callback(fields: Record<string, string> = {}, body = "{}", secret = SECRET): [Headers, Buffer] {
  const headers = new Headers({
    "webhook-id": "run1",
    "webhook-timestamp": String(Math.floor(Date.now() / 1_000)),
    "xcron-task-id": "task",
    "xcron-namespace": "default",
    "xcron-due": "2027-01-01T08:00:00.000Z",
    "xcron-trigger": "schedule",
    "xcron-attempt": "1",
    "xcron-generation": "1",
    ...fields,
  });
  const hmac = createHmac("sha256", Buffer.from(secret.slice("whsec_".length), "base64"));
  hmac.update(`${headers.get("webhook-id")}.${headers.get("webhook-timestamp")}.${body}`);
  headers.set("webhook-signature", `v1,${hmac.digest("base64")}`);
  return [headers, Buffer.from(body)];
}

export function problem(status: number, certainty: string, retry: string, headers: Record<string, string> = {}) {
  return Response.json({ status, certainty, retry, code: `code_${status}`, detail: "detail" }, { status, headers });
}

/** What `fetch` throws if nothing listens, and if a connection breaks. sender.test.ts provokes the real ones too. */
export const refused = () => new TypeError("fetch failed", { cause: { code: "ECONNREFUSED", syscall: "connect" } });
export const reset = () => new TypeError("fetch failed", { cause: { code: "ECONNRESET", syscall: "read" } });
