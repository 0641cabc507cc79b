import { describe, expect, test, vi } from "vitest";
import { Receiver } from "xcron";
import { expressHandler } from "xcron/express";
import { callback, SECRET, serve, sharedNode, TEST_ID } from "./support.js";

const node = sharedNode();
const BATCH = JSON.stringify([{ id: "run1", task: "t", due: "2027-01-01T08:00:00Z", attempt: 1, generation: 1 }]);

describe.each([
  ["plain", "handler", {}, {}],
  ["batch", "handler", { batch: {} }, { "xcron-batch": "1" }],
  ["job", "job", { completion: { timeout: "1h" } }, { "xcron-report-url": "http://a.test/v1/reports/run1.x" }],
] as const)("%s", (namespace, kind, fields, headers) => {
  test.each([undefined, true])("a test call leaves no trace, and runs only with testCalls: %s", async (testCalls) => {
    const [handler, trace] = [vi.fn(), vi.fn()];
    const store = { claim: trace, complete: trace, release: trace };
    const { secrets } = await node.xcron.request<{ secrets: string[] }>("GET", "/v1/secrets/shop", { namespace });
    const receiver = new Receiver({ secret: secrets, reportOrigins: node.url, store, fetch: trace });
    const url = await serve(expressHandler(receiver[kind](handler, { testCalls })));
    const body = { callback: { url, sign_with: "shop", body: {}, ...fields } };

    const result = await node.xcron.request("POST", "/v1/callbacks:test", { body, namespace });

    expect(result).toMatchObject({ delivered: true });
    expect(handler.mock.calls).toMatchObject(testCalls ? [[{ isTest: true }]] : []);
    expect(trace).not.toHaveBeenCalled();
  });

  test("a run with the test header is neither handled nor acknowledged", async () => {
    const handler = vi.fn();
    const endpoint = new Receiver({ secret: SECRET, reportOrigins: node.url })[kind](handler, { testCalls: true });
    expect(await endpoint(...callback({ ...headers, "xcron-test": "true" }, BATCH))).toMatchObject({ status: 409 });
    expect(handler).not.toHaveBeenCalled();
  });
});

test.each([
  ["is known by its signed id alone", {}, SECRET, 200],
  ["needs a signature", {}, "whsec_AAAA", 401],
  ["cannot pass for a batch", { "xcron-batch": "1" }, SECRET, 409],
])("a test call %s", async (_, headers, secret, status) => {
  const handler = vi.fn();
  const endpoint = new Receiver({ secret: SECRET }).handler(handler);
  expect(await endpoint(...callback({ ...headers, "webhook-id": TEST_ID }, BATCH, secret))).toMatchObject({ status });
  expect(handler).not.toHaveBeenCalled();
});
