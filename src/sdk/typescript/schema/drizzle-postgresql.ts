// The tables of xcron's timers and SQL store in PostgreSQL. Copy this file, and export it from your schema.
import { bigint, index, integer, pgTable, text, varchar } from "drizzle-orm/pg-core";

export const xcronTimers = pgTable(
  "xcron_timers",
  {
    id: varchar("id", { length: 255 }).primaryKey(),
    token: varchar("token", { length: 32 }).notNull(),
    definition: text("definition").notNull(),
    dueMs: bigint("due_ms", { mode: "number" }).notNull(),
    arms: integer("arms").notNull(),
    checkMs: bigint("check_ms", { mode: "number" }).notNull(),
  },
  (table) => [index("xcron_timers_check").on(table.checkMs)],
);

export const xcronRuns = pgTable(
  "xcron_runs",
  {
    id: varchar("id", { length: 255 }).primaryKey(),
    holder: varchar("holder", { length: 32 }).notNull(),
    generation: bigint("generation", { mode: "number" }).notNull(),
    checkMs: bigint("check_ms", { mode: "number" }).notNull(),
  },
  (table) => [index("xcron_runs_check").on(table.checkMs)],
);
