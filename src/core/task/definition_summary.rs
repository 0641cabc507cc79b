//! What the state of a task repeats of its definition, so that a fire is queued and its outcome is kept without reading the task.
//!
//! `core/stored/task.rs` takes it from the stored definition when that is written.

use serde::{Deserialize, Serialize};

use crate::features::calendars::CalendarId;
use crate::target::Target;
use crate::task::{HistoryLimit, Verdicts};
use xcron_types::id::TaskId;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent")]
pub struct DefinitionSummary {
    /// Lists find the task by it. `None` only in tests.
    pub id: Option<TaskId>,
    /// The hashes by which lists find the task: of its labels, its flow, its namespace and its kind (`core/secondary_index.rs`).
    pub labels: Vec<u64>,
    /// The limits that its callbacks share with those of other tasks. `None`: those of the target.
    pub flow: Option<Target>,
    pub history: HistoryLimit,
    pub on_result: Option<ResultCall>,
    /// The fires of the schedule come one after the other (`overlap`: `queue_one`).
    pub is_queued: bool,
    /// It has long jobs, and `overlap` does not allow two at once.
    pub has_exclusive_jobs: bool,
    /// It has placeholders.
    pub is_template: bool,
    /// It does not finish for lack of a due time: it is manual, or a change of its calendar may give it one.
    pub stays_pending: bool,
    pub calendar: Option<CalendarId>,
}

/// Which outcomes the client is told of, and the target of that call. Stored: append-only.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResultCall {
    pub target: Target,
    pub when: Verdicts,
}
