import { mkdtempSync, rmSync, symlinkSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, onTestFinished, vi } from "vitest";
import { TestNode } from "xcron/testing";
import { createTest, test } from "xcron/vitest";
import { BIN } from "./support.js";

createTest({ clock: new Date("2030-05-06T07:08:09Z") })("the clock starts where it is told", async ({ xcron }) => {
  expect(await xcron.now()).toEqual(new Date("2030-05-06T07:08:09Z"));
});

test("advancing returns each attempt", async ({ xcron }) => {
  const statuses = [500, 200];
  const url = await xcron.serve((_, response) => response.writeHead(statuses.shift() ?? 410).end());
  await xcron.tasks.put("t", { schedule: { after: "1h" }, callback: { url } });
  expect(await xcron.advance("1d")).toMatchObject([
    { task: "t", attempt: 1, status: 500, at: "2027-01-01T01:00:00.000Z" },
    { task: "t", attempt: 2, status: 200, due_at: "2027-01-01T01:00:00.000Z" },
  ]);
});

test("an advance without its last line has failed, and is not repeated", async ({ xcron }) => {
  const fetch = vi.spyOn(globalThis, "fetch").mockResolvedValue(new Response('{"event":"attempt"}\n'));
  onTestFinished(() => fetch.mockRestore());
  await expect(xcron.advance("1d")).rejects.toThrow(/stopped on the way/);
  expect(fetch).toHaveBeenCalledOnce();
});

test("the binary is found on the PATH, and the environment's settings are ignored", async () => {
  const folder = mkdtempSync(join(tmpdir(), "xcron-sdk-"));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  symlinkSync(BIN, join(folder, "xcron"));
  vi.stubEnv("XCRON_BIN", undefined).stubEnv("PATH", folder);
  vi.stubEnv("XCRON_REQUIRE_TOKEN", "true").stubEnv("XCRON_NAMESPACE", "production");
  const node = await TestNode.start();
  onTestFinished(() => node.stop());
  expect(await node.request("GET", "/v1/secrets/shop")).toMatchObject({ namespace: "default" });
});

test("a missing binary is explained", async () => {
  await expect(TestNode.start({ bin: "./missing" })).rejects.toThrow(/set XCRON_BIN/);
});

test("a node that does not start says why", async () => {
  await expect(TestNode.start({ clock: "yesterday" })).rejects.toThrow(/did not start: .*yesterday/s);
});
