// Serves one of the database recipes on Express. Usage: node serve.js STACK
import express from "express";
import { Receiver } from "xcron";
import { expressHandler } from "xcron/express";

const recipe = await import(`./${process.argv[2]}/orders.js`);
await recipe.timers.createTable();
const receiver = new Receiver({ secret: process.env.WEBHOOK_SECRET });
express()
  .post("/timers", expressHandler(receiver.handler(recipe.timers.receive)))
  .post("/orders/:action/:id", async ({ params }, response) => {
    response.json({ result: await recipe[params.action](params.id) });
  })
  .listen(Number(process.env.PORT), String(process.env.HOST));
