//! The responses to the writes of one task. They extend the response types of earlier releases with a dry run's preview
//! of how the write would affect the task's periods (the days, weeks or months that its runs process).

use schemars::JsonSchema;
use serde::Serialize;

use xcron_types::ledgers::{LedgerEffect, LedgerPreview};
use xcron_types::tasks;

/// The response to a create, a replace or an update. A dry run has `text` and `next` instead of `revision`.
///
/// A client that knows which of the two it requested can read it as a `TaskRevision` or an `Explanation`.
#[derive(Serialize, JsonSchema)]
pub(super) struct WriteResponse {
    #[serde(flatten)]
    pub(super) task: tasks::WriteResponse,
    /// How the write would affect the task's periods. Present only in a dry run for a task with a ledger.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) periods: Option<LedgerEffect>,
}

/// The response to a delete.
#[derive(Default, Serialize, JsonSchema)]
pub(super) struct TaskDeleted {
    /// Whether the task was deleted: always `true`, except in a dry run.
    pub(super) deleted: bool,
    /// Whether the callback was sent before the delete. Absent if the task was deleted while the cluster had to stay
    /// compatible with release 0.1.0: treat that as `maybe`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) fired: Option<tasks::Fired>,
    #[serde(flatten)]
    pub(super) preview: LedgerPreview,
}
