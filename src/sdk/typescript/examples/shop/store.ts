// The shop's database. Each price has a version, because callbacks can arrive out of order.
import Database from "libsql"; // SQLite, with the API of better-sqlite3
import { sqlite } from "xcron";

export const db = new Database(process.env.SHOP_DB ?? "shop.db");
db.exec(`CREATE TABLE IF NOT EXISTS prices (sku TEXT PRIMARY KEY, cents INTEGER, version INTEGER);
         CREATE TABLE IF NOT EXISTS orders (id TEXT PRIMARY KEY, state TEXT)`);
export const database = sqlite(db); // or postgres(pool), or mysql(pool)

export type Price = { sku: string; cents: number; version: number };

export function setPrice(price: Price) {
  const upsert = db.prepare(`INSERT INTO prices VALUES (:sku, :cents, :version)
    ON CONFLICT (sku) DO UPDATE SET cents = :cents, version = :version WHERE version < :version`);
  return database.transaction(async () => upsert.run(price));
}

export function stateOf(order: string) {
  return db.prepare("SELECT state FROM orders WHERE id = ?").pluck().all(order)[0];
}
