//! Bulk operations: one action on every task that matches a filter.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::json::{RawJson, Timestamp};
use crate::limits::{BULK_IDS_MAX, NOTE_CHARS_MAX};
use crate::named_enum;
use crate::problem::Code;
use crate::tasks::Filter;
use crate::v1::TaskPatch;

/// Applies an action to every task that matches a filter. Send it with `dry_run` first, then with that response's `confirm`.
// The filter's type is generic so that a node can read it as `RawJson`, and later show it exactly as it was sent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "BulkRequest", deny_unknown_fields)]
#[non_exhaustive]
pub struct BulkRequest<F = Filter> {
    /// The tasks to act on. Empty strings and empty arrays are rejected, so that a forgotten value cannot select every task.
    pub filter: F,
    /// Only the tasks with these ids, if they match `filter`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = BULK_IDS_MAX))]
    pub ids: Option<Vec<String>>,
    /// The action to apply to each task.
    pub action: BulkAction,
    /// For `pause`: when the tasks resume automatically. By default they stay paused until they are resumed. A task that is
    /// paused already keeps its own pause, unless that ends before this time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until: Option<Timestamp>,
    /// For `pause` and `update`: the reason.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = NOTE_CHARS_MAX))]
    pub note: Option<String>,
    /// Only count the tasks. Defaults to `false`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dry_run: Option<bool>,
    /// The `confirm` of a dry run with the same filter and action. Required unless `dry_run` is `true`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub confirm: Option<String>,
    /// For `update`: what to change in each task.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "BulkUpdate")]
    pub update: Option<BulkUpdate>,
}

impl<F> BulkRequest<F> {
    /// A request that still needs either `dry_run` or `confirm`.
    pub fn new(filter: F, action: BulkAction) -> Self {
        Self {
            filter,
            ids: None,
            action,
            until: None,
            note: None,
            dry_run: None,
            confirm: None,
            update: None,
        }
    }

    /// Like [`new`](Self::new), for the action `update`.
    pub fn update(filter: F, update: BulkUpdate) -> Self {
        Self {
            update: Some(update),
            ..Self::new(filter, BulkAction::Update)
        }
    }
}

named_enum! {
    /// The action that a bulk operation applies to each task.
    pub enum BulkAction {
        /// Pause the task.
        Pause = "pause",
        /// Resume the task.
        Resume = "resume",
        /// Delete the task.
        Delete = "delete",
        /// Run the task now.
        Run = "run",
        /// Change the task as the request's `update` says.
        Update = "update",
        _ => Unknown,
    }
}

/// What the action `update` changes in each task. It needs `from` and `to`, or `patch`, or all three.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(deny_unknown_fields)]
#[non_exhaustive]
pub struct BulkUpdate {
    /// The URL prefix to replace in `callback.url` and `callback.on_result.url`: a scheme, a host, and optionally a port
    /// and whole path segments. Tasks without this prefix are not changed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// The prefix that replaces `from`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub to: Option<String>,
    /// A merge patch for each task, without `schedule` and `period`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<TaskPatch>")]
    pub patch: Option<RawJson>,
    /// Allows stored secret headers to go to another scheme, host or port. Needs the scope `admin`. Defaults to `false`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub send_secrets: Option<bool>,
}

/// The tasks that a bulk operation would act on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct BulkPreview {
    /// The requested action.
    pub action: BulkAction,
    /// The number of matching tasks. A lower bound if `more` is `true`.
    pub count: u64,
    /// How many of those are already paused or resumed, as requested.
    #[serde(default)]
    pub unchanged: u64,
    /// Whether counting stopped early.
    pub more: bool,
    /// The ids of the first matching tasks.
    pub samples: Vec<String>,
    /// The token that starts the operation. It is valid for an hour.
    pub confirm: String,
    /// The operation that was started from an earlier dry run with the same `Idempotency-Key`. Confirming again only returns it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub operation: Option<String>,
    /// Effects of a write that you may not expect, in sentences. Omitted if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
}

impl BulkPreview {
    /// A preview that has counted no task.
    pub fn new(action: BulkAction, confirm: String) -> Self {
        Self {
            action,
            confirm,
            operation: None,
            count: 0,
            unchanged: 0,
            more: false,
            samples: Vec::new(),
            notes: Vec::new(),
        }
    }
}

/// A bulk operation. Any node shows it, until the node that accepted it stops.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Operation {
    /// The operation's id.
    pub id: String,
    /// The action that is applied to each task.
    pub action: BulkAction,
    /// The filter, exactly as it was sent.
    pub filter: RawJson,
    /// Whether the operation is still running, or how it ended.
    pub status: OperationStatus,
    /// When the operation started.
    pub started_at: Timestamp,
    /// When the operation ended; null while it is running.
    pub ended_at: Option<Timestamp>,
    /// The number of tasks for which the action succeeded.
    pub done: u64,
    /// How many of those needed no change.
    #[serde(default)]
    pub unchanged: u64,
    /// For `delete`: the deleted timers whose callback came first. Omitted if there are none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fired: Option<FiredTasks>,
    /// The number of tasks for which the action failed.
    pub refused: u64,
    /// The first 10 failures.
    pub errors: Vec<OperationError>,
    /// Why the operation gave up, if its status is `failed`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// Effects of a write that you may not expect, in sentences. Omitted if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
}

impl Operation {
    /// An operation that has just started.
    pub fn new(id: String, action: BulkAction, filter: RawJson, started_at: Timestamp) -> Self {
        Self {
            id,
            action,
            filter,
            started_at,
            status: OperationStatus::Running,
            ended_at: None,
            done: 0,
            unchanged: 0,
            fired: None,
            refused: 0,
            errors: Vec::new(),
            reason: None,
            notes: Vec::new(),
        }
    }

    /// The number of tasks that the operation has changed.
    pub fn changed(&self) -> u64 {
        self.done.saturating_sub(self.unchanged)
    }
}

/// The timers that a bulk delete came too late for.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct FiredTasks {
    /// The number of tasks whose callback had been sent.
    pub yes: u64,
    /// The number of tasks whose callback may have been sent.
    pub maybe: u64,
    /// The ids of the first 10 of both kinds.
    pub samples: Vec<String>,
}

named_enum! {
    /// `done`: every matching task was reached. `failed`: the operation gave up before the end.
    pub enum OperationStatus {
        /// The operation is in progress.
        Running = "running",
        /// Every matching task was reached.
        Done = "done",
        /// A client cancelled the operation.
        Cancelled = "cancelled",
        /// The operation gave up before it had reached every task.
        Failed = "failed",
        _ => Unknown,
    }
}

/// Why the action failed for one task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct OperationError {
    /// The task's id.
    pub id: String,
    /// The problem code.
    pub code: Code,
    /// The error message.
    pub detail: String,
}

/// The operations of one namespace on one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct OperationList {
    /// The operations, newest first.
    pub operations: Vec<Operation>,
}
