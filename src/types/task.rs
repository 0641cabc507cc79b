//! The definition of a task, as requests and responses have it, and the outcome of a run.
//!
//! A field is declared once, and appears in [`TaskSpec`] and in the released types. Its doc comment is its description in
//! the OpenAPI document. The node checks ranges, and rules that involve several fields.

mod callback;
mod declare;
mod definition;
mod outcome;
mod retry;
mod schedule;
mod spec;

pub use callback::{
    Batching, BatchingPatch, Callback, CallbackPatch, Capture, Completion, CompletionPatch, Method, NotifyOn, OnResult,
    OnResultPatch, StatusPattern, SuccessIf, SuccessIfPatch,
};
pub use declare::{ID_PATTERN, NAMESPACE_PATTERN};
pub use definition::{
    BatchItem, Definition, DefinitionPatch, DeleteTask, Delivery, History, HistoryPatch, Misfire, MisfirePatch,
    MisfirePolicy, NewTask, Overlap, Progress, TaskSpec,
};
pub use outcome::{Outcome, ResultNotification, Trigger, Verdict};
pub use retry::{Retry, RetryPatch, RetryPreset, RetryRule};
pub use schedule::{CalendarRule, Dialect, Exclusion, OnHoliday, Schedule, ScheduleEntry};
