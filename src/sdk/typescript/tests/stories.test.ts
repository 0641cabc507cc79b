// The README's examples, on the test clock.
import { getRequestListener } from "@hono/node-server";
import { expect, vi } from "vitest";
import { test, type TestNode } from "xcron/vitest";

async function openShop(xcron: TestNode, framework: "express" | "fetch" = "express") {
  vi.resetModules();
  vi.stubEnv("XCRON_API", xcron.url).stubEnv("XCRON_TOKEN", "").stubEnv("XCRON_NAMESPACE", "");
  vi.stubEnv("WEBHOOK_SECRET", await xcron.secret("shop"));
  const app =
    framework === "express"
      ? (await import("./readme/app.js")).app
      : getRequestListener((await import("./readme/route.js")).POST, { overrideGlobalObjects: false });
  vi.stubEnv("SHOP_URL", await xcron.serve(app));
  return { ...(await import("./readme/schedule.js")), events: (await import("./readme/shop.js")).shop.events };
}

test("payments are cleared at 01:00 on business days", async ({ xcron }) => {
  const { scheduleClearing, events } = await openShop(xcron);
  await scheduleClearing(["2027-01-05"]);

  // From Friday morning to Thursday midnight in Shanghai: Monday and Wednesday are left.
  await xcron.advanceTo("2027-01-07T00:00:00+08:00", { wait: "1m" });

  const days = ["2027-01-03T17:00:00.000Z", "2027-01-05T17:00:00.000Z"];
  expect(events).toEqual(days.flatMap((due) => [`cleared north ${due}`, `cleared south ${due}`]));
  const runs = await xcron.tasks.history("clearing").toArray();
  expect(runs.map(({ reason }) => reason)).toEqual(["job_succeeded", "job_succeeded"]);
});

test("a price changes at 08:00:00 sharp", async ({ xcron }) => {
  const { schedulePrice, events } = await openShop(xcron);
  await schedulePrice("tea", 499, "2027-01-02");

  await xcron.advanceTo("2027-01-02T07:59:59.999+08:00");
  expect(events).toEqual([]);
  await xcron.advance("1ms");
  expect(events).toEqual(["tea costs 499"]);
});

test.for(["express", "fetch"] as const)("only the unpaid order is released (%s)", async (framework, { xcron }) => {
  const { orderPlaced, orderPaid, events } = await openShop(xcron, framework);
  await Promise.all([orderPlaced("paid"), orderPlaced("unpaid")]);

  expect(await xcron.advance("29m")).toEqual([]);
  expect(await orderPaid("paid")).toBe(true);
  await xcron.advance("1m");

  expect(events).toEqual(["released unpaid"]);
  expect(await orderPaid("unpaid")).toBe(false);
});
