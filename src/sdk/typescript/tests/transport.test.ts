// In Node.js, requests skip `fetch` and go to its dispatcher.
import { execFile } from "node:child_process";
import { once } from "node:events";
import type { IncomingHttpHeaders } from "node:http";
import { promisify } from "node:util";
import { expect, onTestFinished, test, vi } from "vitest";
import { UnknownOutcomeError, Xcron } from "xcron";
import { gate, serve } from "./support.js";

const GLOBAL_DISPATCHER = Symbol.for("undici.globalDispatcher.2");

function setGlobalDispatcher(dispatcher: unknown) {
  // Node.js creates its own dispatcher at the first use of `Headers`, and that one must come back after the test.
  new Headers();
  const original = Reflect.get(globalThis, GLOBAL_DISPATCHER);
  Reflect.set(globalThis, GLOBAL_DISPATCHER, dispatcher);
  onTestFinished(() => void Reflect.set(globalThis, GLOBAL_DISPATCHER, original));
}

async function recordingClient() {
  const received: { url?: string; headers: IncomingHttpHeaders }[] = [];
  const endpoints = await serve(({ url, headers }, response) => {
    received.push({ url, headers });
    response.end("{}");
  });
  return { xcron: new Xcron({ endpoints, retries: 0 }), received };
}

test("the built-in fetch is skipped", async () => {
  const { xcron, received } = await recordingClient();
  await xcron.tasks.get("a");
  // `fetch` adds this header to every request.
  expect(received[0].headers).not.toHaveProperty("sec-fetch-mode");
});

test("a fetch that was replaced before the SDK was loaded gets the requests", async () => {
  const endpoints = await serve((_, response) => response.end('{"id":"real"}'));
  const program = `
    globalThis.fetch = async () => Response.json({ id: "mocked" });
    const { Xcron } = await import("xcron");
    console.log((await new Xcron({ endpoints: "${endpoints}" }).tasks.get("a")).id);`;
  const { stdout } = await promisify(execFile)(process.execPath, ["--input-type=module", "--eval", program]);
  expect(stdout).toBe("mocked\n");
});

test("the application's global dispatcher gets the requests", async () => {
  const { xcron } = await recordingClient();
  const dispatch = vi.fn(() => {
    throw new Error("the proxy is down");
  });
  setGlobalDispatcher({ dispatch });
  await expect(xcron.tasks.get("a")).rejects.toThrow("the proxy is down");
});

test("a request that is aborted before it has a connection is never written", async () => {
  const { xcron, received } = await recordingClient();
  const controller = new AbortController();
  const aborted = xcron.tasks.run("aborted", {}, { signal: controller.signal });
  controller.abort();
  await expect(aborted).rejects.toThrow(UnknownOutcomeError);

  await xcron.tasks.get("later");
  expect(received.map(({ url }) => url)).toEqual(["/v1/tasks/later"]);
});

test("an abort closes the request's connection", async () => {
  const { open, opened } = gate();
  const controller = new AbortController();
  const endpoints = await serve((request) => {
    void once(request.socket, "close").then(open, open);
    controller.abort();
  });
  await expect(new Xcron({ endpoints }).tasks.get("a", {}, { signal: controller.signal })).rejects.toThrow();
  await opened;
});

test("a path is escaped as fetch would escape it", async () => {
  const { xcron, received } = await recordingClient();
  await xcron.request("GET", "/v1/tasks/订 单");
  expect(received[0].url).toBe("/v1/tasks/%E8%AE%A2%20%E5%8D%95");
});

test("an idempotency key that cannot be sent is a TypeError, not an unknown outcome", async () => {
  const { xcron } = await recordingClient();
  await expect(xcron.tasks.run("a", {}, { idempotencyKey: "a\nb" })).rejects.toThrow(TypeError);
});
