// Runs the recipes on the test clock. RECIPES is the folder of the compiled recipes, and STACKS names them.
import { spawn } from "node:child_process";
import { expect, onTestFinished, vi } from "vitest";
import { test } from "xcron/vitest";
import { sharedPostgres } from "./postgres.js";
import { freeAddress, kill } from "./support.js";

const HOST = "127.0.0.71";
const COMMANDS: Record<string, string[]> = {
  nest: ["node", "nest/main.js"],
  next: ["next", "start", "next", "--hostname", HOST],
};
// On a busy machine, a framework takes minutes to start.
const START_MAX_MS = 300_000;
vi.setConfig({ testTimeout: 2 * START_MAX_MS });
const database = sharedPostgres(HOST);

test.for((process.env.STACKS ?? "pg knex").split(" "))("with %s, the order's state decides", async (stack, { xcron }) => {
  const SHOP_URL = `http://${await freeAddress(HOST)}`;
  const node = { XCRON_API: xcron.url, WEBHOOK_SECRET: await xcron.secret(SHOP_URL) };
  const own = { SHOP_URL, HOST, PORT: new URL(SHOP_URL).port, DATABASE_URL: database.url };
  const env = { ...process.env, XCRON_TOKEN: "", XCRON_NAMESPACE: "", NODE_ENV: "production", ...node, ...own };
  const [program, ...flags] = COMMANDS[stack] ?? ["node", "serve.js", stack];
  const app = spawn(program, flags, { cwd: process.env.RECIPES, env, stdio: ["ignore", "ignore", "inherit"] });
  onTestFinished(() => kill(app));
  const post = (path: string) => fetch(SHOP_URL + path, { method: "POST" });
  const pay = async (id: string) => (await post(`/orders/payOrder/${id}`)).json();
  await vi.waitFor(async () => expect((await post("/timers")).status).toBe(401), { timeout: START_MAX_MS, interval: 250 });

  for (const id of ["paid", "paid-by-old-code", "unpaid"]) expect((await post(`/orders/placeOrder/${id}`)).ok).toBe(true);
  await database.pool.query("UPDATE orders SET state = 'paid' WHERE id = 'paid-by-old-code'");
  await database.pool.query("INSERT INTO orders VALUES ('without-timer', 'unpaid')");
  for (const id of ["paid", "paid", "without-timer"]) expect(await pay(id)).toEqual({ result: true });
  // On a busy machine, `schedule` may have given up on the node, and left its task to `reconcile`.
  const callback = { url: `${SHOP_URL}/timers`, body: { reconcile: "" } };
  await xcron.tasks.create({ schedule: { after: "1s" }, callback });
  await xcron.advance("1h");

  expect(await pay("unpaid")).toEqual({ result: false });
  const { rows } = await database.pool.query("SELECT * FROM orders WHERE state <> 'paid'");
  expect(rows).toEqual([{ id: "unpaid", state: "released" }]);
  expect((await database.pool.query("SELECT id FROM xcron_timers")).rows).toEqual([]);
});
