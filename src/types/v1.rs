//! Tasks in the `/v1` API: the types of `client.tasks()`, which the server, the command line and the dashboard share.
//!
//! The types are non-exhaustive, so that they can gain fields and variants. Build one with its constructor or
//! `default()`, then call its `with_` methods or assign its fields. [`Verdict`] and [`Fired`] are exhaustive, because
//! the guarantees fix their values.
//!
//! A field's doc comment is also its description in the OpenAPI document. The node that receives a request checks
//! ranges, and rules that involve several fields.

#![deny(clippy::exhaustive_enums, clippy::exhaustive_structs)]

mod actions;
mod callback;
mod declare;
mod definition;
mod explanation;
mod info;
mod outcome;
mod period;
mod results;
mod retry;
mod schedule;
mod status;
mod trials;

pub use crate::task::Verdict;
pub use crate::tasks::Fired;
pub use actions::{PauseRequest, TouchRequest};
pub use callback::{
    Batching, BatchingPatch, Callback, CallbackPatch, Capture, Completion, CompletionPatch, Method, NotifyOn, OnResult,
    OnResultPatch, StatusPattern, SuccessIf, SuccessIfPatch,
};
pub use declare::{ID_PATTERN, NAMESPACE_PATTERN};
pub use definition::{
    BatchItem, DefinitionSchema, DeleteTask, Delivery, History, HistoryPatch, KNOWN_FIELDS_HEADER, LATER_FIELDS,
    Misfire, MisfirePatch, MisfirePolicy, NeedsPatch, Overlap, PeriodPolicyPatch, Progress, READ_FROM_HEADER,
    READ_REVISION_HEADER, ReadFrom, TaskPatch, TaskSpec,
};
pub use explanation::{Explanation, FieldChange, Preview, RenderedRequest, ScheduledRun, TaskDiff};
pub use info::{
    ClaimedRun, Pause, QueuedRun, RetryingRun, RunCounts, RunningJob, TaskCounts, TaskInfo, TaskPage, UnfinishedWork,
};
pub use outcome::{FailureResolution, Outcome, ResolvedBy, RunState, Trigger};
pub use period::{PeriodPolicy, PeriodUnit};
pub use results::{BatchResponse, BatchResult, TaskDeleted, TaskRevision};
pub use retry::{Retry, RetryPatch, RetryPreset, RetryRule};
pub use schedule::{
    CalendarRule, CalendarRulePatch, Dialect, Exclusion, OnHoliday, Schedule, ScheduleEntry, SchedulePatch,
};
pub use status::{Health, StatusFilter, TaskStatus};
pub use trials::{AttemptError, AttemptResponse, PreviewRequest, TestCallRequest, TestCallResult};
