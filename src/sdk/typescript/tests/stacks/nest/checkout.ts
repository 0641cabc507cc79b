// The application's own routes in the README's recipe.
import { Controller, Param, Post } from "@nestjs/common";
import { Orders } from "./orders.js";

@Controller("orders")
export class CheckoutController {
  constructor(private readonly orders: Orders) {}

  @Post(":action/:id")
  async act(@Param("action") action: "placeOrder" | "payOrder", @Param("id") id: string) {
    return { result: await this.orders[action](id) };
  }
}
