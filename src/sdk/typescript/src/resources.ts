// The operations on named resources: calendars, flows, channels and alert rules.
import { type CallOptions, segment, type Sender } from "./sender.js";
import type { QueryOf, Schemas } from "./types.js";

/** A JSON Merge Patch: omitted fields stay, `null` removes a field, and a list is replaced as a whole. */
type MergePatch<T> = T extends unknown[] ? T : { [Field in keyof T]?: MergePatch<T[Field]> | null };

class Named<Item, Definition> {
  constructor(
    protected readonly sender: Sender,
    protected readonly kind: "calendars" | "flows" | "channels" | "alerts",
  ) {}

  async get(name: string, options?: CallOptions): Promise<Item> {
    return this.sender.send("GET", this.path(name), options);
  }

  /** Creates the resource, or replaces its whole definition. */
  async put(name: string, body: Definition, options?: CallOptions): Promise<Item> {
    return this.sender.send("PUT", this.path(name), { ...options, body, safety: "idempotent" });
  }

  protected path(name: string): string {
    return `/v1/${this.kind}/${segment(name)}`;
  }
}

export class Collection<Item, Definition> extends Named<Item, Definition> {
  async list(options?: CallOptions): Promise<Item[]> {
    return (await this.sender.send<Record<typeof this.kind, Item[]>>("GET", `/v1/${this.kind}`, options))[this.kind];
  }

  /** Deletes the resource. Not retried after a lost response, because the retry could fail with "not found". */
  async delete(name: string, options?: CallOptions): Promise<Schemas["Removed"]> {
    return this.sender.send("DELETE", this.path(name), options);
  }
}

export class PatchableCollection<Item, Definition> extends Collection<Item, Definition> {
  /** Changes the given fields, and keeps the others. */
  async patch(name: string, body: MergePatch<Definition>, options?: CallOptions): Promise<Item> {
    return this.sender.send("PATCH", this.path(name), { ...options, body, safety: "idempotent" });
  }
}

export type Alerts = PatchableCollection<Schemas["Alert"], Schemas["AlertDefinition"]>;

export class Calendars extends Collection<Schemas["Calendar"], Schemas["CalendarDefinition"]> {
  /**
   * Previews a `put` without applying it. The result's `effect` lists the runs that would be moved, added or removed.
   */
  async preview(
    name: string,
    body: Schemas["CalendarDefinition"],
    options?: CallOptions,
  ): Promise<Schemas["Calendar"]> {
    return this.sender.send("PUT", this.path(name), { ...options, body, query: { dry_run: true }, safety: "read" });
  }
}

export class Channels extends PatchableCollection<Schemas["Channel"], Schemas["ChannelDefinition"]> {
  /**
   * Sends one test message to an alert channel. If the chat, webhook or mail service refuses the message, nothing is
   * thrown: check the result's `sent`.
   */
  async test(name: string, options?: CallOptions): Promise<Schemas["ChannelTest"]> {
    return this.sender.send("POST", `${this.path(name)}/test`, options);
  }
}

export class Flows extends Named<Schemas["Flow"], Schemas["FlowLimits"]> {
  async list(query?: QueryOf<"flows">, options?: CallOptions): Promise<Schemas["Flow"][]> {
    return (await this.sender.send<Schemas["FlowList"]>("GET", "/v1/flows", { ...options, query })).flows;
  }

  /** Changes the given limits, and keeps the others. */
  async patch(name: string, body: Schemas["FlowLimits"], options?: CallOptions): Promise<Schemas["Flow"]> {
    return this.sender.send("PATCH", this.path(name), { ...options, body, safety: "idempotent" });
  }

  /** Pauses a flow (a set of tasks that share a queue). Its tasks send no callbacks until the pause ends. */
  async pause(name: string, body: Schemas["PauseFlow"] = {}, options?: CallOptions): Promise<Schemas["Flow"]> {
    return this.sender.send("POST", `${this.path(name)}/pause`, { ...options, body, safety: "idempotent" });
  }

  async resume(name: string, options?: CallOptions): Promise<Schemas["Flow"]> {
    return this.sender.send("POST", `${this.path(name)}/resume`, { ...options, safety: "idempotent" });
  }
}
