// The application's own table in the README's recipe.
import { pgTable, text } from "drizzle-orm/pg-core";

export const orders = pgTable("orders", { id: text().primaryKey(), state: text() });
