// A client with default options shares requests under load, and each call still ends as it would alone.
import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { expect, onTestFinished, test, vi } from "vitest";
import { type ClientOptions, Xcron } from "xcron";
import { eventually, gate, problem, refused, reset, sharedNode } from "./support.js";

const node = sharedNode();
const realFetch = fetch;
const task = (id: string) => ({ id, schedule: { after: "1h" }, callback: { url: "http://127.0.0.1:9000/" } });
const IDS = Array.from({ length: 10 }, (_, number) => `o${number}`);
const CREATED = IDS.map((id) => ({ id, revision: 1 }));

type Proxy = (forward: () => Promise<Response>) => Response | Promise<Response>;
const pass: Proxy = (forward) => forward();

/** A client whose batches and single requests each pass through a proxy. */
function connect(onBatch = pass, options: ClientOptions = {}, onSingle = pass) {
  const sent = { batches: 0, singles: 0 };
  vi.stubGlobal("fetch", async (url: string, init: RequestInit) => {
    const isBatch = url.includes(":batch");
    sent[isBatch ? "batches" : "singles"]++;
    if (!url.startsWith(node.url)) throw refused();
    return (isBatch ? onBatch : onSingle)(() => realFetch(url, init));
  });
  onTestFinished(() => void vi.unstubAllGlobals());
  const { tasks } = new Xcron({ endpoints: node.url, namespace: crypto.randomUUID().slice(0, 8), ...options });
  return { tasks, sent, createAll: () => IDS.map((id) => tasks.create(task(id))) };
}

test.for([
  { callers: 1, expected: { batches: 0, singles: 1 } },
  { callers: 2, expected: { batches: 0, singles: 2 } },
  { callers: 3, expected: { batches: 1, singles: 0 } },
])("$callers concurrent creates are sent as $expected", async ({ callers, expected }) => {
  const { tasks, sent } = connect();
  await Promise.all(IDS.slice(0, callers).map((id) => tasks.create(task(id))));
  expect(sent).toEqual(expected);
});

test("a lone create is sent without a timer", async () => {
  const { tasks } = connect(pass, {}, () => Response.json(CREATED[0]));
  vi.useFakeTimers();
  onTestFinished(() => void vi.useRealTimers());
  expect(await tasks.create(task("o0"))).toEqual(CREATED[0]);
});

test("callers that create in a loop keep sharing", async () => {
  const { tasks, sent } = connect();
  const caller = async (id: string) => {
    for (let round = 0; round < 3; round++) await tasks.create(task(`${id}-${round}`));
  };
  await Promise.all(IDS.slice(0, 4).map(caller));
  expect(sent).toEqual({ batches: 3, singles: 0 });
});

test("concurrent creates share a request, and deletes never do", async () => {
  const { tasks, sent, createAll } = connect();
  expect(await Promise.all(createAll())).toStrictEqual(CREATED);
  await Promise.all(IDS.map((id) => tasks.delete(id)));
  expect(sent).toEqual({ batches: 1, singles: 10 });
});

test.for<ClientOptions>([{ shareRequests: false }, { retries: 0 }, { timeoutMs: 9_999 }, { fetch: (url, init) => fetch(url, init) }])(
  "a client with %o shares nothing",
  async (options) => {
    const { sent, createAll } = connect(pass, options, () => Response.json({}));
    await Promise.all(createAll());
    expect(sent).toEqual({ batches: 0, singles: 10 });
  },
);

test.for<[string, Proxy]>([
  ["403", () => new Response("forbidden", { status: 403 })],
  ["502", () => new Response("no route", { status: 502 })],
  ["a page", () => new Response("<html>")],
  ["other JSON", () => Response.json({})],
  ["a reset", () => Promise.reject(reset())],
])("a proxy that blocks batches with %s fails no call, and gets no second batch", async ([, proxy]) => {
  const { sent, createAll } = connect(proxy);
  for (let round = 0; round < 2; round++) expect(await Promise.all(createAll())).toEqual(CREATED);
  expect(sent.batches).toBe(1);
});

test.for<[string, Proxy]>([
  ["RejectedError", pass],
  ["UnknownOutcomeError", (forward) => forward().then(() => Promise.reject(reset()))],
])("a wrong create fails alone, with %s", async ([name, proxy]) => {
  const { tasks, createAll } = connect(proxy);
  const others = Promise.all(createAll());
  await expect(tasks.create({ ...task("wrong"), schedule: { after: "soon" } })).rejects.toMatchObject({ name });
  expect(await others).toEqual(CREATED);
});

test("a redirected batch leaves no call in doubt", async () => {
  const proxy = createServer((_, response) => response.writeHead(307, { location: "/login" }).end()).listen(0, "127.0.0.1");
  onTestFinished(() => void proxy.close());
  await once(proxy, "listening");
  const { tasks } = new Xcron({ endpoints: `http://127.0.0.1:${(proxy.address() as AddressInfo).port}` });
  const results = await Promise.allSettled(IDS.map((id) => tasks.create(task(id))));
  expect(results).toMatchObject(IDS.map(() => ({ reason: { name: "UnexpectedResponseError", status: 307 } })));
});

test("a batch whose response stalls times out, even if fetch ignores the signal", async () => {
  const cancel = vi.fn();
  const { tasks } = connect(() => new Response(new ReadableStream({ cancel })), { timeoutMs: 20, retries: 0 });
  await expect(tasks.batch([task("a")])).rejects.toMatchObject({ name: "UnknownOutcomeError" });
  expect(cancel).toHaveBeenCalledOnce();
});

test("a create whose item has an unknown outcome is retried", async () => {
  const item = { problem: await problem(504, "unknown", "later").json() };
  const { sent, createAll } = connect(() => Response.json({ results: IDS.map(() => item) }));
  expect(await Promise.all(createAll())).toEqual(CREATED);
  expect(sent).toEqual({ batches: 1, singles: 10 });
});

test("under a rate limit, the shared request counts as each call's first attempt", async () => {
  const limited = () => problem(429, "not_done", "later", { "retry-after": "0" });
  const { sent, createAll } = connect(limited, { retries: 1 }, limited);
  expect(await Promise.allSettled(createAll())).toMatchObject(IDS.map(() => ({ reason: { status: 429, retryAfterMs: 0 } })));
  expect(sent).toEqual({ batches: 1, singles: 10 });
});

test("the calls of a batch move on from a dead node, and keep sharing", async () => {
  const { sent, createAll } = connect(pass, { endpoints: ["http://127.0.0.2:9", node.url] });
  for (let round = 0; round < 2; round++) expect(await Promise.all(createAll())).toEqual(CREATED);
  expect(sent).toEqual({ batches: 2, singles: 10 });
});

test("a create with a period keeps its own request", async () => {
  const { tasks, sent, createAll } = connect();
  await Promise.all([...createAll(), tasks.create({ ...task("daily"), schedule: { cron: "0 1 * * *" }, period: { unit: "day" } })]);
  expect(sent).toEqual({ batches: 1, singles: 1 });
});

test.for([undefined, true])("a write behind a shared create keeps its order, timeout and signal (%s)", async (shareRequests) => {
  const { open, opened } = gate();
  const { tasks, createAll } = connect((forward) => opened.then(forward), { shareRequests });
  const [created, controller] = [Promise.all(createAll()), new AbortController()];
  const aborted = tasks.delete("o9", { signal: controller.signal });
  controller.abort(new Error("stop"));
  await expect(aborted).rejects.toBe(controller.signal.reason);
  await expect(tasks.delete("o9", { timeoutMs: 1 })).rejects.toMatchObject({ name: "NotSentError" });
  await expect(tasks.pause("o9", {}, { timeoutMs: 1 })).rejects.toMatchObject({ name: "NotSentError" });
  const deleted = tasks.delete("o9");
  open();
  expect(await Promise.all([created, deleted])).toEqual([CREATED, { deleted: true, fired: "no" }]);
});

test("batches that hang do not hold back the next one", async () => {
  const { open, opened } = gate();
  const { tasks, sent } = connect((forward) => opened.then(forward), { shareRequests: true });
  const calls: Promise<unknown>[] = [];
  for (const id of IDS.slice(0, 5)) {
    calls.push(tasks.create(task(id)));
    await eventually(() => expect(sent.batches).toBe(calls.length));
  }
  open();
  await Promise.all(calls);
});
