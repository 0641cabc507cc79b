//! Actions on one task. None of them changes its definition.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::json::Timestamp;

pub(super) mod compat;

/// The optional body of an action that has no fields.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(deny_unknown_fields)]
pub struct EmptyRequest {}

/// Runs a task now.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(deny_unknown_fields)]
pub struct RunTaskRequest {
    /// Return the new run's id and due time, at the cost of one more read. Defaults to `false`.
    #[serde(default, skip_serializing_if = "crate::json::is_default")]
    pub identify: bool,
}

/// The response to running a task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RunTaskResponse {
    /// The task's id.
    pub id: String,
    /// The version of the task's definition, starting at 1.
    pub revision: u32,
    /// The new run, if the request set `identify`. Absent if later runs or writes have already pushed it out of the
    /// task's recent runs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub run: Option<StartedRun>,
}

/// The run that a request has started.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StartedRun {
    /// The `webhook-id` of the run's callbacks.
    pub fire_id: String,
    /// The run's due time, which is when the request was applied.
    pub due_at: Timestamp,
}

/// Repeats the scheduled runs of a time range in the past.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(deny_unknown_fields)]
pub struct BackfillRequest {
    /// The start of the range, inclusive.
    pub from: Timestamp,
    /// The end of the range, exclusive.
    pub to: Timestamp,
}

/// The runs that a backfill queued.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BackfillResponse {
    /// The task's id.
    pub id: String,
    /// The task's revision.
    pub revision: u32,
    /// The number of runs queued.
    pub fires: usize,
    /// The `from` of the next request; null if the whole range was queued.
    pub next_from: Option<Timestamp>,
}
