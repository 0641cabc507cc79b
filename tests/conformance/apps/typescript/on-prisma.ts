// The shop on Express and Prisma. Selecting from the shipped models checks them against the real tables.
import { fromPrisma } from "xcron";
import { serve } from "./express.cjs";
import { dialect, openShop, pgOptions, poolSize, poolWaitMs, url } from "./shop.cjs";

const transactionOptions = { maxWait: poolWaitMs };
if (dialect === "mysql") {
  const { PrismaMariaDb } = await import("@prisma/adapter-mariadb");
  const { PrismaClient } = await import("./mysql/generated/client.js");
  const adapter = new PrismaMariaDb(`${url}?connectionLimit=${poolSize}&connectTimeout=30000`);
  const prisma = new PrismaClient({ adapter, transactionOptions });
  await Promise.all([prisma.xcronTimer.findFirst(), prisma.xcronRun.findFirst()]);
  await serve(openShop(fromPrisma(prisma, dialect), prisma, (tx, data) => tx.effect.createMany({ data })));
} else {
  const { PrismaPg } = await import("@prisma/adapter-pg");
  const { PrismaClient } = await import("./postgresql/generated/client.js");
  const prisma = new PrismaClient({ adapter: new PrismaPg(pgOptions), transactionOptions });
  await Promise.all([prisma.xcronTimer.findFirst(), prisma.xcronRun.findFirst()]);
  await serve(openShop(fromPrisma(prisma, dialect), prisma, (tx, data) => tx.effect.createMany({ data })));
}
