//! Requests and responses about past runs, which routes and fields call fires: a task's history, failed runs, and redrives.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::common::{Label, MissingGroup, Page};
use crate::json::{Bounded, Timestamp};
use crate::limits::{REDRIVES_MAX, URL_BYTES_MAX};
use crate::named_enum;
use crate::problem::Code;
use crate::runs::RunStatus;
use crate::v1::{AttemptError, AttemptResponse, FailureResolution, Outcome, Trigger};

/// A page of a task's history.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct FirePage {
    /// The finished runs, newest first. A page with large responses or reports has fewer than `page_size`.
    pub fires: Vec<Fire>,
    /// The runs that have started and have no verdict yet, newest first. Only the first page has them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub in_progress: Vec<FireInProgress>,
    /// With `open_failure`: how that failure was closed, if it is no longer open.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resolution: Option<FailureResolution>,
    /// The `page_token` of the next page; null on the last one.
    pub next_page_token: Option<String>,
}

/// A past run with its attempts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Fire {
    /// How the run ended.
    #[serde(flatten)]
    pub outcome: Outcome,
    /// The latest attempts, oldest first.
    pub log: Vec<Attempt>,
}

impl Fire {
    /// A run that has ended.
    pub fn new(outcome: Outcome, log: Vec<Attempt>) -> Self {
        Self { outcome, log }
    }
}

/// A run that is being retried, or whose long job is running.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FireInProgress {
    /// The `webhook-id` of the run's callbacks.
    pub fire_id: String,
    /// When the run was due.
    pub due_at: Timestamp,
    /// How the run was started.
    pub trigger: Trigger,
    /// `running` or `retrying`.
    pub status: RunStatus,
    /// The number of attempts so far.
    pub attempts: u16,
    /// When the next attempt is due.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retry_at: Option<Timestamp>,
    /// The JSON text that the run has as its body, instead of the task's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub body: Option<String>,
    /// The note that was given with `body`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
    /// The latest attempts, oldest first.
    pub log: Vec<Attempt>,
}

/// One attempt to deliver a callback.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Attempt {
    /// The attempt's number within its run, starting at 1.
    pub attempt: u16,
    /// When the attempt started.
    pub started_at: Timestamp,
    /// How long the attempt took, in milliseconds.
    pub took_ms: u64,
    /// How the attempt ended, such as `http_200` or `timeout`. `unknown` means that the attempt is known only from its
    /// long job's reports: `started_at` is then the time of a report, and the node and the numbers are zero.
    pub reason: String,
    /// The details of a TLS, proxy or OAuth failure, such as `certificate_expired`, or of a rejected response, such as `not_json`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
    /// How the long job that the attempt started has ended, such as `job_failed` or `heartbeat_lost`, if that is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub job_reason: Option<String>,
    /// Whether any part of the request may have left the node.
    pub sent: bool,
    /// The id of the node that made the attempt.
    pub node: String,
    /// The value of the attempt's `xcron-generation` header.
    pub generation: u64,
    /// The index of the attempt's result in the Raft log of the task's group.
    pub log_index: u64,
    /// The target's response, if `callback.capture` kept it. A task keeps the responses of its newest 20 attempts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub response: Option<AttemptResponse>,
    /// Why there was no response, if `callback.capture` kept it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<AttemptError>,
    /// The report that ended the long job, or else its latest heartbeat.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub report: Option<AttemptReport>,
    /// A report that arrived after the run had its outcome. It did not change the verdict.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub late_report: Option<AttemptReport>,
}

/// A heartbeat or final report of a long job. The message and the output are shown only to a token with the scope
/// `write`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct AttemptReport {
    /// When the report arrived.
    pub at: Timestamp,
    /// The state that the job reported.
    pub status: ReportedStatus,
    /// How much of the job was done, from 0 to 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub progress: Option<f64>,
    /// The job's message.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    /// The job's output.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub output: Option<String>,
}

// `Eq` holds despite the `f64` field, because JSON cannot represent NaN.
impl Eq for AttemptReport {}

named_enum! {
    /// The state that a long job has reported.
    pub enum ReportedStatus {
        Running = "running",
        Succeeded = "succeeded",
        Failed = "failed",
        _ => Unknown,
    }
}

/// Selects failed runs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FailedFilter {
    /// Has no effect: this list has only failed runs, and `failed` is the only accepted value.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub verdict: Option<FailedVerdict>,
    /// Only runs that failed at or after this time.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(example = &"2026-01-01T00:00:00Z")]
    pub since: Option<Timestamp>,
    /// Only runs of tasks that have all of these labels.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub label: Vec<Label>,
    /// Only runs of tasks whose callback URL has this scheme, host and port.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = URL_BYTES_MAX), example = &"http://127.0.0.1:9000")]
    pub target: Option<String>,
}

named_enum! {
    /// The only verdict that can be listed across tasks.
    pub enum FailedVerdict {
        /// Every attempt failed.
        Failed = "failed",
    }
}

/// A page of failed runs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct FailedPage {
    /// The runs, in the order in which they failed.
    pub fires: Vec<FailedFire>,
    /// The `page_token` of the next page; null on the last one.
    pub next_page_token: Option<String>,
    /// The groups whose runs are missing from this page.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub incomplete: Vec<MissingGroup>,
}

/// A failed run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct FailedFire {
    /// The task's id.
    pub task: String,
    /// The task's namespace.
    pub namespace: String,
    /// The scheme, host and port of the task's callback, to which a retry goes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target: Option<String>,
    /// Why a retry by filter leaves the run alone. Absent if it retries the run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub omission: Option<OmissionCause>,
    /// How the run ended.
    #[serde(flatten)]
    pub outcome: Outcome,
}

impl FailedFire {
    /// A failed run of this task.
    pub fn new(task: String, namespace: String, target: Option<String>, outcome: Outcome) -> Self {
        Self {
            task,
            namespace,
            target,
            omission: None,
            outcome,
        }
    }
}

/// Sends failed runs again: either those in `fires`, or those that match `since` and the other filters.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(deny_unknown_fields)]
pub struct RedriveRequest {
    /// The runs to retry. Cannot be combined with a filter.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = REDRIVES_MAX))]
    pub fires: Option<Vec<FireRef>>,
    /// Retry the runs that failed at or after this time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<Timestamp>,
    /// Only runs of tasks that have this label.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub label: Option<Label>,
    /// Only runs of tasks whose callback URL has this scheme, host and port.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = URL_BYTES_MAX))]
    pub target: Option<String>,
    /// The maximum number of runs for this request. Defaults to 100.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit: Option<Bounded<1, { REDRIVES_MAX as u64 }>>,
    /// The `next_page_token` of the previous response.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub page_token: Option<String>,
    /// Only list the runs that would be retried. Defaults to `false`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dry_run: Option<bool>,
}

/// Identifies a run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FireRef {
    /// The task's id.
    pub task: String,
    /// The run's id, which its callbacks carry as `webhook-id`.
    #[schemars(pattern("^[0-9a-f]{32}$"))]
    pub fire_id: String,
}

/// The result of retrying failed runs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RedriveResponse {
    /// The number of runs retried; 0 in a dry run.
    pub redriven: usize,
    /// The runs that were retried, or in a dry run would be.
    pub fires: Vec<FireRef>,
    /// The runs that could not be retried.
    pub refused: Vec<RefusedFire>,
    /// The `page_token` of the next request; null if no runs are left.
    pub next_page_token: Option<String>,
    /// The groups whose runs could not be read.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub incomplete: Vec<MissingGroup>,
}

/// A run that could not be retried.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RefusedFire {
    /// The run.
    #[serde(flatten)]
    pub fire: FireRef,
    /// The problem code.
    pub code: Code,
    /// Why the request was refused for this run.
    pub detail: String,
}

impl Attempt {
    /// Returns the most informative text about the attempt: the job's message and last line of output, or else the
    /// response's body, or else the error.
    pub fn summary(&self) -> String {
        if let Some(report) = &self.report {
            let mut lines: Vec<&str> = Vec::new();
            lines.extend(report.message.as_deref());
            lines.extend(report.output.as_deref().map(crate::text::last_line));
            if !lines.is_empty() {
                return lines.join("\n");
            }
        }

        let body = self.response.as_ref().and_then(|response| response.body.as_ref());
        let error = self.error.as_ref().and_then(|error| error.message.as_ref());
        body.or(error).cloned().unwrap_or_default()
    }
}

impl Page for FirePage {
    type Item = Fire;

    fn next_page_token(&self) -> Option<&str> {
        self.next_page_token.as_deref()
    }

    fn into_items(self) -> Vec<Fire> {
        self.fires
    }
}

impl Page for FailedPage {
    type Item = FailedFire;

    fn next_page_token(&self) -> Option<&str> {
        self.next_page_token.as_deref()
    }

    fn incomplete(&self) -> &[MissingGroup] {
        &self.incomplete
    }

    fn into_items(self) -> Vec<FailedFire> {
        self.fires
    }
}

named_enum! {
    /// Why a retry has left an unfinished run as it is.
    #[non_exhaustive]
    pub enum OmissionCause {
        /// The run's work may be done already. That includes an at-most-once run that was sent.
        InDoubt = "in_doubt",
        /// The task is paused, which holds the run's next attempt.
        Paused = "paused",
        /// The period waits for a parent task, and starts by itself.
        Parent = "parent",
        /// The entry only counts failures that are too old to retry.
        TooOld = "too_old",
        /// The run is waiting for its next attempt, but last failed before `since`.
        BeforeSince = "before_since",
        /// The task's `misfire.grace` has passed since the run was due.
        Grace = "grace",
        _ => Unknown,
    }
}
