// Each database or schema has its own `Timers`, with its own URL.
import type { Express } from "express";
import type { Pool } from "pg";
import { postgres, type Receiver, Timers, Xcron } from "xcron";
import { expressHandler } from "xcron/express";

// Call this at startup for each shard, and schedule with the timers of the order's shard.
export function openShard(app: Express, receiver: Receiver, name: string, pool: Pool) {
  const path = `/timers/${name}`;
  const timers = new Timers(new Xcron(), postgres(pool), { url: `${process.env.SHOP_URL}${path}` });

  timers.handler("release", (tx, { body }) =>
    tx.query("UPDATE orders SET state = 'released' WHERE id = $1 AND state = 'unpaid'", [body]));
  app.post(path, expressHandler(receiver.handler(timers.receive)));
  return timers;
}
