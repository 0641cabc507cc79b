import { expect, test } from "vitest";
import { SignatureError, Verifier } from "xcron";
import { callback, SECRET } from "./support.js";

// The example of the Standard Webhooks specification.
const EXAMPLE_SECRET = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw";
const SIGNATURE = "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=";
const SENT = 1_614_265_330;
const EXAMPLE = {
  secret: EXAMPLE_SECRET as string | string[],
  id: "msg_p5jXN8AQM9LWM0D4loKWxJek",
  timestamp: String(SENT),
  signature: SIGNATURE,
  body: '{"test": 2432232314}',
  now: SENT,
  toleranceMs: undefined as number | undefined,
};
type Change = Partial<typeof EXAMPLE>;

function verify(change: Change) {
  const { secret, id, timestamp, signature, body, now, toleranceMs } = { ...EXAMPLE, ...change };
  const headers = new Headers({ "webhook-id": id, "webhook-timestamp": timestamp, "webhook-signature": signature });
  return new Verifier(secret, toleranceMs).verify(headers, Buffer.from(body), now * 1_000);
}

test.each<Change>([
  {},
  { signature: `v1,AAAA v1,!! v2,AAAA ${SIGNATURE}` },
  { secret: [SECRET, EXAMPLE_SECRET] },
  { secret: `${SECRET}\n${EXAMPLE_SECRET}\n` },
  { now: SENT - 300 },
  { now: SENT + 300 },
])("%j is accepted", async (change) => {
  await verify(change);
});

test.each<Change>([
  { body: '{"test":2432232314}' },
  { id: "other" },
  { timestamp: String(SENT + 1) },
  { timestamp: "soon" },
  { secret: SECRET },
  { signature: "" },
  { signature: "v1," },
  { signature: SIGNATURE.replace("v1", "v2") },
  { now: SENT - 301 },
  { now: SENT + 301 },
  { now: SENT + 2, toleranceMs: 1_000 },
])("%j is refused", async (change) => {
  await expect(verify(change)).rejects.toThrow(SignatureError);
});

test("a signature cannot be reused by moving part of the body into the id", async () => {
  const [headers] = callback({ "webhook-id": "run1", "webhook-timestamp": "1000" }, `note.${SENT}.tail`);
  const forged = { secret: SECRET, id: "run1.1000.note", body: "tail", signature: headers.get("webhook-signature") ?? "" };
  await expect(verify(forged)).rejects.toThrow(SignatureError);
});

test.each<Change>([{ secret: "" }, { secret: [] }, { secret: "whsec_" }, { secret: "shop" }, { toleranceMs: NaN }])(
  "%j is a mistake of the user",
  (change) => {
    expect(() => verify(change)).toThrow(TypeError);
  },
);
