//! The outcome of a run, the enums that the engine stores, and the task definitions of earlier releases.
//!
//! New code defines a task with [`crate::v1`].

pub(crate) mod compat;
mod outcome;
pub(crate) mod stored;

pub use crate::v1::{ID_PATTERN, NAMESPACE_PATTERN, StatusPattern};
pub use compat::{
    BatchItem, Batching, BatchingPatch, CalendarRule, Callback, CallbackPatch, Completion, CompletionPatch, Definition,
    DefinitionPatch, DeleteTask, Exclusion, History, HistoryPatch, Misfire, MisfirePatch, NewTask, OnResult,
    OnResultPatch, Progress, Retry, RetryPatch, RetryPreset, RetryRule, Schedule, ScheduleEntry, SuccessIf,
    SuccessIfPatch, TaskSpec,
};
pub use outcome::{Outcome, ResultNotification, Verdict};
pub use stored::{Capture, Delivery, Dialect, Method, MisfirePolicy, NotifyOn, OnHoliday, Overlap, Trigger};
