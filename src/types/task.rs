//! The definition of a task, as requests and responses have it, and the outcome of a run.
//!
//! Each field is declared once, and a macro copies it into [`TaskSpec`] and into the frozen structs of earlier
//! releases, such as `Definition`. A field's doc comment is also its description in the OpenAPI document. The node that
//! receives a request checks ranges, and rules that involve several fields.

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
