// Callbacks of a real node, through the real frameworks.
import type { RequestListener } from "node:http";
import { createRequire } from "node:module";
import { getRequestListener } from "@hono/node-server";
import express from "express";
import { Hono } from "hono";
import { describe, expect, test, vi } from "vitest";
import { type Callback, type Endpoint, Receiver, type Run } from "xcron";
import { expressHandler } from "xcron/express";
import { fetchHandler } from "xcron/fetch";
import { callback, eventually, SECRET, secretOf, serve, sharedNode } from "./support.js";

const express4: typeof express = createRequire(import.meta.url)("express4");
const node = sharedNode();

const apps: Record<string, (endpoint: Endpoint) => RequestListener> = {
  "Express 5": (endpoint) => express().post("/", expressHandler(endpoint)).use(express.json()),
  "Express 4": (endpoint) =>
    express4()
      .use(express4.urlencoded({ extended: false }))
      .post("/", expressHandler(endpoint)),
  "express.raw()": (endpoint) =>
    express().post("/", express.raw({ type: () => true, limit: "4mb" }), expressHandler(endpoint)),
  "node:http": expressHandler,
  Hono: (endpoint) => {
    const handle = fetchHandler(endpoint);
    const app = new Hono().post("/", (c) => handle(c.req.raw));
    return getRequestListener(app.fetch, { overrideGlobalObjects: false });
  },
};

async function outcomeOf(id: string) {
  await eventually(async () => expect((await node.xcron.tasks.get(id)).status).toBe("finished"));
  return (await node.xcron.tasks.history(id).toArray())[0];
}

async function deliver(callback: Callback) {
  const { id } = await node.xcron.tasks.create({ schedule: { after: "1ms" }, callback, retry: "none" });
  return { id, outcome: await outcomeOf(id) };
}

describe.each(Object.entries(apps))("%s", (_, app) => {
  const receiver = async () =>
    new Receiver({ secret: await secretOf(node.xcron), reportOrigins: node.url, onError() {} });

  test("a signed callback reaches the handler", async () => {
    const handler = vi.fn();
    const url = await serve(app((await receiver()).handler(handler)));
    const { id, outcome } = await deliver({ url, sign_with: "shop", body: { name: "订单" } });
    expect(outcome.verdict).toBe("delivered");
    const run = {
      id: outcome.fire_id,
      task: id,
      due: new Date(outcome.due_at),
      trigger: "schedule",
      body: { name: "订单" },
    };
    expect(handler.mock.calls).toMatchObject([[run]]);
  });

  test.each(["other", undefined])("a callback with sign_with %s is refused", async (sign_with) => {
    const url = await serve(app((await receiver()).handler(() => {})));
    expect((await deliver({ url, sign_with })).outcome.reason).toBe("http_401");
  });

  test("only the failed run of a batch is retried", async () => {
    const handler = vi.fn(
      ({ body, attempt }: Run) => body === "flaky" && attempt === 1 && Promise.reject(new Error("once")),
    );
    const url = await serve(app((await receiver()).handler(handler)));
    const task = (body: string) => ({
      schedule: { after: "50ms" },
      callback: { url, body, sign_with: "shop", batch: {} },
      retry: { initial_delay: "100ms" },
    });
    const results = await node.xcron.tasks.batch([task("good"), task("flaky")]);
    expect(await Promise.all(results.map(({ id }) => outcomeOf(id ?? "")))).toMatchObject([
      { verdict: "delivered", attempts: 1 },
      { verdict: "delivered", attempts: 2 },
    ]);
  });

  test("a long job is reported", async () => {
    const url = await serve(app((await receiver()).job(() => {})));
    expect((await deliver({ url, sign_with: "shop", completion: { timeout: "1h" } })).outcome.reason).toBe(
      "job_succeeded",
    );
  });

  test("a log line shows while the job runs", async () => {
    const endpoint = (await receiver()).job(async ({ log, task }) => {
      log("账本");
      await eventually(async () => expect(await node.xcron.tasks.getLiveOutput(task)).toMatchObject([{ output: "账本\n" }]));
      return "all";
    });

    const url = await serve(app(endpoint));
    const { outcome } = await deliver({ url, sign_with: "shop", capture: "always", completion: { timeout: "1h" } });
    expect(outcome.log[0].report?.output).toBe("账本\nall");
  });

  test("a body over 4 MiB gets 413", async () => {
    const url = await serve(app((await receiver()).handler(() => {})));
    expect((await fetch(url, { method: "POST", body: new Uint8Array((4 << 20) + 1) })).status).toBe(413);
  });
});

test("express.json() before the route is explained", async () => {
  const handler = expressHandler(new Receiver({ secret: SECRET }).handler(() => {}));
  const url = await serve(express().set("env", "test").use(express.json()).post("/", handler));
  const [headers, body] = callback({ "content-type": "application/json" });
  expect(await (await fetch(url, { method: "POST", headers, body })).text()).toContain("before express.json()");
});

test("a wrapper around an endpoint gets real Headers", async () => {
  const endpoint = new Receiver({ secret: SECRET }).handler(() => {});
  const wrapper = vi.fn<Endpoint>((headers, body) => endpoint(headers, body));
  const [headers, body] = callback();
  await fetch(await serve(expressHandler(wrapper)), { method: "POST", headers, body });
  expect(wrapper.mock.calls[0][0]).toBeInstanceOf(Headers);
});

test("a response with Chinese text arrives whole", async () => {
  const endpoint = new Receiver({ secret: SECRET, onError() {} }).handler(() => new Error("账本已锁定"));
  const [headers, body] = callback();
  const response = await fetch(await serve(expressHandler(endpoint)), { method: "POST", headers, body });
  expect(await response.json()).toEqual({ message: "账本已锁定" });
});

test("waitUntil gets a promise that covers the final report", async () => {
  const [waitUntil, fetch] = [vi.fn(), vi.fn(async () => Response.json({ cancel: false }))];
  const endpoint = new Receiver({ secret: SECRET, reportOrigins: "http://a.test", fetch }).job(() => {});
  const [headers, body] = callback({ "xcron-report-url": "http://a.test/v1/reports/run1.x" });
  await fetchHandler(endpoint, { waitUntil })(new Request("http://app.test", { method: "POST", headers, body }));
  await waitUntil.mock.calls[0][0];
  expect(fetch).toHaveBeenCalledTimes(2); // the claim and the outcome
});
