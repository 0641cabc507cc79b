import { hostname } from "node:os";
import { once } from "node:events";
import { afterEach, beforeEach, describe, expect, test, vi } from "vitest";
import { type Endpoint, type JobHandler, MemoryStore, Receiver, type RunStore, type Schemas } from "xcron";
import { expressHandler } from "xcron/express";
import { callback, eventually, gate, problem, refused, SECRET, secretOf, serve, sharedNode } from "./support.js";

const untilAborted: JobHandler<unknown> = ({ signal }) => once(signal, "abort");

describe("with a real node", () => {
  const node = sharedNode();

  async function start(handler: JobHandler<unknown>, rerun = false) {
    const receiver = new Receiver({ secret: await secretOf(node.xcron), reportOrigins: node.url, onError() {} });
    return schedule(receiver.job(handler), rerun);
  }

  async function schedule(endpoint: Endpoint, rerun = false) {
    const url = await serve(expressHandler(endpoint));
    const { id } = await node.xcron.tasks.create({
      schedule: { after: "1ms" },
      callback: { url, sign_with: "shop", capture: "always", completion: { timeout: "1h", rerun } },
      retry: { initial_delay: "100ms" },
    });
    const outcome = async () => {
      await eventually(async () => expect((await node.xcron.tasks.get(id)).status).toBe("finished"));
      return (await node.xcron.tasks.history(id).toArray())[0];
    };
    const running = (fields = {}) =>
      eventually(async () => expect((await node.xcron.tasks.get(id)).running).toMatchObject([fields]));
    return { id, outcome, running };
  }

  test("of three receivers with the same request, one runs the job", async () => {
    const [secret, handler] = [await secretOf(node.xcron), vi.fn()];
    const pool = [1, 2, 3].map(() => new Receiver({ secret, reportOrigins: node.url }));
    const { outcome } = await schedule((...request) => Promise.race(pool.map((one) => one.job(handler)(...request))));
    expect(await outcome()).toMatchObject({ reason: "job_succeeded" });
    await Promise.all(pool.map((one) => one.close()));
    expect(handler.mock.calls).toMatchObject([[{ fence: expect.any(Number) }]]);
  });

  test("a failure shows its cause, a bounded stack trace and the instance", async () => {
    const cause = new RangeError("no such bank");
    const { outcome } = await start(() => Promise.reject(new Error("é".repeat(20_000), { cause })));
    const { message, output } = (await outcome()).log[0].report ?? {};
    expect(message).toMatch(/^é+ \(caused by RangeError: no such bank\)$/);
    expect(output).toMatch(/Caused by: RangeError: no such bank\n +at .*job\.test\.ts/);
    expect(output?.split("\n").at(-1)).toBe(`Instance: ${hostname()} (pid ${process.pid})`);
    expect(Buffer.byteLength(String(output))).toBeLessThanOrEqual(8 << 10);
  });

  test("progress and output arrive", async () => {
    const { open, opened } = gate();
    const { outcome, running } = await start((job) => {
      job.progress(0.4, "batch 2 of 5");
      return opened.then(() => "all cleared");
    });
    await running({ progress: 0.4, message: "batch 2 of 5" });
    open();
    expect(await outcome()).toMatchObject({ reason: "job_succeeded", log: [{ report: { output: "all cleared" } }] });
  });

  test("text that a node would refuse is cut to fit", async () => {
    const { outcome } = await start((job) => {
      job.progress(0 / 0, `\ud800${"账".repeat(1_000)}`);
      return `${"账\0".repeat(10_000)}end!`;
    });
    expect((await outcome()).log[0].report?.output).toMatch(/^[^\ufffd]+end!$/);
  });

  test("an error fails the run", async () => {
    const { outcome } = await start(() => Promise.reject(new Error("ledger is locked")));
    expect(await outcome()).toMatchObject({ reason: "job_failed", log: [{ report: { message: "ledger is locked" } }] });
  });

  test("a rerun runs a failed job again", async () => {
    const { outcome } = await start(({ attempt }) => attempt === 1 && Promise.reject(new Error("once")), true);
    expect(await outcome()).toMatchObject({ reason: "job_succeeded", attempts: 2 });
  });

  test("cancelRun aborts the signal", async () => {
    const { open, opened } = gate();
    const { id, running } = await start(async (job) => {
      await eventually(() => {
        job.progress(0.5); // so that the heartbeats are frequent
        expect(job.signal.aborted).toBe(true);
      });
      open();
    });
    await running();
    await node.xcron.tasks.cancelRun(id);
    await opened;
  });
});

describe("with scripted nodes and fake timers", () => {
  beforeEach(() => void vi.useFakeTimers());
  afterEach(() => void vi.useRealTimers());

  const goOn = () => Response.json({ cancel: false });

  function receiving(work: JobHandler<unknown>, store?: RunStore) {
    const reports: (Schemas["ReportRequest"] & { url: string })[] = [];
    // `claim` responds until a claimant has won, and `respond` to its later reports.
    const claim = vi.fn<(claimant?: string) => Response | undefined>();
    const respond = vi.fn<(url: string, init: RequestInit) => Response | Promise<Response>>(goOn);
    const winners = new Set<string>();
    const [handler, onError] = [vi.fn(work), vi.fn()];
    const fetch = async (url: string, init: RequestInit) => {
      const { claimant, ...report } = JSON.parse(String(init.body));
      if (report.status) expect(new Headers(init.headers).get("xcron-job-heartbeat")).toBe("60");
      if (report.status === "running" && !winners.has(claimant)) {
        const response = claim(claimant);
        if (!response) winners.add(claimant);
        return response ?? Response.json({ cancel: false, fence: claimant && 7 });
      }
      reports.push({ url, ...report });
      return respond(url, init);
    };
    const receiver = new Receiver({
      secret: SECRET,
      reportOrigins: ["http://a.test", "http://b.test"],
      fetch,
      onError,
      store,
    });
    const endpoint = receiver.job(handler);
    const send = async (token = "run1.first", heartbeat = "9") => {
      const terms = {
        "xcron-report-origins": "http://other.test",
        "xcron-job-timeout": "60",
        "xcron-job-heartbeat": heartbeat,
      };
      return (await endpoint(...callback({ ...terms, "xcron-report-url": `http://other.test/v1/reports/${token}` })))
        .status;
    };
    return { receiver, claim, reports, respond, handler, onError, send };
  }
  const pass = (seconds: number) => vi.advanceTimersByTimeAsync(seconds * 1_000);
  const taking = (seconds: number) => () => new Promise((resolve) => setTimeout(resolve, seconds * 1_000));
  const down = () => {
    throw refused();
  };

  /** A job whose request was answered, but whose claim was not. */
  async function claiming(response: () => Response = down) {
    const job = receiving(() => {});
    job.claim.mockImplementation(response);
    const status = job.send();
    await eventually(() => expect(job.claim).toHaveBeenCalled());
    await pass(60);
    expect(await status).toBe(202);
    return job;
  }

  test("a loser starts, reports and remembers nothing", async () => {
    const { send, claim, reports, handler } = receiving(() => {});
    claim.mockImplementation(() => Response.json({ cancel: true }));
    expect([await send(), await send()]).toEqual([202, 202]);
    await pass(60);
    expect([handler.mock.calls, reports, new Set(claim.mock.calls.flat()).size]).toEqual([[], [], 2]);
  });

  test.each([down, () => Response.json({})])("a claim without an answer is repeated (%#)", async (response) => {
    const { claim, handler } = await claiming(response);
    expect(handler).not.toHaveBeenCalled();
    claim.mockReturnValue(undefined);
    await pass(6);
    expect(handler.mock.calls).toMatchObject([[{ fence: 7 }]]);
    expect(new Set(claim.mock.calls.flat()).size).toBe(1);
  });

  test("a job that is still claiming does not stand in for its rerun", async () => {
    expect(await (await claiming()).send("run1.second")).toBe(409);
  });

  test("closing fails a claim that may have won", async () => {
    const { receiver, reports, handler } = await claiming();
    await Promise.all([receiver.close(0), pass(1)]);
    expect([handler.mock.calls, reports]).toMatchObject([[], [{ status: "failed" }]]);
  });

  test.each([400, 403])("a claim that is refused with %i fails the request", async (status) => {
    const { send, claim, handler } = receiving(() => {});
    claim.mockImplementation((claimant) => (claimant ? problem(status, "not_done", "never") : undefined));
    expect(await send()).toBe(500);
    await pass(1);
    expect(handler).not.toHaveBeenCalled();
  });

  test("a running job claims its rerun", async () => {
    const { send, respond, reports, handler } = receiving(untilAborted);
    respond.mockImplementation(() => Response.json({ cancel: false, fence: 8 }));
    await send();
    await send("run1.second");
    await pass(1.5);
    expect(reports).toMatchObject([{ url: expect.stringMatching(/second$/) }]);
    expect(handler.mock.calls).toMatchObject([[{ fence: 8 }]]);
  });

  test("heartbeats go on while the job is stopping", async () => {
    const { send, reports, respond } = receiving(taking(10));
    respond.mockImplementation(() => Response.json({ cancel: true }));
    await send();
    await pass(60);
    expect(reports.map(({ status }) => status)).toEqual(["running", "running", "running", "succeeded"]);
  });

  test.each([0, 600])("a job of %i seconds tries nodes that hang every 5 seconds", async (seconds) => {
    const { send, respond } = receiving(taking(seconds));
    const times: number[] = [];
    respond.mockImplementation((_, { signal }) => {
      times.push(Date.now());
      return new Promise((_, reject) => signal?.addEventListener("abort", reject));
    });
    await send(undefined, "60");
    await pass(120);
    const gaps = times.map((time, index) => (times[index + 1] ?? Date.now()) - time);
    expect(gaps.length).toBeGreaterThan(20);
    expect(Math.max(...gaps)).toBeLessThanOrEqual(5_000);
  });

  test("a job needs listed origins", () => {
    vi.stubEnv("XCRON_API", undefined);
    expect(() => new Receiver({ secret: SECRET }).job(() => {})).toThrow(/reportOrigins/);
  });

  test("reports go to the listed origins, not the callback's", async () => {
    const { send, reports } = receiving(() => {});
    await send();
    await pass(1);
    expect(reports).toEqual([{ url: "http://a.test/v1/reports/run1.first", status: "succeeded", progress: 1 }]);
  });

  test.each(["run2.first", "run1.x/../../tasks", "run1.x?y", ""])("the report token %j is refused", async (token) => {
    expect(await receiving(() => {}).send(token)).toBe(400);
  });

  test.each([
    ["1", 3 * 60],
    ["9", 20],
    ["", 6],
  ])("a heartbeat limit of %j seconds brings %i heartbeats a minute", async (heartbeat, count) => {
    const { send, reports } = receiving(untilAborted);
    await send(undefined, heartbeat);
    await pass(60.1);
    expect(reports).toHaveLength(count);
  });

  test("only the latest progress is sent", async () => {
    const { send, reports } = receiving((job) => {
      for (let done = 1; done <= 50; done++) job.progress(done / 100);
      return untilAborted(job);
    });
    await send();
    await pass(2);
    expect(reports).toMatchObject([{ status: "running", progress: 0.5 }]);
  });

  test("the final report is repeated until it is accepted", async () => {
    const { send, reports, respond } = receiving(() => {});
    respond.mockImplementation(down);
    await send();
    await pass(600);
    reports.length = 0;
    respond.mockImplementation(goOn);
    await pass(600);
    expect(reports).toMatchObject([{ status: "succeeded" }]);
  });

  test("a report is given up when every origin refuses it", async () => {
    const { send, reports, respond, onError } = receiving(() => {});
    respond.mockImplementation(() => problem(403, "not_done", "never"));
    await send();
    await pass(60);
    expect(reports).toHaveLength(2);
    expect(onError).toHaveBeenCalledOnce();
  });

  test("one origin's refusal is not final", async () => {
    const { send, reports, respond } = receiving(() => {});
    respond.mockImplementationOnce(down).mockImplementationOnce(() => problem(403, "not_done", "never"));
    await send();
    await pass(60);
    expect(reports).toHaveLength(3);
  });

  test("failed heartbeats do not stop the work", async () => {
    const { send, reports, respond } = receiving(taking(30));
    respond.mockImplementation(down);
    await send();
    await pass(29);
    respond.mockImplementation(goOn);
    await pass(2);
    expect(reports.at(-1)?.status).toBe("succeeded");
  });

  test("a repeat gets 202 and the reports, and 200 after success", async () => {
    const { send, reports, handler } = receiving(taking(2));
    expect([await send(), await send("run1.second")]).toEqual([202, 202]);
    await pass(3);
    expect(await send()).toBe(200);
    expect(reports.at(-1)).toMatchObject({ url: expect.stringMatching(/second$/), status: "succeeded" });
    expect(handler).toHaveBeenCalledOnce();
  });

  test("a job of another process is not accepted", async () => {
    const store = new MemoryStore();
    await receiving(untilAborted, store).send();
    expect(await receiving(untilAborted, store).send()).toBe(409);
  });

  test("a job that returns after a cancellation has failed", async () => {
    const { send, reports, respond } = receiving(untilAborted);
    respond.mockImplementation(() => Response.json({ cancel: true }));
    await send();
    await pass(10);
    expect(reports.map(({ status }) => status)).toEqual(["running", "failed"]);
  });

  test("a job that was told to stop does not stand in for its rerun", async () => {
    const { send, respond } = receiving(taking(100));
    respond.mockImplementation(() => Response.json({ cancel: true }));
    await send();
    await pass(10);
    expect(await send("run1.second")).toBe(409);
  });

  test("closing aborts a job after the grace period, even with all nodes down", async () => {
    const { receiver, send, reports, respond } = receiving(untilAborted);
    respond.mockImplementation(down);
    await send();
    await Promise.all([receiver.close(5_000), pass(6)]);
    expect(reports.at(-1)).toMatchObject({ status: "failed", message: "the receiver is closing" });
    expect(vi.getTimerCount()).toBe(0);
  });
});
