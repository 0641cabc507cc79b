//! Types for periods: the hours, days, weeks or months that a task processes once each. Covers the task fields `needs`
//! and `ledger`, and the requests that list, run and resolve periods.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::json::{Bounded, Patch, RawJson, Timestamp, is_default};
use crate::language::Language;
use crate::named_enum;

mod fields;

pub use fields::{ExportedLedger, Needs};

named_enum! {
    /// The state of a period. `waiting` and `running` are in progress. `failed` and `missed` are open, and need
    /// attention. `succeeded` and `resolved` are closed.
    pub enum PeriodState {
        /// The period cannot run yet: it has not ended, or it waits for a due time, a task in `needs` or another
        /// period.
        Waiting = "waiting",
        /// The period's run has begun, and has no outcome yet.
        Running = "running",
        /// The period's run failed or was cancelled.
        Failed = "failed",
        /// The period came due, but xcron started no run for it, for example because it exceeded `catch_up`. Its work
        /// is still not done.
        Missed = "missed",
        /// The period's run succeeded.
        Succeeded = "succeeded",
        /// A person closed the period without a successful run.
        Resolved = "resolved",
        _ => Unknown,
    }
}

/// One period of a task. Only the newest 400 closed periods keep their times and notes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct PeriodStatus {
    /// The period's label, such as `2027-03-02`.
    pub period: String,
    /// The period's state.
    pub state: PeriodState,
    /// The `webhook-id` of the period's latest run. Only running the period with `again` changes this id.
    #[serde(default, skip_serializing_if = "is_default")]
    pub fire_id: Option<String>,
    /// The start of the time span that the period covers.
    #[serde(default, skip_serializing_if = "is_default")]
    pub start: Option<Timestamp>,
    /// The end of the time span that the period covers, exclusive.
    #[serde(default, skip_serializing_if = "is_default")]
    pub end: Option<Timestamp>,
    /// When the period failed or was closed.
    #[serde(default, skip_serializing_if = "is_default")]
    pub ended_at: Option<Timestamp>,
    /// Why the period failed.
    #[serde(default, skip_serializing_if = "is_default")]
    pub reason: Option<String>,
    /// Whether the period's work may already have been done, in part or in full.
    #[serde(default, skip_serializing_if = "is_default")]
    pub in_doubt: bool,
    /// When the next attempt starts, if the last attempt failed.
    #[serde(default, skip_serializing_if = "is_default")]
    pub retry_at: Option<Timestamp>,
    /// Why the period cannot run yet.
    #[serde(default, skip_serializing_if = "is_default")]
    pub waits_for: Option<PeriodWait>,
    /// The note of the person who resolved or ran the period, or xcron's reason for not running it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub note: String,
}

impl PeriodStatus {
    /// Creates a status without details. `period` is the label of a day, week or month, such as `2027-03-02`.
    pub fn new(period: String, state: PeriodState) -> Self {
        Self {
            period,
            state,
            fire_id: None,
            start: None,
            end: None,
            ended_at: None,
            reason: None,
            in_doubt: false,
            retry_at: None,
            waits_for: None,
            note: String::new(),
        }
    }

    pub fn is_open(&self) -> bool {
        matches!(self.state, PeriodState::Failed | PeriodState::Missed)
    }
}

/// Why a period cannot run yet.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct PeriodWait {
    /// The kind of wait: `parent` (a task in `needs`), `earlier_period`, `job_in_doubt`, `pause`, `calendar` (it has
    /// ended), `due_time` (the next one), `end` (of the period), `turn` (periods run one at a time), or `definition`
    /// (the task is deleted or has no `period`).
    pub cause: String,
    /// The id of the task in `needs` that blocks the period. Omitted until xcron has checked that task.
    #[serde(default, skip_serializing_if = "is_default")]
    pub task: Option<String>,
    /// The label of the blocking period. Omitted for a parent task that is deleted, is unreachable or has no `period`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub period: Option<String>,
}

impl PeriodWait {
    /// Returns a phrase that completes the sentence "It is waiting for ...". "It" is a period: the day, week or month
    /// that a run processes.
    pub fn phrase(&self, language: Language) -> String {
        // Name the blocking task if it is known, or else the blocking period of the same task. Without either, describe
        // the cause in general.
        match (self.cause.as_str(), &self.task, &self.period) {
            (_, Some(task), Some(period)) => language.t("task {}, period {}").with(task).with(period),
            (_, Some(task), None) => language
                .t("task {}, which is deleted, is unreachable or has no period")
                .with(task),
            // "In doubt" means that xcron cannot tell whether the job did its work.
            ("job_in_doubt", None, Some(period)) => language.t("the job of period {}, which is in doubt").with(period),
            (_, None, Some(period)) => language.t("the earlier period {}").with(period),
            ("parent", None, None) => language.t("the tasks that it needs"),
            // The task is deleted, or no longer has a `period`.
            ("definition", None, None) => language.t("a task with this id and a period"),
            ("pause", None, None) => language.t("the end of the pause"),
            ("calendar", None, None) => language.t("a later valid_until in its calendar"),
            ("due_time", None, None) => language.t("the next due time"),
            ("end", None, None) => language.t("the end of the period"),
            // The periods of a task run one at a time. This arm also covers unknown causes.
            _ => language.t("its turn"),
        }
        .into()
    }
}

/// The query string of a list of periods.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct PeriodQuery {
    /// Only periods in this state; repeat it for several.
    #[schemars(example = vec!["failed"])]
    #[serde(default, skip_serializing_if = "is_default")]
    pub state: Vec<PeriodState>,
    /// The maximum number of periods on a page, up to 1,000. Default: 50.
    #[schemars(example = 31)]
    #[serde(default, skip_serializing_if = "is_default")]
    pub page_size: Option<Bounded<1, 1_000>>,
    /// The `next_page_token` of the previous page, or any label or date: the list begins with that period.
    #[schemars(example = &"2100-03-31")]
    #[serde(default, skip_serializing_if = "is_default")]
    pub page_token: Option<String>,
}

/// A page of a task's periods.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct PeriodList {
    /// The periods, newest first.
    pub periods: Vec<PeriodStatus>,
    /// The label of the first period that the task must process.
    pub first: String,
    /// The number of the task's failed or missed periods, across all pages.
    pub open: u64,
    /// The `page_token` of the next page; null on the last one.
    pub next_page_token: Option<String>,
}

/// Runs a task now. `period`, `again`, `early` and `ignore_needs` are for tasks with `period`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
#[schemars(deny_unknown_fields, rename = "RunTaskRequest")]
pub struct RunPeriod {
    /// Return the new run's id and due time, at the cost of one more read. Defaults to `false`.
    #[serde(default)]
    pub identify: bool,
    /// The label of the period to run. Default: the oldest period that has failed or was missed.
    pub period: Option<String>,
    /// Run a period that has succeeded or was resolved once more, under a new `webhook-id`. Requires `note`.
    pub again: Option<bool>,
    /// Allow running a period that is not due yet, or has not ended.
    pub early: Option<bool>,
    /// Do not wait for the tasks in `needs`. Requires `note`.
    pub ignore_needs: Option<bool>,
    /// The reason for this run, which is stored with its period or its body, and in the audit log.
    pub note: Option<String>,
    /// JSON of up to 16 KiB that this run and its retries send instead of the task's body. The run processes no period,
    /// and does the work of no other run.
    #[serde(default, skip_serializing_if = "Patch::is_keep")]
    #[schemars(with = "RawJson")]
    pub body: Patch<RawJson>,
}

/// A request to close a period without a run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(deny_unknown_fields)]
pub struct ResolvePeriod {
    /// Why the period needs no run, in up to 256 characters.
    pub note: String,
}

/// An additional query parameter for listing tasks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PeriodFilter {
    /// Only tasks with `period`. Defaults to `false`.
    #[schemars(example = true)]
    pub with_period: Option<bool>,
}

impl crate::common::Page for PeriodList {
    type Item = PeriodStatus;

    fn next_page_token(&self) -> Option<&str> {
        self.next_page_token.as_deref()
    }

    fn into_items(self) -> Vec<PeriodStatus> {
        self.periods
    }
}
