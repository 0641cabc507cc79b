// Order timers with Drizzle. Copy the models of node_modules/xcron/schema beside your schema, export them from it, and
// run `drizzle-kit generate` and `drizzle-kit migrate`.
//
// Avoid `drizzle-kit push` on MariaDB: it offers to truncate xcron_timers, which would cancel every timer.
import { and, eq, sql } from "drizzle-orm";
import { drizzle } from "drizzle-orm/node-postgres";
import { fromDrizzle, Timers, Xcron } from "xcron";
import { orders } from "./schema.js";

const db = drizzle({ connection: { connectionString: process.env.DATABASE_URL } });
db.$client.on("error", console.error); // otherwise a lost idle connection ends the process
const url = `${process.env.SHOP_URL}/timers`;
export const timers = new Timers(new Xcron(), fromDrizzle(db, "postgresql", sql), { url });
const inState = (id: string, state: string) => and(eq(orders.id, id), eq(orders.state, state));

timers.handler<string>("release", (tx, { body: id }) =>
  tx.update(orders).set({ state: "released" }).where(inState(id, "unpaid")));

export const placeOrder = (id: string) => db.transaction(async (tx) => {
  await tx.insert(orders).values({ id, state: "unpaid" });
  await timers.schedule(tx, `order-${id}`, "release", { afterMs: 30 * 60_000, body: id });
});

export const payOrder = (id: string) => db.transaction(async (tx) => {
  await timers.cancel(tx, `order-${id}`);
  await tx.update(orders).set({ state: "paid" }).where(inState(id, "unpaid"));
  return (await tx.$count(orders, inState(id, "paid"))) > 0;
});
