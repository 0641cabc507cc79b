// The shop on NestJS and TypeORM.
import { Body, Controller, Module, Next, Param, Post, Req, Res } from "@nestjs/common";
import { NestFactory } from "@nestjs/core";
import { TypeOrmModule } from "@nestjs/typeorm";
import type { NextFunction, Request, Response } from "express";
import { DataSource, Entity, PrimaryColumn } from "typeorm";
import { fromTypeOrm } from "xcron";
import { expressHandler } from "xcron/express";
import { dialect, openShop, type Order, poolSize, poolWaitMs, type Shop, url } from "./shop.cjs";

@Entity("effects")
class Effect {
  @PrimaryColumn() name!: string;
  @PrimaryColumn() what!: string;
}

@Controller()
class ShopController {
  readonly shop: Shop;

  constructor(source: DataSource) {
    this.shop = openShop(fromTypeOrm(source, dialect), source.manager, (tx, effect) => tx.insert(Effect, effect));
  }

  @Post("xcron/:name")
  receive(@Param("name") name: string, @Req() request: Request, @Res() response: Response, @Next() next: NextFunction) {
    expressHandler(this.shop.endpoints[name])(request, response, next);
  }

  @Post(":action")
  async act(@Param("action") action: string, @Body() order: Order, @Res() response: Response) {
    const { status, text } = await this.shop.act(action, order);
    response.status(status).send(text);
  }
}

const driver = dialect === "mysql" ? ({ type: "mysql" } as const) : ({ type: "postgres", connectTimeoutMS: poolWaitMs } as const);

@Module({
  imports: [TypeOrmModule.forRoot({ ...driver, url, poolSize, entities: [Effect] })],
  controllers: [ShopController],
})
class AppModule {}

const app = await NestFactory.create(AppModule, { rawBody: true });
await app.listen(Number(process.env.PORT), "127.0.0.1");
