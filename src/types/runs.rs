//! The runs of all tasks of a namespace, and their counts over time.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::common::{Label, MissingGroup, Page};
use crate::json::{Duration, Timestamp};
use crate::limits::URL_BYTES_MAX;
use crate::named_enum;
use crate::task::Verdict;
use crate::v1::{FailureResolution, ID_PATTERN, RunState, Trigger};

named_enum! {
    /// `running`: a long job that has not reported its result. `retrying`: waiting for its next attempt. `finished`: it has a verdict.
    pub enum RunStatus {
        /// A long job that its receiver has accepted, and that has not reported its result.
        Running = "running",
        /// An attempt has failed, and the run is waiting for the next one.
        Retrying = "retrying",
        /// The run has a verdict.
        Finished = "finished",
        _ => Unknown,
    }
}

/// Selects runs. A run must match every field.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RunFilter {
    /// Only runs with this status. Defaults to `finished`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(example = &"finished")]
    pub status: Option<RunStatus>,
    /// Only finished runs with this verdict.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(example = &"failed")]
    pub verdict: Option<Verdict>,
    /// Only runs of the task with this id.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(pattern(ID_PATTERN), example = &"nightly-clearing")]
    pub task: Option<String>,
    /// Only runs of tasks that had all of these labels, each as `name=value`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub label: Vec<Label>,
    /// Only runs whose callback URL had this scheme, host and port.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = URL_BYTES_MAX), example = &"http://127.0.0.1:9000")]
    pub target: Option<String>,
    /// Only runs that ended at or after this time. For a run in progress, its due time counts.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(example = &"2026-01-01T00:00:00Z")]
    pub since: Option<Timestamp>,
    /// Only runs that ended before this time. For a run in progress, its due time counts.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(example = &"2100-01-01T00:00:00Z")]
    pub until: Option<Timestamp>,
}

/// A page of runs.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct RunPage {
    /// The runs. Finished runs are sorted by their end, newest first; the order of the others is stable but arbitrary.
    pub runs: Vec<Run>,
    /// The `page_token` of the next page; null on the last one.
    pub next_page_token: Option<String>,
    /// Some runs that ended before this time have been removed, because of their age or the size of the list.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub truncated_before: Option<Timestamp>,
    /// The groups whose runs are missing from this page.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub incomplete: Vec<MissingGroup>,
}

/// A run of a task.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Run {
    /// The task's id. The task may no longer exist.
    pub task: String,
    /// The task's namespace.
    pub namespace: String,
    /// Whether the run is in progress.
    pub status: RunStatus,
    /// The final result; null while the run is in progress.
    pub verdict: Option<Verdict>,
    /// What has become of a finished run, if its verdict does not say that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<RunState>,
    /// Whether a retry of the run has a newer entry. Absent if false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub superseded: bool,
    /// How the run's failure was closed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resolution: Option<FailureResolution>,
    /// The reason for the run's verdict, or how its last attempt ended, such as `http_200`, `timeout` or `misfire`.
    /// Null for a running job.
    pub reason: Option<String>,
    /// The details of a TLS, proxy or OAuth failure, such as `certificate_expired`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
    /// The `webhook-id` of the run's callbacks; null if there was no attempt.
    pub fire_id: Option<String>,
    /// How the run was started.
    pub trigger: Trigger,
    /// How many consecutive due times this entry covers. More than 1 only for skipped runs.
    pub dues: u64,
    /// The number of attempts.
    pub attempts: u16,
    /// When the run was due.
    pub due_at: Timestamp,
    /// When the run's first attempt started; null if none was recorded.
    pub started_at: Option<Timestamp>,
    /// When the run got its verdict; null while it is in progress.
    pub ended_at: Option<Timestamp>,
    /// The time from `started_at` to `ended_at`, or until now, in milliseconds.
    pub duration_ms: Option<u64>,
    /// When the next attempt of a retrying run starts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retry_at: Option<Timestamp>,
    /// The progress that a running job has last reported, from 0 to 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub progress: Option<f64>,
    /// The scheme, host and port of the callback. Null if the run ended because its task was deleted.
    pub target: Option<String>,
    /// The start of the job's message and output, or else of the last response or error, if it was captured. Requires scope `write`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub excerpt: Option<String>,
}

impl Run {
    /// What has become of the run.
    pub fn run_state(&self) -> RunState {
        match self.verdict {
            Some(verdict) => self.state.unwrap_or(verdict.into()),
            None => self.status.into(),
        }
    }
}

impl From<RunStatus> for RunState {
    fn from(status: RunStatus) -> Self {
        match status {
            RunStatus::Running => Self::Running,
            RunStatus::Retrying => Self::Retrying,
            RunStatus::Finished | RunStatus::Unknown => Self::Unknown,
        }
    }
}

impl Page for RunPage {
    type Item = Run;

    fn next_page_token(&self) -> Option<&str> {
        self.next_page_token.as_deref()
    }

    fn incomplete(&self) -> &[MissingGroup] {
        &self.incomplete
    }

    fn into_items(self) -> Vec<Run> {
        self.runs
    }
}

/// The time range for which runs are counted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StatsQuery {
    /// The start, rounded down to a minute, and at most 7 days ago. Defaults to 24 hours before `until`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(example = &"2026-01-01T00:00:00Z")]
    pub since: Option<Timestamp>,
    /// The end, rounded up to a minute. Defaults to now, and is never later.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(example = &"2100-01-01T00:00:00Z")]
    pub until: Option<Timestamp>,
    /// The length of a bucket: whole minutes, at most `7d`. Defaults to `1m` for a time range of up to 3 hours, and
    /// otherwise to `1h`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(example = &"1h")]
    pub step: Option<Duration>,
}

/// How many runs have ended with each verdict.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Stats {
    /// The start of the time range that was counted.
    pub since: Timestamp,
    /// The end of the time range that was counted.
    pub until: Timestamp,
    /// The length of a bucket.
    pub step: Duration,
    /// The counts for the whole time range.
    pub total: VerdictCounts,
    /// The number of runs in each state. Unlike `total`, it counts a retried run only once. A repaired run counts as
    /// `succeeded`. Absent if the verdicts say the same.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub states: Option<StateCounts>,
    /// Whether there were too many failures to look at, so that the oldest count as `failed` even if they are closed.
    /// Absent if false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub approximate: bool,
    /// The counts of each step, oldest first. Buckets begin at multiples of `step` since 1970 in UTC, so the first and the last may be
    /// shorter.
    pub buckets: Vec<StatsBucket>,
    /// The groups whose runs are not counted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub incomplete: Vec<MissingGroup>,
}

/// The counts of the runs that ended in one time bucket.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StatsBucket {
    /// The start of the bucket.
    pub at: Timestamp,
    /// The counts.
    #[serde(flatten)]
    pub counts: VerdictCounts,
    /// The number of runs in each state. Absent if the verdicts say the same.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub states: Option<StateCounts>,
}

/// Numbers of runs, by the name of their [`RunState`].
pub type StateCounts = BTreeMap<String, u64>;

impl Stats {
    /// The number of runs in `state`, in the whole time range.
    pub fn count(&self, state: RunState) -> u64 {
        count_state(self.total, self.states.as_ref(), state)
    }
}

impl StatsBucket {
    /// The number of runs in `state`.
    pub fn count(&self, state: RunState) -> u64 {
        count_state(self.counts, self.states.as_ref(), state)
    }
}

fn count_state(verdicts: VerdictCounts, states: Option<&StateCounts>, state: RunState) -> u64 {
    if let Some(states) = states {
        return states.get(state.name()).copied().unwrap_or(0);
    }

    match state {
        RunState::Succeeded => verdicts.delivered,
        RunState::Failed => verdicts.failed,
        RunState::Skipped => verdicts.skipped,
        RunState::Cancelled => verdicts.cancelled,
        _ => 0,
    }
}

/// The number of runs with each verdict.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct VerdictCounts {
    /// Runs that succeeded.
    pub delivered: u64,
    /// Runs that failed.
    pub failed: u64,
    /// Runs without an attempt, or with an unknown result.
    pub skipped: u64,
    /// Runs that were cancelled, mostly because their task was deleted or replaced.
    pub cancelled: u64,
}
