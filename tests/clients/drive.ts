// Drives a node with the types that openapi-typescript generates. Run by scripts/clients.sh.
import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer, type IncomingMessage, type ServerResponse } from "node:http";
import type { AddressInfo } from "node:net";
import { text } from "node:stream/consumers";
import createClient from "openapi-fetch";
import type { components, paths, webhooks } from "./api.js";

type Schemas = components["schemas"];
export type Callback = webhooks["callback"]["post"];

const client = createClient<paths, "application/json" | "application/problem+json">({ baseUrl: process.argv[2] });
const receiver = createServer().listen(0, "127.0.0.1");
await once(receiver, "listening");
const url = `http://127.0.0.1:${(receiver.address() as AddressInfo).port}/`;
const params = { path: { id: "ts" } };

// The first create and its repetition have one type of response.
const schedule: Schemas["Schedule"] = { cron: "0 0 29 2 *", timezone: "Asia/Shanghai" };
const body = { id: "ts", labels: { a: "1", sdk: "ts" }, schedule, callback: { url, body: { n: 1 }, headers: { "x-a": "1" } } };
for (const status of [201, 200]) {
  const { data, response } = await client.POST("/v1/tasks", { body });
  assert.deepEqual([response.status, data?.id, data?.revision], [status, "ts", 1]);
}

await client.PATCH("/v1/tasks/{id}", { params, body: { name: null, labels: { a: null }, callback: { headers: { "x-a": null } } } });
const { data: task } = await client.GET("/v1/tasks/{id}", { params });
assert.deepEqual([task?.labels, task?.schedule.cron], [{ sdk: "ts" }, schedule.cron]);

const { data: page } = await client.GET("/v1/tasks", { params: { query: { label: ["sdk=ts"] } } });
assert.deepEqual(page?.tasks.map(({ id }) => id), ["ts"]);

const filter: Schemas["Filter"] = { label: "sdk=ts", id_prefix: "t" };
const preview = await client.POST("/v1/tasks:bulk", { body: { action: "pause", dry_run: true, filter } });
assert.equal(preview.response.status, 200);

const batch = await client.POST("/v1/tasks:batch", { body: [{ delete: "never" }] });
const results: Schemas["BatchResponse"] | undefined = batch.data;
assert.equal(results?.results.length, 1);

const called = once(receiver, "request", { signal: AbortSignal.timeout(120_000) });
await client.POST("/v1/tasks/{id}/run", { params });
const [request, response] = (await called) as [IncomingMessage, ServerResponse];
assert.equal(await text(request), '{"n":1}');
response.setHeader("connection", "close").end();
receiver.close();

assert.equal((await client.DELETE("/v1/tasks/{id}", { params })).data?.deleted, true);
const problem: Schemas["Problem"] | undefined = (await client.GET("/v1/tasks/{id}", { params })).error;
assert.equal(problem?.code, "task_not_found");

// @ts-expect-error A misspelt field does not compile.
export const misspelt: Schemas["Schedule"] = { corn: "* * * * *" };
console.log("the TypeScript client works");
