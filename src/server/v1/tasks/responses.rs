//! The responses to the writes of one task. Each describes either the write or its dry run.

use schemars::JsonSchema;
use serde::Serialize;

use xcron_types::ledgers::{LedgerEffect, LedgerPreview};
use xcron_types::v1::{Fired, Health, RenderedRequest, ScheduledRun, TaskDiff};

/// The response to a create, a replace or an update. A dry run has `text` and `next` instead of `revision`.
///
/// A client that knows which of the two it requested can read it as a `TaskRevision` or an `Explanation`.
#[derive(Default, Serialize, JsonSchema)]
pub(super) struct WriteResponse {
    /// The task's id. Null only in a dry run of a task without one.
    pub(super) id: Option<String>,
    /// The task's revision. Absent in a dry run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) revision: Option<u32>,
    /// Present if the same task already exists and has finished, so that it does not run again: `succeeded`, `failed` or
    /// `skipped`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) finished: Option<Health>,
    /// Dry run only: what the task would do, sentence by sentence.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) text: Option<Vec<String>>,
    /// Dry run only: the next runs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) next: Option<Vec<ScheduledRun>>,
    /// Remarks on the write. If the task is due in a burst that takes a second or more to send, a note says when the
    /// burst will end. A dry run also notes how upcoming clock changes affect the schedule.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) notes: Vec<String>,
    /// In a dry run of a task with placeholders: the request of its next run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) request: Option<RenderedRequest>,
    /// In a dry run of a write to a task that exists: what would change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) diff: Option<TaskDiff>,
    /// How the write would affect the task's periods. Present only in a dry run for a task with a ledger.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) periods: Option<LedgerEffect>,
}

/// The response to a delete.
#[derive(Default, Serialize, JsonSchema)]
pub(super) struct TaskDeleted {
    /// Whether the task was deleted: always `true`, except in a dry run.
    pub(super) deleted: bool,
    /// Whether the callback was sent before the delete. Absent if that was not recorded: treat that as `maybe`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) fired: Option<Fired>,
    #[serde(flatten)]
    pub(super) preview: LedgerPreview,
}
