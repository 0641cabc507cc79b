// The timers' endpoint, for frameworks built on the standard `Request` and `Response`.
// In Hono, add `app.post("/timers", (c) => POST(c.req.raw))`.
import { Receiver } from "xcron";
import { fetchHandler } from "xcron/fetch";
import { timers } from "./schedule.js";

const receiver = new Receiver({ secret: process.env.WEBHOOK_SECRET });
export const POST = fetchHandler(receiver.handler(timers.receive));
