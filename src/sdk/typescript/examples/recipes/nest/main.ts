// The timers' endpoint in NestJS, on its default Express platform. It needs `rawBody: true`, because the signature
// covers the raw bytes. The signature authenticates the route, so exempt it from your own guards.
import { Controller, Module, Next, Post, Req, Res } from "@nestjs/common";
import { NestFactory } from "@nestjs/core";
import { TypeOrmModule } from "@nestjs/typeorm";
import type { NextFunction, Request, Response } from "express";
import { Receiver } from "xcron";
import { expressHandler } from "xcron/express";
import { CheckoutController } from "./checkout.js"; // your routes
import { Order } from "./order.js";
import { Orders } from "./orders.js";

@Controller("timers")
class TimersController {
  private readonly receiver = new Receiver({ secret: process.env.WEBHOOK_SECRET });

  constructor(private readonly orders: Orders) {}

  @Post()
  receive(@Req() request: Request, @Res() response: Response, @Next() next: NextFunction) {
    expressHandler(this.receiver.handler(this.orders.timers.receive))(request, response, next);
  }

  onModuleInit() {
    return this.orders.timers.createTable();
  }

  onModuleDestroy() {
    this.orders.timers.close();
    return this.receiver.close();
  }
}

@Module({
  imports: [TypeOrmModule.forRoot({ type: "postgres", url: process.env.DATABASE_URL, entities: [Order] })],
  providers: [Orders],
  controllers: [TimersController, CheckoutController],
})
class AppModule {}

void NestFactory.create(AppModule, { rawBody: true }).then((app) =>
  app.enableShutdownHooks().listen(process.env.PORT ?? 3000, process.env.HOST ?? "127.0.0.1"));
