// Order timers with Prisma Client 7. Append the models of node_modules/xcron/schema to your schema.prisma, then run
// `prisma migrate dev` and `prisma generate`.
//
// Prisma's `schema` option does not apply to raw SQL. Put a schema other than `public` on the connection's `search_path`.
import { PrismaPg } from "@prisma/adapter-pg";
import { fromPrisma, Timers, Xcron } from "xcron";
import { PrismaClient } from "./generated/client.js";

const prisma = new PrismaClient({ adapter: new PrismaPg({ connectionString: process.env.DATABASE_URL }) });
const url = `${process.env.SHOP_URL}/timers`;
export const timers = new Timers(new Xcron(), fromPrisma(prisma, "postgresql"), { url });

timers.handler<string>("release", (tx, { body: id }) =>
  tx.order.updateMany({ where: { id, state: "unpaid" }, data: { state: "released" } }));

export const placeOrder = (id: string) => prisma.$transaction(async (tx) => {
  await tx.order.create({ data: { id, state: "unpaid" } });
  await timers.schedule(tx, `order-${id}`, "release", { afterMs: 30 * 60_000, body: id });
});

export const payOrder = (id: string) => prisma.$transaction(async (tx) => {
  await timers.cancel(tx, `order-${id}`);
  await tx.order.updateMany({ where: { id, state: "unpaid" }, data: { state: "paid" } });
  return (await tx.order.findUnique({ where: { id } }))?.state === "paid";
});
