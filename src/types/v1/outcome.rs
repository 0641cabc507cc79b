//! How a run ended.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::json::Timestamp;
use crate::named_enum;
use crate::task::Verdict;

/// How a run ended, and whether its failure has since been retried or resolved.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
#[expect(clippy::struct_excessive_bools, reason = "they are independent fields of the API")]
pub struct Outcome {
    /// The `webhook-id` of the run's callbacks, or `null` if there was no attempt.
    pub fire_id: Option<String>,
    /// When the run was due.
    pub due_at: Timestamp,
    /// How the run was started. `result` is an `on_result` notification.
    pub trigger: Trigger,
    /// How many consecutive due times this outcome covers. More than 1 only for skipped runs.
    pub dues: u64,
    /// The final result.
    pub verdict: Verdict,
    /// What has become of the run, if its verdict does not say that. All outcomes of a run have the same state.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<RunState>,
    /// The reason for the verdict, such as `http_200`, `timeout` or `misfire`.
    pub reason: String,
    /// The details of a TLS, proxy or OAuth failure, such as `certificate_expired`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
    /// The number of attempts.
    pub attempts: u16,
    /// The status of the last response, or `null` if there was none.
    pub http_status: Option<u16>,
    /// Whether any byte of the last attempt may have left the node.
    pub sent: bool,
    /// When the outcome became final.
    pub at: Timestamp,
    /// The revision of the task that ran.
    pub revision: u32,
    /// Whether the run is an open failure: its work is not done, and nobody has resolved it. Absent if false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub open: bool,
    /// Whether the run is being retried after its failure, with no new outcome yet. Absent if false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub redriving: bool,
    /// Whether the run's job may have done some or all of its work. Check that before a retry. Absent if false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub in_doubt: bool,
    /// Whether the run's job must stop, but has not yet confirmed that it stopped. Absent if false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stopping: bool,
    /// How the failure was closed. A task keeps its latest 32 resolutions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resolution: Option<FailureResolution>,
    /// The label of the run's period, if the task has `period`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub period: Option<String>,
    /// The JSON text that the run has as its body, instead of the task's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub body: Option<String>,
    /// The note that was given with `body`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
}

impl Outcome {
    /// The outcome of one scheduled run without an attempt, which ended at `at`.
    pub fn new(due_at: Timestamp, verdict: Verdict, reason: String, at: Timestamp) -> Self {
        Self {
            due_at,
            verdict,
            reason,
            at,
            state: None,
            fire_id: None,
            trigger: Trigger::Schedule,
            dues: 1,
            cause: None,
            attempts: 0,
            http_status: None,
            sent: false,
            revision: 1,
            open: false,
            redriving: false,
            in_doubt: false,
            stopping: false,
            resolution: None,
            period: None,
            body: None,
            note: None,
        }
    }

    /// What has become of the run.
    pub fn run_state(&self) -> RunState {
        self.state.unwrap_or(self.verdict.into())
    }
}

// Variants are sent between nodes by position, so add new ones only at the end.
named_enum! {
    /// What has become of a run. `repaired`: it failed, and a retry or another run did its work. `resolved`: a person closed it.
    /// `closed`: it is one of these two, and its task no longer remembers which. `stopping`: its job has not confirmed that it
    /// stopped. `in_doubt`: it may have done some or all of its work.
    #[non_exhaustive]
    pub enum RunState {
        /// The run's long job is running.
        Running = "running",
        /// The run waits for another attempt.
        Retrying = "retrying",
        /// The run has ended, but its job has not confirmed that it stopped.
        Stopping = "stopping",
        /// The run has done its work.
        Succeeded = "succeeded",
        /// The run had failed, and a retry or another run has done its work.
        Repaired = "repaired",
        /// The run has failed.
        Failed = "failed",
        /// The run may have done some or all of its work.
        InDoubt = "in_doubt",
        /// A person has closed the run's failure.
        Resolved = "resolved",
        /// The run was repaired or resolved, and its task no longer remembers which.
        Closed = "closed",
        /// The run had no attempt, or its result is unknown.
        Skipped = "skipped",
        /// The run was cancelled.
        Cancelled = "cancelled",
        _ => Unknown,
    }
}

impl From<Verdict> for RunState {
    fn from(verdict: Verdict) -> Self {
        match verdict {
            Verdict::Delivered => Self::Succeeded,
            Verdict::Failed => Self::Failed,
            Verdict::Skipped => Self::Skipped,
            Verdict::Cancelled => Self::Cancelled,
        }
    }
}

impl RunState {
    /// Whether the run's work is done, or a person has decided that it need not be.
    pub fn is_settled(self) -> bool {
        matches!(self, Self::Succeeded | Self::Repaired | Self::Resolved | Self::Closed)
    }

    /// The value of the field `state` beside `verdict`, which is absent if it would say the same.
    pub fn unless_implied_by(self, verdict: Verdict) -> Option<Self> {
        (self != verdict.into()).then_some(self)
    }
}

named_enum! {
    /// How a run was started.
    #[derive(Default)]
    #[non_exhaustive]
    pub enum Trigger {
        /// The task's schedule.
        #[default]
        Schedule = "schedule",
        /// A request to run the task now.
        Manual = "manual",
        /// A request to repeat due times of the past.
        Backfill = "backfill",
        /// A request to send a failed run again.
        Redrive = "redrive",
        /// Another run has ended, and this run sends its outcome to `on_result`.
        Result = "result",
        _ => Unknown,
    }
}

/// How and when an open failure was closed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct FailureResolution {
    /// The kind of run that did the missing work, or `person` if someone resolved the failure by hand.
    pub by: ResolvedBy,
    /// When the failure was closed.
    pub at: Timestamp,
    /// The note of the person who resolved the failure.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
}

impl FailureResolution {
    /// Creates a resolution. An empty `note` becomes `None`.
    pub fn new(by: ResolvedBy, at: Timestamp, note: String) -> Self {
        Self {
            by,
            at,
            note: Some(note).filter(|note| !note.is_empty()),
        }
    }
}

named_enum! {
    /// The way in which an open failure was closed.
    #[non_exhaustive]
    pub enum ResolvedBy {
        /// Someone retried the failed run (a redrive), and the retry succeeded.
        Redrive = "redrive",
        /// A backfill (a requested run for a past due time) succeeded for the same due time.
        Backfill = "backfill",
        /// A later run did the work: it processed everything since `last_success`, which includes the failed run's
        /// share, or a timer was rescheduled and then succeeded.
        LaterRun = "later_run",
        /// The run's job reported success after the run had already been recorded as ended.
        LateSuccess = "late_success",
        /// Someone resolved the failure by hand.
        Person = "person",
        _ => Unknown,
    }
}

impl ResolvedBy {
    /// Returns the phrase that follows "resolved by" in a message, such as "a later run".
    pub fn words(self) -> String {
        format!("a {}", self.name().replace('_', " "))
    }
}
