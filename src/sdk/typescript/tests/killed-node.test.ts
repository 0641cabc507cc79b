// Shared creates, while a real node is killed and restarted.
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { Xcron } from "xcron";
import { eventually, freeAddress, kill, spawnNode } from "./support.js";

const CALLERS = 32;
const CREATES = 640;

test("no acknowledged create is lost, and none is applied twice", async () => {
  const data = mkdtempSync(join(tmpdir(), "xcron-sdk-"));
  const address = await freeAddress("127.0.0.21");
  const start = () => spawnNode(["--data", join(data, "node"), "--listen", address, "--groups", "2"]);
  let child = start();
  onTestFinished(async () => {
    await kill(child);
    rmSync(data, { recursive: true });
  });
  const xcron = new Xcron({ endpoints: `http://${address}`, token: "", namespace: "default", retries: 100 });
  await eventually(() => xcron.request("GET", "/readyz", { responseType: "text" }));

  const acknowledged: string[] = [];
  let next = 0;
  const caller = async () => {
    while (next < CREATES) {
      const id = `order-${next++}`;
      const created = xcron.tasks.create({ id, schedule: { after: "1h" }, callback: { url: "http://127.0.0.1:9000/" } });

      if (id === `order-${CREATES / 2}`) {
        // Let the batch with this create leave first.
        await new Promise(setImmediate);
        await kill(child);
        child = start();
      }
      acknowledged.push((await created).id);
    }
  };
  await Promise.all(Array.from({ length: CALLERS }, caller));

  const stored = await xcron.tasks.list().toArray();
  expect(acknowledged).toHaveLength(CREATES);
  expect(stored.map(({ id, revision }) => `${id} at ${revision}`).sort()).toEqual(acknowledged.map((id) => `${id} at 1`).sort());
});
