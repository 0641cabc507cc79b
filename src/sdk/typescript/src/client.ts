import { WriteOrder } from "./order.js";
import { type Alerts, Calendars, Channels, Flows, PatchableCollection } from "./resources.js";
import { type ClientOptions, type Method, type RequestOptions, Sender } from "./sender.js";
import { sharingMode } from "./sharing.js";
import { Runs, Tasks } from "./tasks.js";
import { env, isEdgeRuntime } from "./util.js";

/**
 * A client for the `/v1` API. It holds no connection of its own, so there is nothing to close.
 *
 * It retries and fails over by itself, among the endpoints that you list. It sends the writes to one task in the order
 * of your calls, even if you do not await them. That excludes calls through `request`, and by default edge runtimes.
 */
export class Xcron {
  readonly tasks: Tasks;
  readonly runs: Runs;
  readonly calendars: Calendars;
  readonly flows: Flows;
  readonly channels: Channels;
  readonly alerts: Alerts;
  readonly #sender: Sender;

  constructor(options: ClientOptions = {}) {
    const namespace = options.namespace ?? env("XCRON_NAMESPACE");
    const sender = new Sender({
      ...options,
      endpoints: options.endpoints ?? env("XCRON_API") ?? "http://127.0.0.1:8000",
      token: options.token ?? env("XCRON_TOKEN"),
      namespace,
    });
    this.#sender = sender;
    const isOrdered = options.shareRequests ?? !isEdgeRuntime();
    this.tasks = new Tasks(sender, sharingMode(options), isOrdered ? new WriteOrder(namespace) : undefined);
    this.runs = new Runs(sender);
    this.calendars = new Calendars(sender, "calendars");
    this.flows = new Flows(sender, "flows");
    this.channels = new Channels(sender, "channels");
    this.alerts = new PatchableCollection(sender, "alerts");
  }

  /** Calls any route. It adds the client's namespace if the route takes one. To have a write retried, set `safety`. */
  request<T = unknown>(method: Method, path: string, options?: RequestOptions): Promise<T> {
    return this.#sender.send(method, path, options);
  }
}
