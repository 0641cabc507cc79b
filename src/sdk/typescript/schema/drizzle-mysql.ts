// The tables of xcron's timers and SQL store in MySQL and MariaDB. Copy this file, and export it from your schema.
// If the tables already exist with indexes named "check_ms", keep that name here.
// Keys are case-sensitive, so add these statements to the migration that creates the tables:
//   ALTER TABLE xcron_timers CONVERT TO CHARACTER SET utf8mb4 COLLATE utf8mb4_bin;
//   ALTER TABLE xcron_runs CONVERT TO CHARACTER SET utf8mb4 COLLATE utf8mb4_bin;
import { bigint, index, int, mysqlTable, text, varchar } from "drizzle-orm/mysql-core";

export const xcronTimers = mysqlTable(
  "xcron_timers",
  {
    id: varchar("id", { length: 255 }).primaryKey(),
    token: varchar("token", { length: 32 }).notNull(),
    definition: text("definition").notNull(),
    dueMs: bigint("due_ms", { mode: "number" }).notNull(),
    arms: int("arms").notNull(),
    checkMs: bigint("check_ms", { mode: "number" }).notNull(),
  },
  (table) => [index("xcron_timers_check").on(table.checkMs)],
);

export const xcronRuns = mysqlTable(
  "xcron_runs",
  {
    id: varchar("id", { length: 255 }).primaryKey(),
    holder: varchar("holder", { length: 32 }).notNull(),
    generation: bigint("generation", { mode: "number" }).notNull(),
    checkMs: bigint("check_ms", { mode: "number" }).notNull(),
  },
  (table) => [index("xcron_runs_check").on(table.checkMs)],
);
