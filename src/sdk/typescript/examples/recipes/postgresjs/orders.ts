// Order timers with postgres.js. Call `await timers.createTable()` at startup.
import postgres from "postgres";
import { fromPostgresJs, Timers, Xcron } from "xcron";

const sql = postgres(process.env.DATABASE_URL ?? "");
const url = `${process.env.SHOP_URL}/timers`;
export const timers = new Timers(new Xcron(), fromPostgresJs(sql), { url });

timers.handler<string>("release", (tx, { body: id }) =>
  tx`UPDATE orders SET state = 'released' WHERE id = ${id} AND state = 'unpaid'`);

export const placeOrder = (id: string) => sql.begin(async (tx) => {
  await tx`INSERT INTO orders (id, state) VALUES (${id}, 'unpaid')`;
  await timers.schedule(tx, `order-${id}`, "release", { afterMs: 30 * 60_000, body: id });
});

export const payOrder = (id: string) => sql.begin(async (tx) => {
  await timers.cancel(tx, `order-${id}`);
  await tx`UPDATE orders SET state = 'paid' WHERE id = ${id} AND state = 'unpaid'`;
  return (await tx`SELECT 1 FROM orders WHERE id = ${id} AND state = 'paid'`).length > 0;
});
