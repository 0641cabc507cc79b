import { once } from "node:events";
import { afterEach, beforeEach, describe, expect, test, vi } from "vitest";
import { type JobHandler, MemoryStore, Receiver, type RunStore, type Schemas } from "xcron";
import { expressHandler } from "xcron/express";
import { callback, eventually, gate, problem, refused, SECRET, secretOf, serve, sharedNode } from "./support.js";

const untilAborted: JobHandler<unknown> = ({ signal }) => once(signal, "abort");

describe("with a real node", () => {
  const node = sharedNode();

  async function start(handler: JobHandler<unknown>, rerun = false) {
    const receiver = new Receiver({ secret: await secretOf(node.xcron), reportOrigins: node.url, onError() {} });
    const url = await serve(expressHandler(receiver.job(handler)));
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
    const respond = vi.fn<(url: string) => Response>(goOn);
    const [handler, onError] = [vi.fn(work), vi.fn()];
    const fetch = async (url: string, { body }: RequestInit) => {
      reports.push({ url, ...JSON.parse(String(body)) });
      return respond(url);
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
    return { receiver, reports, respond, handler, onError, send };
  }
  const pass = (seconds: number) => vi.advanceTimersByTimeAsync(seconds * 1_000);
  const taking = (seconds: number) => () => new Promise((resolve) => setTimeout(resolve, seconds * 1_000));
  const down = () => {
    throw refused();
  };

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
