// Prints the timers per second that concurrent callers create, and this process's CPU microseconds for each.
// Usage: node creates.mjs xcron|bullmq|pg-boss CALLERS API
import { randomUUID } from "node:crypto";
import process from "node:process";

const [name, callers, endpoints] = process.argv.slice(2);

/** @returns {Promise<(order: string) => Promise<unknown>>} */
async function connect() {
  if (name === "bullmq") {
    const { Queue } = await import("bullmq");
    const queue = new Queue("orders", { connection: { path: "redis.sock" } });
    return (order) => queue.add("release", { order }, { jobId: order, delay: 1_800_000 });
  }
  if (name === "pg-boss") {
    const { PgBoss } = await import("pg-boss");
    const boss = await new PgBoss(process.env.DATABASE_URL).start();
    await boss.createQueue("orders");
    return (order) => boss.send("orders", { order }, { id: order, startAfter: 1_800 });
  }
  const { Xcron } = await import("xcron");
  const { tasks } = new Xcron({ endpoints });
  return (order) => tasks.create({ id: order, schedule: { after: "30m" }, callback: { url: "http://127.0.0.1:9/", body: { order } } });
}

const create = await connect();
let figures = "";
// The first round warms up.
for (const total of [50_000, 100_000]) {
  const [began, cpuBefore] = [Date.now(), process.cpuUsage()];
  let count = 0;
  const caller = async () => {
    while (count < total) {
      count++;
      await create(randomUUID());
    }
  };
  await Promise.all(Array.from({ length: Number(callers) }, caller));
  const { user, system } = process.cpuUsage(cpuBefore);
  figures = `${(count * 1_000) / (Date.now() - began)} ${(user + system) / count}`;
}
process.stdout.write(`${figures}\n`, () => process.exit());
