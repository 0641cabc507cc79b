// One instance of the shop that cases/timers.py measures. Unless CONCURRENCY is set, the SDK has its default options.
// Usage: node timers.mjs HOST:PORT
import { createServer } from "node:http";
import process from "node:process";
import { json } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";
import pg from "pg";
import { postgres, Receiver, Timers, Xcron } from "xcron";
import { expressHandler } from "xcron/express";

const { APP_URL, CONCURRENCY, DATABASE_URL, POOL_SIZE, WEBHOOK_SECRET } = process.env;
const pool = new pg.Pool({ connectionString: DATABASE_URL, max: Number(POOL_SIZE), connectionTimeoutMillis: 2_000 });
const database = postgres(pool);
const concurrency = CONCURRENCY ? Number(CONCURRENCY) : undefined;
const timers = new Timers(new Xcron(), database, { url: `${APP_URL}/xcron/timers`, signWith: "shop", concurrency });

for (const name of ["release", "price"]) {
  timers.handler(name, async (tx, { key, body: workMs }) => {
    await tx.query("UPDATE orders SET runs = runs + 1, ran_at = clock_timestamp() WHERE id = $1", [key]);
    if (workMs) await sleep(workMs);
  });
}

/** @param {{ id: string, kind: string, handler: string, due: number, work_ms: number }} order */
async function place({ id, kind, handler, due, work_ms: body }) {
  await database.transaction(async (tx) => {
    await tx.query("INSERT INTO orders VALUES ($1, $2, to_timestamp($3))", [id, kind, due]);
    await timers.schedule(tx, id, handler, { at: new Date(due * 1_000), body });
  });
}

const receive = expressHandler(new Receiver({ secret: WEBHOOK_SECRET }).handler(timers.receive));
const [host, port] = process.argv[2].split(":");

createServer(async (request, response) => {
  if (request.url === "/xcron/timers") return receive(request, response);

  try {
    if (request.url === "/place") await place(await json(request));
  } catch (error) {
    process.stderr.write(`${error}\n`);
    response.statusCode = 500;
  }
  response.end();
}).listen(Number(port), host);
