// Short names for the generated types. Fields are spelled as in the HTTP API.
import type { components, operations } from "./generated/openapi.js";

/** Every schema of the API, such as `Schemas["Quota"]`. */
export type Schemas = components["schemas"];

/** The query parameters of an operation, without those that the SDK sets. */
export type QueryOf<Operation extends keyof operations> = Omit<
  NonNullable<operations[Operation]["parameters"]["query"]>,
  "namespace" | "page_token" | "dry_run"
>;

export type NewTask = Schemas["NewTask"];
export type Definition = Schemas["Definition"];
export type DefinitionPatch = Schemas["DefinitionPatch"];
export type Task = Schemas["Task"];
export type Schedule = Schemas["Schedule"];
export type Callback = Schemas["Callback"];
export type Problem = Schemas["Problem"];

/** The response to a write of a task that is not a dry run. */
export type Written = Schemas["TaskRevision"] & Pick<Schemas["WriteResponse"], "notes">;
