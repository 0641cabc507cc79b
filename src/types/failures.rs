//! Types for open failures (failed runs whose work is still not done), for resolving them without a run, and for the
//! effect of edits and deletes on unfinished runs.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::common::Label;
use crate::common::MissingGroup;
use crate::fires::{FireRef, RedriveRequest, RedriveResponse, RefusedFire};
use crate::json::{Bounded, Timestamp};
use crate::limits::{NOTE_CHARS_MAX, REDRIVES_MAX, URL_BYTES_MAX};
use crate::named_enum;

mod retry;

pub use crate::fires::OmissionCause;
pub use retry::{OmittedRun, RetriedRun, RetryRunsRequest, RetryRunsResponse};

/// Additional query parameters for listing failed runs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct OpenQuery {
    /// List all open failures, including runs that were cancelled or are being retried. Failures whose details a task
    /// no longer keeps appear as one entry, with `attempts` 0 and their number in `dues`. Defaults to `false`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(example = true)]
    pub open: Option<bool>,
    /// Only runs of the task with this id. A page then has up to several thousand runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(example = &"clearing")]
    pub task: Option<String>,
    /// List the runs of every namespace, unless the request or its token specifies a namespace. Defaults to `false`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(example = true)]
    pub all_namespaces: Option<bool>,
}

/// Closes open failures without sending anything: either those in `fires`, or those that match `since` and the other filters.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
#[schemars(deny_unknown_fields)]
pub struct ResolveRequest {
    /// Why the runs need no retry, such as who did their work by hand.
    #[schemars(length(min = 1, max = NOTE_CHARS_MAX))]
    pub note: String,
    /// The runs to resolve. Cannot be combined with a filter.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = REDRIVES_MAX))]
    pub fires: Option<Vec<FireRef>>,
    /// Resolve the runs that failed at or after this time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<Timestamp>,
    /// Only runs of tasks that have this label.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub label: Option<Label>,
    /// Only runs of tasks whose callback URL has this scheme, host and port.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = URL_BYTES_MAX))]
    pub target: Option<String>,
    /// The maximum number of runs for this request. Defaults to 100.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limit: Option<Bounded<1, { REDRIVES_MAX as u64 }>>,
    /// The `next_page_token` of the previous response.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub page_token: Option<String>,
    /// Only list the runs that would be resolved. Defaults to `false`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dry_run: Option<bool>,
}

impl ResolveRequest {
    /// Builds a request to resolve failed runs, which closes them without sending anything. It selects the same runs
    /// that `selection` would redrive (retry).
    pub fn new(selection: RedriveRequest, note: impl Into<String>) -> Self {
        let RedriveRequest {
            fires,
            since,
            label,
            target,
            limit,
            page_token,
            dry_run,
        } = selection;
        Self {
            note: note.into(),
            fires,
            since,
            label,
            target,
            limit,
            page_token,
            dry_run,
        }
    }

    /// Splits the request into its selection of failed runs, and its note. The selection is a `RedriveRequest`, because
    /// a request to redrive (retry) runs has the same fields apart from the note.
    pub fn into_parts(self) -> (RedriveRequest, String) {
        let Self {
            note,
            fires,
            since,
            label,
            target,
            limit,
            page_token,
            dry_run,
        } = self;

        let selection = RedriveRequest {
            fires,
            since,
            label,
            target,
            limit,
            page_token,
            dry_run,
        };
        (selection, note)
    }
}

/// The result of resolving failures.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct ResolveResponse {
    /// The number of failures resolved; 0 in a dry run.
    pub resolved: usize,
    /// The runs that were resolved, or in a dry run would be.
    pub fires: Vec<FireRef>,
    /// The runs that could not be resolved.
    pub refused: Vec<RefusedFire>,
    /// The `page_token` of the next request; null if no runs are left.
    pub next_page_token: Option<String>,
    /// The groups whose runs could not be read.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub incomplete: Vec<MissingGroup>,
}

impl From<RedriveResponse> for ResolveResponse {
    fn from(done: RedriveResponse) -> Self {
        Self {
            resolved: done.redriven,
            fires: done.fires,
            refused: done.refused,
            next_page_token: done.next_page_token,
            incomplete: done.incomplete,
        }
    }
}

// Variants are sent between nodes by position, so add new ones only at the end.
named_enum! {
    /// Whether an edit of a recurring task keeps or cancels all of the task's unfinished runs.
    pub enum OpenRuns {
        /// Unfinished runs continue.
        Keep = "keep",
        /// Unfinished runs are cancelled, and become open failures.
        Cancel = "cancel",
    }
}

/// Additional query parameters for editing a task.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct EditQuery {
    /// Keep or cancel all unfinished runs. By default, a new schedule cancels only those whose due times it does not
    /// include, and never a running job. Has no effect on a timer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub open_runs: Option<OpenRuns>,
    /// The reason for the edit, in up to 256 characters. A recurring task keeps it with the new revision.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("examples" = []))]
    pub note: Option<String>,
}

/// The parameter of a delete.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct DeleteQuery {
    /// Delete the task only if its callback was not sent (`fired` would be `no`). Otherwise the task continues,
    /// including any retries. Defaults to `false`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(example = true)]
    pub if_unsent: Option<bool>,
}

/// Selects the run whose request is shown.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct RequestQuery {
    /// The run's `webhook-id`. Default: a manual run that starts now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("examples" = []))]
    pub fire_id: Option<String>,
}
