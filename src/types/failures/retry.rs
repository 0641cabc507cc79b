//! Types for retrying everything that is unfinished: open failures, and runs that wait for their next attempt.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::common::{Label, MissingGroup};
use crate::fires::{OmissionCause, RefusedFire};
use crate::json::{Timestamp, is_default};
use crate::limits::URL_BYTES_MAX;

/// Selects the unfinished runs to retry. A run must match every filter. Without a filter, `all` is required.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
#[schemars(deny_unknown_fields)]
pub struct RetryRunsRequest {
    /// Allow a request without a filter, which selects the whole namespace. Defaults to `false`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub all: bool,
    /// Only runs of tasks that have this label.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub label: Option<Label>,
    /// Only runs of tasks whose callback URL has this scheme, host and port.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = URL_BYTES_MAX))]
    pub target: Option<String>,
    /// Only runs that last failed at or after this time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<Timestamp>,
    /// Only open failures from before this time, and waiting runs that were due before it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<Timestamp>,
    /// Also retry the runs whose work may be done: those in doubt, and at-most-once runs that were sent. Defaults to `false`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub in_doubt: bool,
    /// Only list the runs. Defaults to `false`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub dry_run: bool,
    /// The `next_page_token` of the previous response. All other fields must stay the same.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub page_token: Option<String>,
}

/// One page of a retry of unfinished runs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct RetryRunsResponse {
    /// The runs whose next attempt is now due, or in a dry run would be.
    pub fires: Vec<RetriedRun>,
    /// The unfinished runs that were deliberately left as they are.
    pub omitted: Vec<OmittedRun>,
    /// The runs whose retry was refused or, with the code `unknown`, not confirmed.
    pub refused: Vec<RefusedFire>,
    /// The `page_token` of the next request; null after the last page. Earlier pages may be empty.
    pub next_page_token: Option<String>,
    /// The groups that could not be read. They may have further unfinished runs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub incomplete: Vec<MissingGroup>,
}

/// An unfinished run that a retry has selected.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct RetriedRun {
    /// The task's id.
    pub task: String,
    /// The run's `webhook-id`, which the retry keeps.
    pub fire_id: String,
    /// When the run was due.
    pub due_at: Timestamp,
    /// Why the run is unfinished, such as `http_503` or `missed`.
    pub reason: String,
    /// True if the run was waiting for its next attempt, and false if it was an open failure.
    pub waiting: bool,
    /// The label of the run's period, if the task has `period`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub period: Option<String>,
}

/// An unfinished run that a retry has left as it is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct OmittedRun {
    /// The task's id.
    pub task: String,
    /// The run's `webhook-id`.
    pub fire_id: String,
    /// Why the run was not retried.
    pub cause: OmissionCause,
}

impl OmittedRun {
    /// Records that `run` is not retried.
    pub fn new(run: RetriedRun, cause: OmissionCause) -> Self {
        Self {
            task: run.task,
            fire_id: run.fire_id,
            cause,
        }
    }
}
