// The endpoints that xcron calls, on Express.
import express from "express";
import { Receiver, SqlStore } from "xcron";
import { expressHandler } from "xcron/express";
import { timers } from "./schedule.js";
import { shop } from "./shop.js"; // your code
import { database, type Price, setPrice } from "./store.js";

const store = new SqlStore(database);
await store.createTable();
const receiver = new Receiver({ secret: process.env.WEBHOOK_SECRET, store }); // from `xcron secret $SHOP_URL`
process.once("SIGTERM", () => void receiver.close().then(() => process.exit()));

const clear = receiver.job<{ day: string }>(async (job) => {
  for (const [index, bank] of shop.banks.entries()) {
    await shop.clear(bank, job.body.day, job.signal);
    job.log(`cleared ${bank}`);
    job.progress((index + 1) / shop.banks.length, bank);
  }
});
const price = receiver.handler<Price>(({ body }) => setPrice(body));

export const app = express()
  .post("/clear", expressHandler(clear))
  .post("/price", expressHandler(price))
  .post("/timers", expressHandler(receiver.handler(timers.receive)))
  .use(express.json()); // after these routes: a signature covers the raw bytes
