// Order timers in Next.js. Take orders.ts from the recipe of Prisma, Drizzle, Knex or postgres.js, and reach it only
// through `shop()`, as in `(await shop()).placeOrder(id)`. `next build` then needs no database or secret, and all
// routes share one pool. Restart `next dev` after you change orders.ts.
import { Receiver } from "xcron";
import { fetchHandler } from "xcron/fetch";

async function open() {
  const orders = await import("./orders");
  const receiver = new Receiver({ secret: process.env.WEBHOOK_SECRET });
  return { ...orders, receive: fetchHandler(receiver.handler(orders.timers.receive)) };
}

const shared = globalThis as { shop?: ReturnType<typeof open> };
export const shop = () => (shared.shop ??= open());
