// The operations on tasks and their runs.
import type { OrderOptions, WriteOrder } from "./order.js";
import { type AnyPage, Pager } from "./pager.js";
import { type CallOptions, type CallState, type Method, type RequestOptions, segment, type Sender, Serialized } from "./sender.js";
import { type Item, sendBatch, Sharing, type SharingMode } from "./sharing.js";
import type { Definition, DefinitionPatch, NewTask, QueryOf, Schemas, Task, Written } from "./types.js";
import { isRecord } from "./util.js";

type Revision = Schemas["TaskRevision"];

export interface ConditionalOptions extends CallOptions {
  /** Fails with `outdated` unless the task has this revision. */
  ifMatch?: number | undefined;
}

export interface DeleteOptions extends ConditionalOptions {
  /**
   * Deletes the task only if its callback was not sent. Otherwise the call fails with `already_sent`, and the task
   * stays.
   */
  ifUnsent?: boolean | undefined;
}

export interface EditOptions extends ConditionalOptions {
  /** Keeps or cancels all of the task's unfinished runs. The response's `notes` list the cancelled ones. */
  openRuns?: "keep" | "cancel" | undefined;
  /**
   * Counts `schedule.after` from now, even if the task is unchanged, running or finished. An edit needs it to give a new
   * run to a timer that has been sent.
   */
  restart?: boolean | undefined;
}

export interface PutOptions extends EditOptions {
  /** Fails with `exists` instead of replacing a task. */
  ifAbsent?: boolean | undefined;
  /** Allows reusing the id of a deleted task. */
  revive?: boolean | undefined;
  /** With `restart`: the task is due at most this long after the first restart since its last run. */
  maxWait?: string | undefined;
}

/** Validates and explains a write without applying it. */
export interface DryRun {
  dryRun: true;
}

type WriteOptions = PutOptions & DeleteOptions & Partial<DryRun>;

export class Tasks {
  readonly #sender: Sender;
  readonly #sharing: Sharing | undefined;
  readonly #order: WriteOrder | undefined;

  constructor(sender: Sender, mode?: SharingMode, order?: WriteOrder) {
    this.#sender = sender;
    this.#sharing = mode && new Sharing(sender, mode);
    this.#order = order;
  }

  /** Creates a task. It also succeeds if an identical task has this id. */
  create(task: NewTask, options: CallOptions & DryRun): Promise<Schemas["Explanation"]>;
  create(task: NewTask, options?: CallOptions): Promise<Written>;
  async create(task: NewTask, options?: WriteOptions): Promise<unknown> {
    // Two kinds of create are never batched. A task without an id needs its own idempotency key to be retried safely.
    // For a task with `period`, the caller needs the response's `notes` about its periods, which batch results lack.
    if (!this.#sharing || options || !task.id || task.period || "delete" in task) {
      return this.#write(task.id, "POST", "/v1/tasks", task, options);
    }
    const json = JSON.stringify(task);
    const alone = (state: CallState): Promise<unknown> =>
      this.#sender.send("POST", "/v1/tasks", { body: new Serialized(json), safety: "idempotent" }, state);
    return this.#writeOrShare(task.id, alone, {
      json,
      isDelete: false,
      response: ({ id, revision, finished, notes }) => ({ id, revision, ...(finished && { finished }), ...(notes && { notes }) }),
    });
  }

  /**
   * Creates a task, or replaces its definition. Without `period`, the task keeps its `period` and `needs`; `period:
   * null` removes both. A definition with `delivery`, such as one that was read, likewise keeps `overdue_after`.
   * An edited task that was read keeps its run, unless its schedule has changed. It is refused as `outdated` if the
   * task was edited since that read.
   */
  put(id: string, definition: Definition, options: PutOptions & DryRun): Promise<Schemas["Explanation"]>;
  put(id: string, definition: Definition, options?: PutOptions): Promise<Written>;
  async put(id: string, definition: Definition, options?: WriteOptions): Promise<unknown> {
    return this.#write(id, "PUT", path(id), definition, options);
  }

  /** Applies a JSON Merge Patch: omitted fields stay, and `null` restores the default. */
  patch(id: string, patch: DefinitionPatch, options: EditOptions & DryRun): Promise<Schemas["Explanation"]>;
  patch(id: string, patch: DefinitionPatch, options?: EditOptions): Promise<Written>;
  async patch(id: string, patch: DefinitionPatch, options?: WriteOptions): Promise<unknown> {
    return this.#write(id, "PATCH", path(id), patch, options);
  }

  /**
   * Deletes a task. No callback attempt starts after the response. The response's `fired` field says whether the
   * callback was sent before the delete.
   */
  async delete(id: string, options?: DeleteOptions): Promise<Schemas["TaskDeleted"]> {
    const target = path(id);
    if (!this.#sharing || options) return this.#write(id, "DELETE", target, undefined, options);
    return this.#writeOrShare(id, (state) => this.#send("DELETE", target, undefined, {}, state), {
      json: JSON.stringify({ delete: id }),
      isDelete: true,
      response: ({ fired }) => ({ deleted: true, ...(fired && { fired }) }),
    });
  }

  async get(id: string, query?: QueryOf<"getTask">, options?: CallOptions): Promise<Task> {
    return this.#sender.send("GET", path(id), { ...options, query });
  }

  list(filter?: QueryOf<"listTasks">, options?: CallOptions): Pager<Task, Schemas["TaskPage"]> {
    return pager(this.#sender, "/v1/tasks", filter, options, (page) => page.tasks);
  }

  /** Creates and deletes many tasks. Each item has its own result, and is not retried: check its `problem`. */
  async batch(items: readonly Schemas["BatchItem"][], options?: CallOptions): Promise<Schemas["BatchResult"][]> {
    const send = (state: CallState): Promise<Schemas["BatchResult"][]> => sendBatch(this.#sender, items, options, state);
    return this.#inOrder(writtenIds(items), { namespace: options?.namespace }, send);
  }

  async pause(id: string, pause: Schemas["PauseRequest"] = {}, options?: CallOptions): Promise<Revision> {
    return this.#write(id, "POST", `${path(id)}/pause`, pause, options);
  }

  async resume(id: string, options?: CallOptions): Promise<Revision> {
    return this.#write(id, "POST", `${path(id)}/resume`, {}, options);
  }

  /** Runs a task now, in addition to its schedule. With `body`, only this run and its retries send that JSON. */
  async run(
    id: string,
    run: Schemas["RunTaskRequest"] = {},
    options?: CallOptions,
  ): Promise<Schemas["RunTaskResponse"]> {
    return this.#write(id, "POST", `${path(id)}/run`, run, options);
  }

  /** Reschedules the next run. */
  async touch(id: string, when: Schemas["TouchRequest"], options?: CallOptions): Promise<Revision> {
    return this.#write(id, "POST", `${path(id)}/touch`, when, options);
  }

  async skipNext(id: string, options?: CallOptions): Promise<Revision> {
    return this.#write(id, "POST", `${path(id)}/skip-next`, {}, options);
  }

  /** Cancels the runs that are running or waiting for a retry, or one of them. The schedule continues. */
  async cancelRun(id: string, which: Schemas["CancelRunRequest"] = {}, options?: CallOptions): Promise<Revision> {
    return this.#write(id, "POST", `${path(id)}/cancel-run`, which, options);
  }

  /** Queues the runs of a past time range. If the response has `next_from`, continue from there. */
  async backfill(
    id: string,
    range: Schemas["BackfillRequest"],
    options?: CallOptions,
  ): Promise<Schemas["BackfillResponse"]> {
    return this.#write(id, "POST", `${path(id)}/backfill`, range, options);
  }

  /** The task's finished runs with their attempts, newest first. */
  history(
    id: string,
    query?: QueryOf<"listFires">,
    options?: CallOptions,
  ): Pager<Schemas["Fire"], Schemas["FirePage"]> {
    return pager(this.#sender, `${path(id)}/fires`, query, options, (page) => page.fires);
  }

  /** The task's running jobs, with their latest output. Requires the scope `write`. */
  async getLiveOutput(id: string, options?: CallOptions): Promise<Schemas["LiveOutput"][]> {
    const list = await this.#sender.send<Schemas["LiveOutputList"]>("GET", `${path(id)}/output`, options);
    return list.jobs;
  }

  /** The periods of a task with `period`, newest first. */
  periods(
    id: string,
    query?: QueryOf<"listPeriods">,
    options?: CallOptions,
  ): Pager<Schemas["PeriodStatus"], Schemas["PeriodList"]> {
    return pager(this.#sender, `${path(id)}/periods`, query, options, (page) => page.periods);
  }

  /** Marks a period (the day, week or month that a run processes) as needing no run. `note` gives the reason. */
  async resolvePeriod(id: string, period: string, note: string, options?: CallOptions): Promise<Revision> {
    return this.#write(id, "POST", `${path(id)}/periods/${segment(period)}/resolve`, { note }, options);
  }

  /** Says in words what the task is waiting for, or what became of one due time. */
  async explain(id: string, query?: QueryOf<"explain">, options?: CallOptions): Promise<Schemas["Explanation"]> {
    return this.#sender.send("GET", `${path(id)}/explain`, { ...options, query });
  }

  /** The next runs of a schedule, without creating a task. */
  async preview(
    body: Schemas["PreviewRequest"],
    query?: QueryOf<"preview">,
    options?: CallOptions,
  ): Promise<Schemas["Preview"]> {
    return this.#sender.send("POST", "/v1/schedules:preview", { ...options, query, body, safety: "read" });
  }

  #write<T>(id: string | null | undefined, method: Method, target: string, body: unknown, options?: WriteOptions): Promise<T> {
    const given = options ?? {};
    // Applications repeat `touch`, `run` and `put` with `restart` in bursts, faster than one round trip each. Writes to
    // one task normally wait for each other, so these get a fingerprint that lets identical ones go concurrently.
    const isBursty = given.restart || (method === "POST" && /\/(touch|run)$/.test(target));
    const fingerprint = isBursty ? JSON.stringify([target, body, { ...given, signal: undefined, idempotencyKey: undefined }]) : undefined;
    const order = { namespace: given.namespace, isDryRun: given.dryRun, fingerprint };
    return this.#inOrder(id ? [id] : [], order, (state) => this.#send(method, target, body, given, state));
  }

  /**
   * Sends a write that may be batched with other calls. A write that must wait for an earlier write to the same task is
   * sent alone, so that it does not delay the rest of a batch.
   */
  #writeOrShare<T>(id: string, alone: (state: CallState) => Promise<T>, item: Item<T>): Promise<T> {
    return this.#inOrder([id], {}, (state) => (this.#sharing && !state.earlier ? this.#sharing.write(item, alone) : alone(state)));
  }

  #inOrder<T>(ids: readonly string[], options: OrderOptions, send: (state: CallState) => Promise<T>): Promise<T> {
    return this.#order ? this.#order.start(ids, options, (earlier) => send({ earlier })) : send({});
  }

  /** Sends a write to a task. Every such write is safe to retry, because a task remembers idempotency keys. */
  #send<T>(method: Method, target: string, body: unknown, options: WriteOptions, state: CallState): Promise<T> {
    const { ifMatch, ifAbsent, ifUnsent, openRuns, revive, restart, maxWait, dryRun, ...call } = options;
    const request: RequestOptions = {
      ...call,
      body,
      query: {
        dry_run: dryRun,
        revive,
        restart,
        max_wait: maxWait,
        if_unsent: ifUnsent,
        open_runs: openRuns,
      },
      headers: {
        // Makes a PUT remove a fixed delay that it omits. Fields such as `period` are not listed, so a PUT that
        // omits them keeps them.
        ...(method === "PUT" && { "xcron-known-fields": "schedule.fixed_delay" }),
        ...(ifMatch !== undefined && { "if-match": `"${ifMatch}"` }),
        ...(ifAbsent && { "if-none-match": "*" }),
      },
      safety: dryRun ? "read" : "idempotent",
    };
    return this.#sender.send(method, target, request, state);
  }
}

/** The runs of all tasks. */
export class Runs {
  readonly #sender: Sender;

  constructor(sender: Sender) {
    this.#sender = sender;
  }

  /** The finished runs, newest first, or those in progress. */
  list(filter?: QueryOf<"listRuns">, options?: CallOptions): Pager<Schemas["Run"], Schemas["RunPage"]> {
    return pager(this.#sender, "/v1/runs", filter, options, (page) => page.runs);
  }

  /**
   * Lists the failed runs that `redrive` can send again. With `open: true`, lists only those that still need attention.
   */
  failed(filter?: QueryOf<"listFailed">, options?: CallOptions): Pager<Schemas["FailedFire"], Schemas["FailedPage"]> {
    return pager(this.#sender, "/v1/fires", filter, options, (page) => page.fires);
  }

  /** Sends failed runs again, chosen by id or by filter. */
  async redrive(body: Schemas["RedriveRequest"], options?: CallOptions): Promise<Schemas["RedriveResponse"]> {
    return this.#act("redrive", body, options);
  }

  /**
   * Marks failed runs as needing no further attention, without running them, and stores the `note` as the reason. The
   * runs are chosen by id or by filter, as for `redrive`.
   */
  async resolve(body: Schemas["ResolveRequest"], options?: CallOptions): Promise<Schemas["ResolveResponse"]> {
    return this.#act("resolve", body, options);
  }

  /**
   * Replaces the output that is shown for a running job. `token` is the last segment of the job's report URL. A handler
   * of a `Receiver` calls `job.log` instead.
   */
  async sendJobOutput(
    token: string,
    body: Schemas["OutputUpdate"],
    options?: Omit<CallOptions, "namespace">,
  ): Promise<Schemas["OutputReceipt"]> {
    return this.#sender.send("POST", `/v1/reports/${segment(token)}/output`, { ...options, body, safety: "idempotent" });
  }

  #act<T>(action: string, body: Schemas["RedriveRequest"], options?: CallOptions): Promise<T> {
    // A request with a filter is not retried, because a repeat would act on further runs.
    const safety = body.dry_run ? "read" : body.fires ? "idempotent" : "unsafe";
    return this.#sender.send("POST", `/v1/fires:${action}`, { ...options, body, safety });
  }
}

function path(id: string): string {
  return `/v1/tasks/${segment(id)}`;
}

/** Returns the ids that a batch creates or deletes. Malformed input is skipped here, and left for the node to reject. */
function writtenIds(items: unknown): string[] {
  const ids = Array.isArray(items) ? items.filter(isRecord).map((item) => item.delete ?? item.id) : [];
  return ids.filter((id) => typeof id === "string");
}

function pager<Entry, Page extends AnyPage>(
  sender: Sender,
  target: string,
  query: RequestOptions["query"],
  options: CallOptions | undefined,
  items: (page: Page) => Entry[],
): Pager<Entry, Page> {
  return new Pager(
    (token) => sender.send<Page>("GET", target, { ...options, query: { ...query, page_token: token } }),
    items,
  );
}
