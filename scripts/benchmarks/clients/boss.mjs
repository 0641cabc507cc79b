// Releases the orders of cases/timers.py with pg-boss, each with one update in its own transaction.
// Usage: node boss.mjs WORKERS each|batch
//
// With `each`, a job completes in its order's transaction, which gives the guarantee of a transactional timer.
// With `batch`, jobs complete together afterwards, as in pg-boss's `work`. A crash would then repeat their updates.
// This program calls `fetch` instead of `work`, which fetches a batch only after the previous one has ended.
import process from "node:process";
import { setTimeout as sleep } from "node:timers/promises";
import pg from "pg";
import { PgBoss } from "pg-boss";

const QUEUE = "release";
const workers = Number(process.argv[2]);
const completesEach = process.argv[3] === "each";
const pool = new pg.Pool({ connectionString: process.env.DATABASE_URL, max: workers });
const boss = await new PgBoss({ connectionString: process.env.DATABASE_URL, max: 2, schedule: false }).start();

/** Creates a job for each order, and returns at their due time. */
async function enqueue() {
  const { rows } = await pool.query("SELECT id, due_at FROM orders");
  await boss.createQueue(QUEUE);
  await boss.insert(QUEUE, rows.map(({ id, due_at: startAfter }) => ({ data: { id }, startAfter })));
  await pool.query("ANALYZE");

  const waitMs = rows[0].due_at - Date.now();
  if (waitMs < 0) throw new Error("the jobs came due before they were stored: raise --slowdown");
  await sleep(waitMs + 5);
}

/** @param {{ id: string, data: { id: string } }} job */
async function release(job) {
  const tx = await pool.connect();
  await tx.query("BEGIN");
  await tx.query("UPDATE orders SET runs = runs + 1, ran_at = clock_timestamp() WHERE id = $1", [job.data.id]);
  if (completesEach) {
    const db = { executeSql: (text, values) => tx.query(text, values) };
    const { affected } = await boss.complete(QUEUE, job.id, null, { db });
    if (affected !== 1) throw new Error(`the job ${job.id} was no longer active`);
  }
  await tx.query("COMMIT");
  tx.release();
}

/** @param {{ id: string, data: { id: string } }[]} jobs */
async function releaseAll(jobs) {
  const remaining = jobs.values();
  const worker = async () => {
    for (const job of remaining) await release(job);
  };
  await Promise.all(Array.from({ length: workers }, worker));

  if (!completesEach) await boss.complete(QUEUE, jobs.map((job) => job.id));
}

const fetchBatch = () => boss.fetch(QUEUE, { batchSize: 1_000 });

await enqueue();
let batch = await fetchBatch();
while (batch.length > 0) {
  // The next batch is fetched meanwhile, so that the workers never wait for it.
  [batch] = await Promise.all([fetchBatch(), releaseAll(batch)]);
}
process.exit();
