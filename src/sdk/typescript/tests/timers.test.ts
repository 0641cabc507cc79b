// The setup, admission and repair of timers, also where no background loop runs.
import { describe, expect, onTestFinished, test, vi } from "vitest";
import type { TimersOptions } from "xcron";
import { fetchHandler } from "xcron/fetch";
import { callback, eventually, gate, problem, refused, sharedNode } from "./support.js";
import { inMemory, LATER, openTimers, skipAhead } from "./timers.js";

const node = sharedNode();
const HANDLER_FLOW = /^timers-\w{16}:release$/;

/** Opens timers whose background loop never wakes, because its first sleep is on a discarded fake clock. */
async function frozen(options: Partial<TimersOptions> = {}) {
  vi.useFakeTimers({ toFake: ["setTimeout"] });
  return openTimers(node, inMemory(), options).finally(() => vi.useRealTimers());
}

function pretendToBeEdge() {
  vi.stubGlobal("EdgeRuntime", "test");
  onTestFinished(() => void vi.unstubAllGlobals());
}

describe("with a frozen loop", () => {
  test("the orders of an outage are released, although it began before the first setup", async () => {
    const { network, place, release } = await frozen({ reconcileEveryMs: 1_000 });
    network.mockRejectedValue(refused());
    await place("during", { afterMs: 0 });

    network.mockReset();
    skipAhead(5_000);
    await place("after", { afterMs: 0 });

    await eventually(() => expect(release).toHaveBeenCalledTimes(2));
  });

  test("only the first order of an outage waits for xcron", async () => {
    const { network, place } = await frozen();
    network.mockRejectedValue(refused());
    await place("first");

    skipAhead(-600_000);
    await place("second");

    expect(network).toHaveBeenCalledOnce();
  });

  test("an order during the first setup gets its handler's flow", async () => {
    const { network, place, timers, taskOf } = await frozen();
    const slow = gate();
    network.mockImplementationOnce((...request) => slow.opened.then(() => fetch(...request)));
    const settingUp = timers.reconcile();

    await place("key");
    slow.open();
    await settingUp;

    expect((await taskOf("key")).flow).toMatch(HANDLER_FLOW);
  });

  test.for(["/v1/flows", "/timers-reconcile"])("an order gets its task although %s is forbidden", async (route) => {
    const { network, place, taskOf, onError } = await frozen();
    network.mockImplementation(async (url, init) => (url.includes(route) ? problem(403, "not_done", "never") : fetch(url, init)));

    await place("key");

    expect((await taskOf("key")).status).toBe("pending");
    expect(onError).toHaveBeenCalledOnce();
  });

  test.for([
    [{}, "was not read"],
    [{ concurrency: 3 }, "--concurrency 3"],
  ] as const)("a token that cannot read the flow follows the protocol (%j)", async ([options, warning]) => {
    const { network, place, taskOf, call, onError } = await frozen(options);
    network.mockImplementation(async (url, init) => (url.includes("/v1/flows") ? problem(403, "not_done", "never") : fetch(url, init)));

    await place("key");

    const task = await taskOf("key");
    expect(task).toMatchObject({ flow: expect.stringMatching(HANDLER_FLOW), retry: { persistent: true } });
    expect(task.callback.body).toHaveProperty("handler", "release");
    expect((await call({ key: "other", token: "gone", handler: "release" })).status).toBe(200);

    const puts = network.mock.calls.filter(([, { method }]) => method === "PUT").map(([url]) => url);
    expect(puts).toEqual([expect.stringContaining("/timers-reconcile-")]);
    expect(onError.mock.calls.map(([error]) => String(error))).toEqual([expect.stringContaining(warning)]);
  });

  test("schedule does not wait for the task of a distant timer", async () => {
    const { network, place, taskOf } = await frozen();
    await place("first");
    const slow = gate();
    network.mockImplementation((...request) => slow.opened.then(() => fetch(...request)));

    await place("second");
    slow.open();

    await eventually(() => taskOf("second"));
  });

  test("schedule still reports invalid options at the call", async () => {
    const { place } = await frozen();
    await place("first");

    await expect(place("second", { ...LATER, overdue_after: "soon" })).rejects.toThrow("overdue_after");
  });

  test("a refusal in the queue reaches a later checkout", async () => {
    const { network, place, onError } = await frozen();
    await place("first");
    network.mockImplementation(async () => problem(401, "not_done", "never"));

    await place("second");
    await eventually(() => expect(onError).toHaveBeenCalled());

    await expect(place("third")).rejects.toMatchObject({ status: 401 });
  });

  test("reconcile checks new timers without reading their tasks", async () => {
    const { network, place, rows, timers } = await frozen();
    for (let number = 0; number < 260; number++) await place(`order-${number}`);
    network.mockClear();

    await timers.reconcile();

    expect(await rows("SELECT id FROM xcron_timers WHERE check_ms = 0")).toEqual([]);
    expect(network.mock.calls.filter(([url, { method }]) => method === "GET" && url.includes("/v1/tasks"))).toEqual([]);
  });

  test("history needs room for the label of the key", async () => {
    const { place } = await frozen();
    const labels = Object.fromEntries([..."abcdefgh"].map((name) => [name, "1"]));

    await expect(place("key", { ...LATER, labels, history: "90d" })).rejects.toThrow("at most 7 labels");
  });

  test("reconcile finds a lost task in a backlog without reading every task", async () => {
    const { network, place, taskOf, rows, timers } = await frozen();
    await node.xcron.flows.pause("backlog");
    network.mockRejectedValue(refused());
    for (let number = 0; number < 300; number++) await place(`order-${number}`, { afterMs: 0, flow: "backlog" });
    network.mockReset();
    await timers.reconcile();

    await node.xcron.tasks.delete((await taskOf("order-299")).id);
    await rows("UPDATE xcron_timers SET check_ms = 1");
    network.mockClear();

    expect(await timers.reconcile()).toBe(1);
    expect(network.mock.calls.length).toBeLessThan(100);
  });

  test("a row is checked again within three minutes, however late it is", async () => {
    const { place, rows, timers } = await frozen();
    await node.xcron.flows.pause("late");
    await place("key", { at: new Date(0), flow: "late" });
    await rows("UPDATE xcron_timers SET check_ms = 1");

    await timers.reconcile();

    expect(await rows(`SELECT id FROM xcron_timers WHERE check_ms BETWEEN 2 AND ${Date.now() + 180_000}`)).toHaveLength(1);
  });
});

/** Opens timers with one slot. `occupy` takes that slot with a callback whose transaction never begins. */
async function withOneSlot() {
  const database = inMemory();
  const shop = await openTimers(node, database, { processConcurrency: 1 });
  const body = { key: "key", token: "gone", handler: "release" };

  async function occupy() {
    const began = gate();
    vi.spyOn(database, "transaction").mockImplementationOnce(() => new Promise(() => began.open()));
    void shop.call(body);
    await began.opened;
  }

  return { ...shop, body, occupy };
}

test("the Fetch adapter sends the headers of a busy response", async () => {
  const { occupy, endpoint, body, onError } = await withOneSlot();
  await occupy();
  const [headers, signed] = callback({}, JSON.stringify(body));

  const request = new Request("http://127.0.0.1/", { method: "POST", headers, body: signed });
  const response = await fetchHandler(endpoint)(request);

  expect([response.status, response.headers.get("xcron-busy")]).toEqual([429, "true"]);
  expect(response.headers.get("xcron-handler-ms")).toMatch(/^\d+$/);
  expect(onError).not.toHaveBeenCalled();
});

describe("in an edge runtime", () => {
  test("a Timers for each request starts no loop", async () => {
    pretendToBeEdge();
    const { construct } = await openTimers(node, inMemory());

    vi.useFakeTimers();
    construct();
    const started = vi.getTimerCount();
    vi.useRealTimers();

    expect(started).toBe(0);
  });

  test("a Timers for each request does not repeat the setup", async () => {
    pretendToBeEdge();
    const database = inMemory();
    const { construct, network, place } = await openTimers(node, database);
    await place("first");
    network.mockClear();

    await database.transaction((tx) => construct().schedule(tx, "second", "release", LATER));

    expect(network).toHaveBeenCalledOnce();
  });

  test.for([
    ["a cancelled request loses its slot", (): unknown => vi.clearAllTimers(), 200],
    ["a slow request keeps its slot", (): unknown => undefined, 429],
  ] as const)("%s", async ([, interfere, status]) => {
    pretendToBeEdge();
    const { occupy, call, body } = await withOneSlot();
    vi.useFakeTimers({ toFake: ["setInterval", "clearInterval", "Date"] });
    onTestFinished(() => void vi.useRealTimers());
    await occupy();

    interfere();
    vi.advanceTimersByTime(60_000);

    expect((await call(body)).status).toBe(status);
  });
});
