import { afterEach, describe, expect, test, vi } from "vitest";
import {
  type ClientOptions,
  IncompleteListError,
  NoResponseError,
  NotSentError,
  RejectedError,
  UnexpectedResponseError,
  UnknownOutcomeError,
  Xcron,
} from "xcron";
import { freeAddress, problem, refused, reset, serve } from "./support.js";

const ok = (body: unknown = {}) => Response.json(body);

/** A client of three nodes, whose attempts get these results in turn. Nothing reaches the network. */
function scripted(results: (Response | Error)[], options: ClientOptions = {}) {
  const sent: { url: URL; headers: Headers }[] = [];
  const fetch = async (url: string, init: RequestInit) => {
    sent.push({ url: new URL(url), headers: new Headers(init.headers) });
    const result = results.shift() ?? ok();
    if (result instanceof Error) throw result;
    return result;
  };
  const xcron = new Xcron({ endpoints: ["http://a.test", "http://b.test", "http://c.test"], fetch, ...options });
  const hosts = () => sent.map(({ url }) => url.host[0]).join("");
  return { xcron, sent, hosts, keys: () => new Set(sent.map(({ headers }) => headers.get("idempotency-key"))) };
}

afterEach(() => void vi.useRealTimers());

describe("retries", () => {
  test("a write keeps its key on the next nodes", async () => {
    const { xcron, hosts, keys } = scripted([reset(), problem(504, "unknown", "same_request")]);
    await xcron.tasks.run("t");
    expect(hosts()).toBe("abc");
    expect([...keys()]).toEqual([expect.any(String)]);
  });

  test("each write has its own key", async () => {
    const { xcron, keys } = scripted([]);
    await Promise.all([xcron.tasks.run("t"), xcron.tasks.run("t")]);
    expect(keys().size).toBe(2);
  });

  test("later calls start at the node that worked", async () => {
    const { xcron, hosts } = scripted([refused()]);
    await xcron.tasks.get("t");
    await xcron.tasks.get("t");
    expect(hosts()).toBe("abb");
  });

  const unsafe: Record<string, (xcron: Xcron) => Promise<unknown>> = {
    "a redrive by filter": (xcron) => xcron.runs.redrive({ label: "a=b" }),
    "a channel test": (xcron) => xcron.channels.test("ops"),
    "the delete of a calendar": (xcron) => xcron.calendars.delete("bank"),
    "a generic write": (xcron) => xcron.request("POST", "/v1/tokens"),
  };
  describe.each(Object.entries(unsafe))("%s", (_, call) => {
    test.each([
      ["a broken connection", reset],
      ["an unknown outcome", () => problem(504, "unknown", "same_request")],
      ["a proxy's 502", () => new Response("bad gateway", { status: 502 })],
    ])("is not repeated after %s", async (_, failure) => {
      const { xcron, hosts } = scripted([failure()]);
      await expect(call(xcron)).rejects.toThrow(UnknownOutcomeError);
      expect(hosts()).toBe("a");
    });

    test("is repeated while it has had no effect", async () => {
      const { xcron, hosts } = scripted([refused(), problem(503, "not_done", "after")]);
      await call(xcron);
      expect(hosts()).toBe("abc");
    });
  });

  test("a final rejection is not repeated", async () => {
    const { xcron, hosts } = scripted([problem(409, "not_done", "never")]);
    await expect(xcron.tasks.run("t")).rejects.toMatchObject({ name: "RejectedError", code: "code_409", status: 409 });
    expect(hosts()).toBe("a");
  });

  test("a rejection after a lost response leaves the outcome unknown", async () => {
    const { xcron, keys } = scripted([reset(), problem(409, "not_done", "never")]);
    const error = await xcron.tasks.run("t").catch((error) => error);
    expect(error).toBeInstanceOf(UnknownOutcomeError);
    expect(error).toMatchObject({ idempotencyKey: [...keys()][0], cause: expect.any(RejectedError) });
  });

  test("a dry run never has an unknown outcome", async () => {
    const { xcron } = scripted([reset(), reset(), reset()], { retries: 0 });
    await expect(xcron.tasks.patch("t", {}, { dryRun: true })).rejects.toThrow(NoResponseError);
  });

  test("each node is tried once, and then four retries follow", async () => {
    vi.useFakeTimers();
    const { xcron, hosts } = scripted(Array.from({ length: 20 }, refused));
    await Promise.all([expect(xcron.tasks.run("t")).rejects.toThrow(NotSentError), vi.runAllTimersAsync()]);
    expect(hosts()).toBe("abcabca");
  });

  test("Retry-After is obeyed, at the same node", async () => {
    vi.useFakeTimers();
    const { xcron, hosts } = scripted([problem(429, "not_done", "after", { "retry-after": "7" })]);
    const call = xcron.tasks.run("t");
    await vi.advanceTimersByTimeAsync(6_999);
    expect(hosts()).toBe("a");
    await vi.advanceTimersByTimeAsync(1);
    await call;
    expect(hosts()).toBe("aa");
  });

  test("a long Retry-After is left to the caller", async () => {
    const { xcron } = scripted([problem(429, "not_done", "after", { "retry-after": "31" })]);
    await expect(xcron.tasks.run("t")).rejects.toMatchObject({ retryAfterMs: 31_000 });
  });
});

describe("on real sockets", () => {
  test("a refused connection is not sent", async () => {
    const xcron = new Xcron({ endpoints: `http://${await freeAddress("127.0.0.20")}`, retries: 0 });
    await expect(xcron.tasks.run("t")).rejects.toThrow(NotSentError);
  });

  test("a broken connection is unknown", async () => {
    const xcron = new Xcron({ endpoints: await serve((request) => request.socket.destroy()), retries: 0 });
    await expect(xcron.tasks.run("t")).rejects.toThrow(UnknownOutcomeError);
  });

  test("the timeout covers the body", async () => {
    const xcron = new Xcron({
      endpoints: await serve((_, response) => response.write("{")),
      retries: 0,
      timeoutMs: 100,
    });
    await expect(xcron.tasks.get("t")).rejects.toThrow(/timed out/);
  });

  test("a response is limited in size", async () => {
    const endpoints = await serve((_, response) => response.write("x".repeat(101)));
    await expect(new Xcron({ endpoints, maxResponseBytes: 100 }).tasks.get("t")).rejects.toThrow(/exceeds 100 bytes/);
  });

  test("a redirect is not followed", async () => {
    const elsewhere = await serve((_, response) => response.end("{}"));
    const endpoints = await serve((_, response) => response.writeHead(307, { location: elsewhere }).end());
    await expect(new Xcron({ endpoints }).tasks.run("t")).rejects.toThrow(UnexpectedResponseError);
  });

  test("a write that is aborted in flight is unknown", async () => {
    const controller = new AbortController();
    const xcron = new Xcron({ endpoints: await serve(() => controller.abort()) });
    await expect(xcron.tasks.run("t", {}, { signal: controller.signal })).rejects.toThrow(UnknownOutcomeError);
  });
});

describe("arguments", () => {
  test("a call that is already aborted sends nothing", async () => {
    const { xcron, sent } = scripted([]);
    await expect(xcron.tasks.run("t", {}, { signal: AbortSignal.abort("why") })).rejects.toBe("why");
    expect(sent).toEqual([]);
  });

  test("defaults come from the environment", async () => {
    vi.stubEnv("XCRON_API", "http://x.test/, http://y.test/api/")
      .stubEnv("XCRON_TOKEN", "k")
      .stubEnv("XCRON_NAMESPACE", "n");
    const { xcron, sent } = scripted([refused()], { endpoints: undefined });
    await xcron.tasks.get("t");
    expect(sent[1].url.href).toBe("http://y.test/api/v1/tasks/t?namespace=n");
    expect(sent[1].headers.get("authorization")).toBe("Bearer k");
  });

  test.each(["", ".", "..", undefined as never])("the id %j cannot lead to another route", async (id) => {
    await expect(scripted([]).xcron.tasks.delete(id)).rejects.toThrow(TypeError);
  });

  test("an id is escaped", async () => {
    const { xcron, sent } = scripted([]);
    await xcron.tasks.get("a/../b?c");
    expect(sent[0].url.pathname).toBe("/v1/tasks/a%2F..%2Fb%3Fc");
  });

  test("a path cannot change the host", async () => {
    await expect(scripted([]).xcron.request("GET", ".other.test/")).rejects.toThrow(TypeError);
  });

  test.each<ClientOptions>([
    { endpoints: [] },
    { endpoints: "a.test:8000" },
    { endpoints: "http://user:password@a.test" },
    { token: "a\nb" },
    { retries: NaN },
    { timeoutMs: 0 },
  ])("%j is refused", (options) => {
    expect(() => new Xcron(options)).toThrow(TypeError);
  });
});

describe("paging", () => {
  const page = (tasks: string[], next_page_token: string | null, more = {}) => ok({ tasks, next_page_token, ...more });

  test("an empty page is not the end", async () => {
    const { xcron } = scripted([page([], "next"), page(["a"], null)]);
    expect(await xcron.tasks.list().toArray()).toEqual(["a"]);
  });

  test("a missing group is an error after the other items", async () => {
    const { xcron } = scripted([
      page(["a"], "next", { incomplete: [{ group: 1, reason: "down" }] }),
      page(["b"], null),
    ]);
    const items: unknown[] = [];
    await expect(async () => {
      for await (const item of xcron.tasks.list()) items.push(item);
    }).rejects.toThrow(IncompleteListError);
    expect(items).toEqual(["a", "b"]);
  });
});
