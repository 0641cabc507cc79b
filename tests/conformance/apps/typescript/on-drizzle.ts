// The shop on Express and Drizzle. Selecting from the shipped models checks them against the real tables.
import { sql } from "drizzle-orm";
import { fromDrizzle } from "xcron";
import { serve } from "./express.cjs";
import { dialect, openShop, pgOptions, poolSize, url } from "./shop.cjs";

if (dialect === "mysql") {
  const { drizzle } = await import("drizzle-orm/mysql2");
  const { mysqlTable, text } = await import("drizzle-orm/mysql-core");
  const db = drizzle({ connection: { uri: url, connectionLimit: poolSize } });
  const effects = mysqlTable("effects", { name: text(), what: text() });
  for (const table of Object.values(await import("./drizzle-mysql.js"))) await db.select().from(table).limit(1);
  await serve(openShop(fromDrizzle(db, dialect, sql), db, (tx, effect) => tx.insert(effects).values(effect)));
} else {
  const { drizzle } = await import("drizzle-orm/node-postgres");
  const { pgTable, text } = await import("drizzle-orm/pg-core");
  const db = drizzle({ connection: pgOptions });
  const effects = pgTable("effects", { name: text(), what: text() });
  for (const table of Object.values(await import("./drizzle-postgresql.js"))) await db.select().from(table).limit(1);
  await serve(openShop(fromDrizzle(db, dialect, sql), db, (tx, effect) => tx.insert(effects).values(effect)));
}
