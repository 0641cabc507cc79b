// The shop of examples/shop, on the test clock.
import { getRequestListener } from "@hono/node-server";
import { expect, vi } from "vitest";
import { test, type TestNode } from "xcron/vitest";
import "./patient-timers.js";
import { problem } from "./support.js";

async function openShop(xcron: TestNode, framework: "express" | "fetch" = "express") {
  vi.resetModules();
  vi.stubEnv("XCRON_API", xcron.url).stubEnv("XCRON_TOKEN", "").stubEnv("XCRON_NAMESPACE", "");
  vi.stubEnv("WEBHOOK_SECRET", await xcron.secret()).stubEnv("SHOP_DB", ":memory:");
  const app =
    framework === "express"
      ? (await import("./readme/app.js")).app
      : getRequestListener((await import("./readme/route.js")).POST, { overrideGlobalObjects: false });
  vi.stubEnv("SHOP_URL", await xcron.serve(app));
  const { db, stateOf } = await import("./readme/store.js");
  const { events } = (await import("./readme/shop.js")).shop;
  const prices = () => db.prepare("SELECT cents FROM prices").pluck().all();
  const whileReadOnly = async (work: () => Promise<unknown>) => {
    db.exec("PRAGMA query_only = true");
    await work().finally(() => db.exec("PRAGMA query_only = false"));
  };
  const schedule = await import("./readme/schedule.js");
  // Nothing in the background must take a mocked response, or delete a task.
  schedule.timers.close();
  return { ...schedule, events, stateOf, prices, whileReadOnly };
}

function refuseNextRequest() {
  vi.spyOn(globalThis, "fetch").mockResolvedValueOnce(problem(403, "not_done", "never"));
}

test("payments are cleared at 01:00 on business days", async ({ xcron }) => {
  const { scheduleClearing, events } = await openShop(xcron);
  await scheduleClearing(["2027-01-05"], "2027-12-31");

  // From Friday morning to Thursday midnight in Shanghai: Monday and Wednesday are left.
  await xcron.advanceTo("2027-01-07T00:00:00+08:00", { wait: "1m" });

  const days = ["2027-01-01", "2027-01-04"];
  expect(events).toEqual(days.flatMap((due) => [`cleared north ${due}`, `cleared south ${due}`]));
  const runs = await xcron.tasks.history("clearing").toArray();
  expect(runs.map(({ reason }) => reason)).toEqual(["job_succeeded", "job_succeeded"]);
});

test("a clearing that fails is run again", async ({ xcron }) => {
  const { scheduleClearing, events } = await openShop(xcron);
  const { shop } = await import("./readme/shop.js");
  vi.spyOn(shop, "clear").mockRejectedValueOnce(new Error("the bank is down"));
  await scheduleClearing([], "2027-12-31");

  await xcron.advanceTo("2027-01-04T06:00:00+08:00", { wait: "1m" });

  expect(events).toEqual(["cleared north 2027-01-01", "cleared south 2027-01-01"]);
});

test("a price changes at 08:00:00 sharp", async ({ xcron }) => {
  const { schedulePrice, prices } = await openShop(xcron);
  await schedulePrice("tea", 499, new Date("2027-01-02T08:00:00+08:00"));

  await xcron.advanceTo("2027-01-02T07:59:59.999+08:00");
  expect(prices()).toEqual([]);
  await xcron.advance("1ms");
  expect(prices()).toEqual([499]);
});

test("a retried price does not overwrite a newer one", async ({ xcron }) => {
  const { schedulePrice, prices, whileReadOnly } = await openShop(xcron);
  await schedulePrice("tea", 499, new Date("2027-01-02T08:00:00Z"));
  await schedulePrice("tea", 599, new Date("2027-01-02T08:05:00Z"));

  await whileReadOnly(() => xcron.advanceTo("2027-01-02T08:04:59Z"));
  // An advance begins by testing the receiver, and that early retry must still fail.
  await whileReadOnly(() => xcron.advance("999ms"));

  const attempts = await xcron.advance("1h");
  expect(attempts).toMatchObject([{ attempt: 1 }, { status: 200 }]);
  expect(attempts[1]?.attempt).toBeGreaterThan(1);
  expect(prices()).toEqual([599]);
});

test.for(["express", "fetch"] as const)("only the unpaid order is released (%s)", async (framework, { xcron }) => {
  const { placeOrder, payOrder, stateOf } = await openShop(xcron, framework);
  await Promise.all([placeOrder("paid"), placeOrder("unpaid")]);

  expect(await xcron.advance("29m")).toEqual([]);
  expect(await payOrder("paid")).toBe(true);
  await xcron.advance("1m");

  expect(["paid", "unpaid"].map(stateOf)).toEqual(["paid", "released"]);
  expect(await payOrder("unpaid")).toBe(false);
});

test.for(["paid", "released"])("an order ends as %s although its first release fails", async (state, { xcron }) => {
  const { placeOrder, payOrder, stateOf, whileReadOnly } = await openShop(xcron);
  await placeOrder("1");
  await whileReadOnly(() => expect(xcron.advance("30m")).resolves.toMatchObject([{ status: 500 }]));
  if (state === "paid") expect(await payOrder("1")).toBe(true);
  await xcron.advance("6h");
  expect(stateOf("1")).toBe(state);
});

test("no order commits without its timer", async ({ xcron }) => {
  const { placeOrder, stateOf } = await openShop(xcron);
  refuseNextRequest();
  await expect(placeOrder("1")).rejects.toThrow("code_403");
  expect(stateOf("1")).toBeUndefined();
});

test("a paid order survives its timer", async ({ xcron }) => {
  const { placeOrder, payOrder, stateOf } = await openShop(xcron);
  await placeOrder("1");
  expect(await payOrder("1")).toBe(true);
  expect(await xcron.advance("1h")).toMatchObject([{ status: 200 }]);
  expect(stateOf("1")).toBe("paid");
});

test("a failed period is resolved", async ({ xcron }) => {
  const callback = { url: await xcron.serve((_, response) => void response.writeHead(500).end()) };
  await xcron.tasks.put("a", { schedule: { cron: "0 1 * * *" }, period: { unit: "day" }, callback, retry: "none" });
  await xcron.advanceTo("2027-01-01T02:00:00Z");
  await xcron.tasks.resolvePeriod("a", "2026-12-31", "by hand");
  expect(await xcron.tasks.periods("a").toArray()).toMatchObject([{ state: "resolved", note: "by hand" }]);
});
