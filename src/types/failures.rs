//! Runs whose work is not done: open failures, how they are resolved, and what edits and deletes do to open runs.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::common::Label;
use crate::common::MissingGroup;
use crate::fires::{FireRef, RedriveRequest, RedriveResponse, RefusedFire};
use crate::json::{Bounded, Timestamp};
use crate::limits::{NOTE_CHARS_MAX, REDRIVES_MAX, URL_BYTES_MAX};
use crate::named_enum;
use crate::task::Outcome;

/// How a run ended, and what has become of it since.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
#[schemars(rename = "Outcome")]
#[expect(clippy::struct_excessive_bools, reason = "they are independent fields of the API")]
pub struct TrackedOutcome {
    /// How it ended.
    #[serde(flatten)]
    pub outcome: Outcome,
    /// It is an open failure: its work is not done, and nobody has resolved it. Absent if false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub open: bool,
    /// Its redrive has no outcome yet. Absent if false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub redriving: bool,
    /// Its job may have done some or all of its work. Check that before a redrive. Absent if false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub in_doubt: bool,
    /// Its job must stop, and has not reported that it has. Absent if false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stopping: bool,
    /// Why it is no longer open. A task keeps its latest 32 resolutions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resolution: Option<FailureResolution>,
    /// The label of its period, if its task has `period`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub period: Option<String>,
}

impl From<Outcome> for TrackedOutcome {
    fn from(outcome: Outcome) -> Self {
        Self {
            outcome,
            open: false,
            redriving: false,
            in_doubt: false,
            stopping: false,
            resolution: None,
            period: None,
        }
    }
}

impl std::ops::Deref for TrackedOutcome {
    type Target = Outcome;

    fn deref(&self) -> &Outcome {
        &self.outcome
    }
}

/// What has closed a failure.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct FailureResolution {
    /// What did its work, or `person`.
    pub by: ResolvedBy,
    /// When it was closed.
    pub at: Timestamp,
    /// The person's note.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
}

impl FailureResolution {
    /// An empty `note` is left out.
    pub fn new(by: ResolvedBy, at: Timestamp, note: String) -> Self {
        Self {
            by,
            at,
            note: Some(note).filter(|note| !note.is_empty()),
        }
    }
}

// The ordinals are stored: append-only.
named_enum! {
    /// What can close a failure.
    pub enum ResolvedBy {
        /// A redrive was delivered.
        Redrive = "redrive",
        /// A backfill of the same due time was delivered.
        Backfill = "backfill",
        /// The `last_success` window of a later run includes it, or a one-shot was scheduled anew and delivered.
        LaterRun = "later_run",
        /// It succeeded after its verdict.
        LateSuccess = "late_success",
        /// Someone has resolved it.
        Person = "person",
        _ => Unknown,
    }
}

impl ResolvedBy {
    /// The words that follow "resolved by".
    pub fn words(self) -> String {
        format!("a {}", self.name().replace('_', " "))
    }
}

/// The further parameters of the list of failed runs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct OpenQuery {
    /// List all open failures: also runs that were cancelled or are being redriven, and the count of those that a task no
    /// longer keeps, which has `attempts` 0 and their number in `dues`. Defaults to `false`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(example = true)]
    pub open: Option<bool>,
    /// Only runs of this task, on one page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(example = &"clearing")]
    pub task: Option<String>,
    /// Runs of every namespace, unless the request or its token names one. Defaults to `false`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(example = true)]
    pub all_namespaces: Option<bool>,
}

/// Closes open failures without sending anything: either those in `fires`, or those that match `since` and the other filters.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
#[schemars(deny_unknown_fields)]
pub struct ResolveRequest {
    /// Why they need no redrive, such as who has done their work by hand.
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
    /// Resolves the runs that `selection` would redrive.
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

    /// The reverse of [`Self::new`].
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
        (
            RedriveRequest {
                fires,
                since,
                label,
                target,
                limit,
                page_token,
                dry_run,
            },
            note,
        )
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

// The ordinals are sent between nodes: append-only.
named_enum! {
    /// What an edit of a recurring task does to all of its open runs.
    pub enum OpenRuns {
        /// They go on.
        Keep = "keep",
        /// They become open failures.
        Cancel = "cancel",
    }
}

/// The further parameter of an edit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct EditQuery {
    /// By default a new schedule cancels the open runs whose due times it lacks, but no job. It has no effect on a one-shot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub open_runs: Option<OpenRuns>,
}

/// The parameter of a delete.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct DeleteQuery {
    /// Delete the task only if `fired` would be `no`. Otherwise it goes on with any retries. Defaults to `false`.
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
