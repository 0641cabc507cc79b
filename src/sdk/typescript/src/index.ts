export { Xcron } from "./client.js";
export {
  DatabaseSetupError,
  IncompleteListError,
  NoResponseError,
  NotSentError,
  RejectedError,
  UnexpectedResponseError,
  UnknownOutcomeError,
  XcronError,
} from "./errors.js";
export { fromDrizzle, fromKnex, fromPostgresJs, fromPrisma, fromTypeOrm } from "./orms.js";
export { Receiver } from "./receiver.js";
export { SignatureError, Verifier } from "./signature.js";
export { mysql, postgres, sqlite } from "./sql.js";
export { SqlStore } from "./sql-store.js";
export { MemoryStore } from "./store.js";
export { Timers } from "./timers.js";

export type { Job, JobHandler } from "./job.js";
export type { RunLog } from "./log.js";
export type { Pager } from "./pager.js";
export type { Endpoint, Handler, HandlerOptions, ReceiverOptions, Reply } from "./receiver.js";
export type { Alerts, Calendars, Channels, Flows } from "./resources.js";
export type { Run } from "./run.js";
export type { CallOptions, ClientOptions, Method, RequestOptions } from "./sender.js";
export type { Database, Dialect, OwnTransaction } from "./sql.js";
export type { SqlStoreOptions } from "./sql-store.js";
export type { Claim, RunStore } from "./store.js";
export type { ConditionalOptions, DeleteOptions, DryRun, EditOptions, PutOptions, Runs, Tasks } from "./tasks.js";
export type { ScheduleOptions, TimerHandler, TimersOptions } from "./timers.js";
export type * from "./types.js";
