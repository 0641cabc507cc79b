// The tasks of a small shop: it clears payments on business days, changes prices at an exact time, and releases unpaid
// orders. SHOP_URL is the address at which xcron reaches the shop.
import { Timers, Xcron } from "xcron";
import { database, stateOf } from "./store.js";

const xcron = new Xcron(); // XCRON_API, XCRON_TOKEN, XCRON_NAMESPACE
const to = (path: string, body?: unknown) => ({ url: `${process.env.SHOP_URL}${path}`, body });

// Clear payments at 01:00 on business days, as a long job.
export async function scheduleClearing(holidays: string[], validUntil: string) {
  await xcron.calendars.put("bank", { holidays, valid_until: validUntil });
  await xcron.tasks.put("clearing", {
    schedule: { cron: "0 1 * * *", timezone: "Asia/Shanghai", calendar: { name: "bank" } },
    period: { unit: "business_day" },
    callback: {
      ...to("/clear", { day: "{{period}}" }),
      completion: { timeout: "2h", rerun: true }, // `rerun` needs a job that is safe to repeat
    },
  });
}

// Change a price at 08:00:00 sharp. The due time is its version.
export async function schedulePrice(sku: string, cents: number, at: Date) {
  const version = at.getTime();
  const callback = to("/price", { sku, cents, version });
  await xcron.tasks.put(`price-${sku}-${version}`, { schedule: { at: at.toISOString() }, callback });
}

// Release an unpaid order after 30 minutes. The timer commits with the order.
export const timers = new Timers(xcron, database, { url: () => `${process.env.SHOP_URL}/timers` });
await timers.createTable();
timers.handler("release", (tx, { body }) =>
  tx.prepare("UPDATE orders SET state = 'released' WHERE id = ? AND state = 'unpaid'").run(body));

export function placeOrder(order: string) {
  return database.transaction(async (tx) => {
    const { changes } = tx.prepare("INSERT INTO orders VALUES (?, 'unpaid') ON CONFLICT DO NOTHING").run(order);
    if (changes) await timers.schedule(tx, `order-${order}`, "release", { afterMs: 30 * 60_000, body: order });
  });
}

// Returns whether the payment came before the release.
export function payOrder(order: string) {
  return database.transaction(async (tx) => {
    await timers.cancel(tx, `order-${order}`);
    tx.prepare("UPDATE orders SET state = 'paid' WHERE id = ? AND state = 'unpaid'").run(order);
    return stateOf(order) === "paid";
  });
}
