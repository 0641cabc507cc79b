// Order timers with TypeORM. `tx` is the transaction's `EntityManager`. An injected repository is outside the
// transaction, so use `tx.withRepository(repository)`.
//
// Without NestJS, drop `@Injectable()`, pass your initialized `DataSource`, and call `timers.createTable()` yourself.
import { Injectable } from "@nestjs/common";
import { DataSource, type EntityManager } from "typeorm";
import { fromTypeOrm, Timers, Xcron } from "xcron";
import { Order } from "./order.js"; // your entity

@Injectable()
export class Orders {
  readonly timers: Timers<EntityManager>;

  constructor(private readonly source: DataSource) {
    const url = `${process.env.SHOP_URL}/timers`;
    this.timers = new Timers(new Xcron(), fromTypeOrm(source, "postgresql"), { url });
    this.timers.handler<string>("release", (tx, { body: id }) =>
      tx.update(Order, { id, state: "unpaid" }, { state: "released" }));
  }

  placeOrder(id: string) {
    return this.source.transaction(async (tx) => {
      await tx.insert(Order, { id, state: "unpaid" });
      await this.timers.schedule(tx, `order-${id}`, "release", { afterMs: 30 * 60_000, body: id });
    });
  }

  payOrder(id: string) {
    return this.source.transaction(async (tx) => {
      await this.timers.cancel(tx, `order-${id}`);
      await tx.update(Order, { id, state: "unpaid" }, { state: "paid" });
      return tx.existsBy(Order, { id, state: "paid" });
    });
  }
}
