// Order timers with Knex. Call `await timers.createTable()` at startup.
import knex from "knex";
import { fromKnex, Timers, Xcron } from "xcron";

const db = knex({ client: "pg", connection: process.env.DATABASE_URL });
const url = `${process.env.SHOP_URL}/timers`;
export const timers = new Timers(new Xcron(), fromKnex(db, "postgresql"), { url });

timers.handler<string>("release", (tx, { body: id }) =>
  tx("orders").where({ id, state: "unpaid" }).update({ state: "released" }));

export const placeOrder = (id: string) => db.transaction(async (tx) => {
  await tx("orders").insert({ id, state: "unpaid" });
  await timers.schedule(tx, `order-${id}`, "release", { afterMs: 30 * 60_000, body: id });
});

export const payOrder = (id: string) => db.transaction(async (tx) => {
  await timers.cancel(tx, `order-${id}`);
  await tx("orders").where({ id, state: "unpaid" }).update({ state: "paid" });
  return (await tx("orders").where({ id, state: "paid" })).length > 0;
});
