// A shop that changes prices through xcron's SDK, through BullMQ, or with Node.js alone.
// Usage: shop xcron|xcron-batch|bare|bullmq creates|sale|serve COUNT CALLERS
//
// `creates` prints creates per second. `sale` makes COUNT prices due at one instant, and prints handler calls per second
// from that instant. `serve` only serves the SDK's handler, which sleeps for HANDLER_MS.
import { createHmac, timingSafeEqual } from "node:crypto";
import { once } from "node:events";
import { createServer, type RequestListener } from "node:http";
import process from "node:process";
import { setTimeout as sleep } from "node:timers/promises";
import { type NewTask, Receiver, Xcron } from "xcron";
import { expressHandler } from "xcron/express";

type Create = (id: string, dueMs: number) => Promise<unknown>;
type Handler = (price: unknown) => unknown;

const [peer, job] = process.argv.slice(2);
const [count, callers] = process.argv.slice(4).map(Number);
const { XCRON_API, SHOP_PORT, WEBHOOK_SECRET = "", LEAD_S, HANDLER_MS, REDIS_PORT } = process.env;

const HOUR_MS = 3_600_000;
/** From 64 to 256, BullMQ is about equally fast. Beyond that, each job costs its worker more CPU time. */
const BULLMQ_CONCURRENCY = 128;

function task(id: string, dueMs: number): NewTask {
  const callback = { url: `http://127.0.0.1:${SHOP_PORT}/price`, body: { sku: id, cents: 999 } };
  return {
    id,
    schedule: { at: new Date(dueMs).toISOString() },
    callback: peer === "xcron-batch" ? { ...callback, batch: {} } : callback,
  };
}

function sdkCreate(): Create {
  const { tasks } = new Xcron();
  return (id, dueMs) => tasks.create(task(id, dueMs));
}

/** Uses the cheapest interface of the HTTP library in Node.js, which is the dispatcher behind `fetch`. */
function bareCreate(): Create {
  // Node.js creates the dispatcher at the first use of a class of the Fetch API.
  new Headers();
  const dispatcher = Reflect.get(globalThis, Symbol.for("undici.globalDispatcher.2"));
  const headers = { "content-type": "application/json" };

  return (id, dueMs) =>
    new Promise((resolve, reject) => {
      const parts: Buffer[] = [];
      dispatcher.dispatch(
        { origin: XCRON_API, path: "/v1/tasks", method: "POST", headers, body: JSON.stringify(task(id, dueMs)) },
        {
          onRequestStart() {},
          onResponseStart(_: unknown, status: number) {
            if (status >= 300) reject(new Error(`a create got the status ${status}`));
          },
          onResponseData: (_: unknown, chunk: Buffer) => parts.push(chunk),
          onResponseEnd: () => resolve(JSON.parse(Buffer.concat(parts).toString())),
          onResponseError: (_: unknown, error: Error) => reject(error),
        },
      );
    });
}

async function bullmqCreate(handler: Handler): Promise<Create> {
  const { Queue, Worker } = await import("bullmq");
  const connection = { host: "127.0.0.1", port: Number(REDIS_PORT) };
  const queue = new Queue("prices", { connection });

  if (job === "sale") {
    const options = { connection, concurrency: BULLMQ_CONCURRENCY, removeOnComplete: { count: 0 } };
    await new Worker("prices", async ({ data }) => handler(data), options).waitUntilReady();
  }
  return (id, dueMs) => queue.add("price", { sku: id, cents: 999 }, { jobId: id, delay: dueMs - Date.now() });
}

function sdkListener(handler: Handler): RequestListener {
  return expressHandler(new Receiver({ secret: WEBHOOK_SECRET }).handler(({ body }) => handler(body)));
}

function bareListener(handler: Handler): RequestListener {
  const secret = Buffer.from(WEBHOOK_SECRET.replace("whsec_", ""), "base64");

  return (request, response) => {
    const parts: Buffer[] = [];
    request.on("data", (chunk: Buffer) => parts.push(chunk));
    request.on("end", () => {
      const body = Buffer.concat(parts);
      const { "webhook-id": id, "webhook-timestamp": timestamp, "webhook-signature": signature } = request.headers;
      const expected = createHmac("sha256", secret).update(`${id}.${timestamp}.`).update(body).digest();
      const given = Buffer.from(String(signature).slice("v1,".length), "base64");

      if (given.length === expected.length && timingSafeEqual(given, expected)) handler(JSON.parse(body.toString()));
      else response.statusCode = 401;
      response.end();
    });
  };
}

async function listen(listener: RequestListener): Promise<void> {
  await once(createServer(listener).listen(Number(SHOP_PORT), "127.0.0.1", 4_096), "listening");
}

/** Returns the creates per second. */
async function createAll(create: Create, prefix: string, total: number, dueMs: number): Promise<number> {
  const beganMs = performance.now();
  let next = 0;

  const caller = async (): Promise<void> => {
    while (next < total) await create(`${prefix}-${next++}`, dueMs);
  };
  await Promise.all(Array.from({ length: callers }, caller));

  return (total * 1_000) / (performance.now() - beganMs);
}

async function measureCreates(): Promise<number> {
  const create = peer === "bullmq" ? await bullmqCreate(() => undefined) : peer === "bare" ? bareCreate() : sdkCreate();

  await createAll(create, "warm", count / 4, Date.now() + HOUR_MS);
  return createAll(create, "price", count, Date.now() + HOUR_MS);
}

async function measureSale(): Promise<number> {
  const lastCall = Promise.withResolvers<number>();
  let calls = 0;
  const changePrice = (): void => {
    if (++calls === count) lastCall.resolve(Date.now());
  };

  if (peer !== "bullmq") await listen(peer === "bare" ? bareListener(changePrice) : sdkListener(changePrice));
  const create = peer === "bullmq" ? await bullmqCreate(changePrice) : sdkCreate();

  const dueMs = Date.now() + Number(LEAD_S) * 1_000;
  await createAll(create, "price", count, dueMs);
  if (Date.now() > dueMs - 1_000) throw new Error("the creates took too long: raise LEAD_S");

  return (count * 1_000) / ((await lastCall.promise) - dueMs);
}

if (!["xcron", "xcron-batch", "bare", "bullmq"].includes(peer) || !["creates", "sale", "serve"].includes(job)) {
  throw new Error("usage: shop xcron|xcron-batch|bare|bullmq creates|sale|serve COUNT CALLERS");
}

if (job === "serve") {
  const handlerMs = Number(HANDLER_MS);
  await listen(sdkListener(() => (handlerMs > 0 ? sleep(handlerMs) : undefined)));
} else {
  console.log(await (job === "creates" ? measureCreates() : measureSale()));
  process.exit();
}
