// Silent failovers: a connection to the database stops responding, and is never closed from the other side.
import { once } from "node:events";
import { type AddressInfo, connect, createServer, type Socket } from "node:net";
import { expect, onTestFinished, vi } from "vitest";
import type { Database, Xcron } from "xcron";
import { gate } from "./support.js";
import { openTimers } from "./timers.js";

type Node = { url: string; xcron: Xcron };
export type Open = (url: string) => Database<unknown> | Promise<Database<unknown>>;

/** After `silenceAt(text)`, the next connection that sends the text ends at the server, and stays open at the client. */
async function openProxy(target: string) {
  const url = new URL(target);
  const { hostname, port } = url;
  const sockets: Socket[] = [];
  const silenced = gate();
  const discarded = gate();
  let trigger: RegExp | undefined;

  const server = createServer((client) => {
    const upstream = connect(Number(port), hostname);
    sockets.push(client, upstream);
    for (const socket of [client, upstream]) socket.on("error", () => undefined);
    upstream.pipe(client);

    client.on("close", () => upstream.destroy());
    client.on("data", (bytes) => {
      if (trigger === undefined || !trigger.test(bytes.toString("latin1"))) {
        upstream.write(bytes);
        return;
      }

      trigger = undefined;
      upstream.unpipe(client).destroy();
      client.on("close", discarded.open);
      silenced.open();
    });
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  url.host = `127.0.0.1:${(server.address() as AddressInfo).port}`;

  function silenceAt(text: RegExp) {
    trigger = text;
    return silenced.opened;
  }

  function close() {
    server.close();
    for (const socket of sockets) socket.destroy();
  }

  return { url: url.href, silenceAt, discarded: discarded.opened, close };
}

/** The steps of a callback at which its connection can fall silent: the text that it sends, and the wait for the error. */
export const STEPS = {
  begin: { text: /BEGIN|START TRANSACTION/i, waitMs: 10_000, error: "did not respond within 10 s" },
  claim: { text: /FOR UPDATE/, waitMs: 10_000, error: "did not respond within 10 s" },
  handler: { text: /INSERT INTO orders/, waitMs: 45_000, error: "transaction is gone" },
  marker: { text: /DELETE .*FROM xcron_timers/, waitMs: 10_000, error: "did not respond within 10 s" },
};

/** Checks that a callback on a silent connection fails, frees its slot, and that a retry does the work once. */
export async function expectRecovery(node: Node, url: string, open: Open, step: (typeof STEPS)["claim"]) {
  const proxy = await openProxy(url);
  const database = await open(proxy.url);
  const { timers, place, release, call, taskOf, rows } = await openTimers(node, database, { processConcurrency: 1 });
  // A pool may wait for its silent connection when it closes, so the proxy closes first.
  onTestFinished(proxy.close);

  release.mockImplementation((tx) => database.query(tx, "INSERT INTO orders VALUES ('key', 'released')", []));
  await timers.reconcile();
  await place("key");
  const { body } = (await taskOf("key")).callback;
  timers.close();

  vi.useFakeTimers({ toFake: ["setTimeout", "clearTimeout"], shouldAdvanceTime: true });
  onTestFinished(() => void vi.useRealTimers());
  const silenced = proxy.silenceAt(step.text);
  const first = call(body);
  await silenced;
  vi.advanceTimersByTime(step.waitMs);

  expect(await first).toMatchObject({ status: 500, body: expect.stringContaining(step.error) });
  expect((await call(body)).status).toBe(200);
  expect(await rows("SELECT id FROM orders")).toEqual([{ id: "key" }]);
  return { discarded: proxy.discarded };
}
