// A real node on a frozen clock, for any test runner.
import { type ChildProcessWithoutNullStreams, execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { createServer, type RequestListener, type Server } from "node:http";
import type { AddressInfo } from "node:net";
import { createInterface } from "node:readline";
import { promisify } from "node:util";
import { Xcron } from "./client.js";
import { describe, XcronError } from "./errors.js";
import { segment } from "./sender.js";
import type { Schemas } from "./types.js";
import { env } from "./util.js";

export interface TestNodeOptions {
  /** Where the clock starts. Default: `2027-01-01T00:00:00Z`. */
  clock?: string | Date | undefined;
  /** The binary. Default: `XCRON_BIN`, or `xcron` on the `PATH`. */
  bin?: string | undefined;
}

export interface AdvanceOptions {
  /** How long, in real time, the clock waits for each long job to report. Default: `10s`. */
  wait?: string;
}

/** A callback that was made while the clock advanced. */
export interface Attempt {
  at: string;
  namespace: string;
  task: string;
  fire_id: string;
  due_at: string;
  attempt: number;
  /** The response's HTTP status. Absent if there was no response. */
  status?: number;
}

const START_TIMEOUT_MS = 60_000;
const STOP_TIMEOUT_MS = 10_000;

/**
 * A temporary xcron node, and a client for it. The node's clock moves only when you advance it. Leave your test runner's
 * fake timers off, because signatures and heartbeats use real time.
 */
export class TestNode extends Xcron {
  readonly #stopNode: () => Promise<void>;
  readonly #bin: string;
  readonly #servers: Server[] = [];
  /** The server for the next `serve`, if `secret` has needed its URL. */
  #reserved: Promise<Server> | undefined;

  private constructor(
    readonly url: string,
    bin: string,
    stopNode: () => Promise<void>,
  ) {
    // Override the environment's token and namespace, which may belong to a production cluster.
    super({ endpoints: url, token: "", namespace: "default" });
    this.#bin = bin;
    this.#stopNode = stopNode;
  }

  static async start(options: TestNodeOptions = {}): Promise<TestNode> {
    const { clock = "2027-01-01T00:00:00Z", bin = env("XCRON_BIN") ?? "xcron" } = options;
    // `--until-stdin-ends` makes the node exit even if this process is killed.
    const flags = ["dev", "--clock", timestamp(clock), "--port", "0", "--until-stdin-ends"];
    const child = spawn(bin, flags, { env: environment() });
    let log = "";
    child.on("error", (error) => (log += `${error.message}; set XCRON_BIN, or put xcron on the PATH`));
    child.stderr.setEncoding("utf8").on("data", (text: string) => (log = (log + text).slice(-4_096)));
    const closed = new Promise((resolve) => child.once("close", resolve));
    const stop = async (): Promise<void> => {
      const timer = setTimeout(() => child.kill("SIGKILL"), STOP_TIMEOUT_MS);
      child.stdin.destroy();
      await closed;
      clearTimeout(timer);
    };
    const url = await announcedUrl(child);
    if (url !== undefined) return new TestNode(url, bin, stop);
    await stop();
    throw new XcronError(`${bin} did not start: ${log}`);
  }

  async now(): Promise<Date> {
    return new Date((await this.request<Schemas["ClockReading"]>("GET", "/v1/clock")).now);
  }

  /** Moves the clock by a duration such as `30m`, and returns the callbacks that were made on the way. */
  advance(by: string, options?: AdvanceOptions): Promise<Attempt[]> {
    return this.#advance({ ...options, by });
  }

  /** Like `advance`, but moves the clock to the given time. */
  advanceTo(to: string | Date, options?: AdvanceOptions): Promise<Attempt[]> {
    return this.#advance({ ...options, to: timestamp(to) });
  }

  /**
   * Runs `xcron apply` on a file of tasks. Each `${NAME}` in the file comes from `variables`, or else from the
   * environment.
   */
  async apply(file: string, variables: Record<string, string> = {}): Promise<void> {
    const options = { env: { ...environment(), ...variables }, timeout: START_TIMEOUT_MS, maxBuffer: 64 << 20 };
    await promisify(execFile)(this.#bin, ["apply", "--file", file, "--yes", "--api", this.url], options);
  }

  /** The signing secret for a URL or a name in `sign_with`. Default: for the URL that the next `serve` returns. */
  async secret(name?: string, namespace?: string): Promise<string> {
    const path = `/v1/secrets/${segment(name ?? urlOf(await (this.#reserved ??= this.#listen())))}`;
    return (await this.request<Schemas["SigningSecrets"]>("GET", path, { namespace })).secrets.join(" ");
  }

  /** Serves an app on a free loopback port until the node stops, and returns its URL. */
  async serve(app: RequestListener): Promise<string> {
    const server = this.#reserved ?? this.#listen();
    this.#reserved = undefined;
    return urlOf((await server).on("request", app));
  }

  /** Stops the node and the apps started by `serve`. The node removes its data. */
  async stop(): Promise<void> {
    await this.#stopNode();
    for (const server of this.#servers.splice(0)) server.close().closeAllConnections();
  }

  async #listen(): Promise<Server> {
    const server = createServer().listen(0, "127.0.0.1");
    this.#servers.push(server);
    await once(server, "listening");
    return server;
  }

  async #advance(body: Schemas["AdvanceRequest"]): Promise<Attempt[]> {
    const options = { body, timeoutMs: Infinity, responseType: "text" } as const;
    const lines = (await this.request<string>("POST", "/v1/clock/advance", options)).split("\n").filter(Boolean);
    const attempts: Attempt[] = [];
    try {
      for (const line of lines) {
        const { event, ...attempt } = JSON.parse(line) as Attempt & { event: string };
        if (event === "done") return attempts;
        if (event === "attempt") attempts.push(attempt);
      }
    } catch (cause) {
      throw new XcronError(`the clock stopped on the way: ${describe(cause)}`, { cause });
    }
    throw new XcronError(`the clock stopped on the way: ${lines.at(-1) ?? "no response"}`);
  }
}

/** Returns the environment without the XCRON_ variables, which may belong to a production cluster. */
function environment(): NodeJS.ProcessEnv {
  return Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith("XCRON_")));
}

function timestamp(time: string | Date): string {
  return time instanceof Date ? time.toISOString() : time;
}

/** Resolves with the URL that the node prints at startup, or `undefined` if the node exits or hangs first. */
function announcedUrl(child: ChildProcessWithoutNullStreams): Promise<string | undefined> {
  let timer: NodeJS.Timeout;
  return new Promise<string | undefined>((resolve) => {
    timer = setTimeout(() => resolve(undefined), START_TIMEOUT_MS);
    child.once("close", () => resolve(undefined));
    // This goes on reading, so that the node never blocks on a full pipe.
    createInterface(child.stdout).once("line", (line) =>
      resolve(/^xcron listens on (http:\/\/[\d.]+:\d+)/.exec(line)?.[1]),
    );
  }).finally(() => clearTimeout(timer));
}

function urlOf(server: Server): string {
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
}
