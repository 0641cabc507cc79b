// Edge runtimes and Node.js before 20.16 hash with Web Crypto.
import { expect, onTestFinished, test, vi } from "vitest";
import { SignatureError, Verifier } from "xcron";
import { callback, SECRET, sharedNode } from "./support.js";
import { inMemory, openTimers } from "./timers.js";

const node = sharedNode();

function hideNodeCrypto() {
  const load = vi.spyOn(process, "getBuiltinModule").mockReturnValue(undefined);
  onTestFinished(() => load.mockRestore());
}

test("a signature is verified", async () => {
  hideNodeCrypto();
  const verifier = new Verifier(SECRET);
  const [headers, body] = callback();

  await expect(verifier.verify(headers, body)).resolves.toBeUndefined();
  await expect(verifier.verify(headers, Buffer.from("[]"))).rejects.toThrow(SignatureError);
});

test("a key has the same digest as with Node's module", async () => {
  const { place, taskOf } = await openTimers(node, inMemory());
  const soon = { afterMs: 600_000 };
  await place("订单", soon);
  const { labels } = await taskOf("订单");

  hideNodeCrypto();
  await place("订单", soon);

  expect((await taskOf("订单")).labels).toEqual(labels);
});
