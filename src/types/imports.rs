//! The requests and responses that an import uses besides task definitions. They restore a task's position in its
//! schedule, raise the fencing token of callbacks (`xcron-generation`), and undo deletes.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::json::Timestamp;

/// Where an exported task was in its schedule.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(deny_unknown_fields)]
#[non_exhaustive]
pub struct TaskPosition {
    /// The due time of the task's next run. The schedule continues from there.
    pub next_due_at: Timestamp,
    /// For a debounce timer (a task that is postponed with `restart`): the first restart since its last run. `max_wait`
    /// counts from this time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restarts_since: Option<Timestamp>,
}

impl TaskPosition {
    /// Creates a position from an exported task's values.
    pub fn new(next_due_at: Timestamp, restarts_since: Option<Timestamp>) -> Self {
        Self {
            next_due_at,
            restarts_since,
        }
    }
}

/// The response to raising `xcron-generation`, the fencing token of callbacks, above that of any older cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct RaisedGenerations {
    /// Every callback from now on has at least this `xcron-generation`.
    pub generation: u64,
}

/// The parameters for undoing a delete from an export. They identify the exported task, and select which deletes may be
/// undone.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct UndeleteQuery {
    /// The revision of the exported definition. A task that was deleted at another revision is not revived.
    #[schemars(example = 1)]
    pub revision: u32,
    /// The task's next run in the export.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(example = &"2100-01-01T08:00:00Z")]
    pub next_due_at: Option<Timestamp>,
    /// Revive the task only if it was deleted at or after this time.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(example = &"2026-02-01T08:00:00Z")]
    pub deleted_since: Option<Timestamp>,
    /// Revive the task only if it was deleted at or before this time.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(example = &"2026-02-01T08:05:00Z")]
    pub deleted_until: Option<Timestamp>,
    /// Revive the task only if a bulk operation deleted it. Defaults to `false`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(example = true)]
    pub only_bulk: Option<bool>,
    /// Revive the task even if a second request has deleted it too. Defaults to `false`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(example = true)]
    pub include_deleted_again: Option<bool>,
    /// Revive the task even if the cluster has no record of it, regardless of the other parameters. Defaults to
    /// `false`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(example = true)]
    pub include_forgotten: Option<bool>,
}

crate::named_enum! {
    /// `revived`, or the reason for leaving the id alone. `exists`: the task is not deleted. `not_selected`: the parameters exclude
    /// its delete. `finished`: the task had no work left. `deleted_again`: a second request has deleted it too. `changed`: the
    /// deleted definition is not the exported one. `forgotten`: the cluster has no record of the task.
    #[non_exhaustive]
    pub enum UndeleteResult {
        /// The task was restored or, in a dry run, would be.
        Revived = "revived",
        /// The id belongs to a task that is not deleted.
        Exists = "exists",
        /// The delete is outside the time window, or was not a bulk delete.
        NotSelected = "not_selected",
        /// The task had no work left when it was deleted.
        Finished = "finished",
        /// A second request has deleted the task too, so the delete is probably intended. For example, a shop deletes
        /// an order's timeout once the order is paid.
        DeletedAgain = "deleted_again",
        /// The task was edited or created again after the export.
        Changed = "changed",
        /// The task's retention has passed, so it is unknown whether it finished or was deleted.
        Forgotten = "forgotten",
        _ => Unknown,
    }
}

/// The response to a request to undo a delete.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Undeleted {
    /// Whether the task is back, and if not, why.
    pub result: UndeleteResult,
    /// When the task was deleted, if the cluster knows of a delete.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deleted_at: Option<Timestamp>,
    /// Whether a bulk operation deleted the task.
    pub bulk: bool,
    /// The next run of the revived task. If this time is in the past, the task runs now, unless it is later than
    /// `misfire.grace` allows.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_due_at: Option<Timestamp>,
    /// Whether the revived task is paused.
    pub paused: bool,
    /// The number of runs that may have been sent already. They are open failures, and are not sent again.
    pub in_doubt: u64,
}

impl Undeleted {
    /// Creates a response with this result, and all other fields empty.
    pub fn new(result: UndeleteResult) -> Self {
        Self {
            result,
            deleted_at: None,
            bulk: false,
            next_due_at: None,
            paused: false,
            in_doubt: 0,
        }
    }
}
