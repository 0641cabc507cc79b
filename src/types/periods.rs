//! Periods: the fields `period` and `needs` of a task, and the routes of its ledger.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::json::Date;
use crate::json::invalid::Invalid;
use crate::json::object::JsonMembers;
use crate::json::{Bounded, Timestamp, is_default};
use crate::language::Language;
use crate::named_enum;
use crate::widened::Widened;

mod fields;

pub use fields::{ExportedLedger, Needs, PeriodPolicy, PeriodUnit};

/// The fields of a task that [`crate::task::Definition`] lacks, since a released struct gets no new ones.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct PeriodFields {
    /// Runs the task once for each day, business day, week or month.
    #[serde(default, skip_serializing_if = "is_default")]
    pub period: Option<PeriodPolicy>,
    /// The tasks whose periods come first. Requires `period`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub needs: Option<Needs>,
    /// The periods that an imported task has done. `xcron import` sets it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub ledger: Option<ExportedLedger>,
}

impl PeriodFields {
    pub const NAMES: [&str; 3] = ["period", "needs", "ledger"];

    pub fn new(period: Option<PeriodPolicy>, needs: Option<Needs>) -> Self {
        Self {
            period,
            needs,
            ledger: None,
        }
    }

    /// Takes them out of the members of a request.
    pub fn take(members: &mut JsonMembers<'_>) -> Result<Self, Invalid> {
        let own: Vec<_> = members
            .0
            .extract_if(.., |(name, _)| Self::NAMES.contains(&&**name))
            .collect();
        if own.is_empty() {
            Ok(Self::default())
        } else {
            crate::json::from_members(JsonMembers(own))
        }
    }
}

/// A task, or its definition, together with `period` and `needs`. Prefer [`crate::task::TaskSpec`] and [`crate::tasks::TaskInfo`].
pub type WithPeriod<T> = Widened<T, PeriodFields>;

named_enum! {
    /// `waiting`, `running`; `failed` and `missed`, which are open; `succeeded` and `resolved`, which are closed.
    pub enum PeriodState {
        /// It waits for its end, a due time, a parent or another period.
        Waiting = "waiting",
        /// Its run has begun, and has no outcome.
        Running = "running",
        /// Its run has failed or was cancelled.
        Failed = "failed",
        /// It has had no run.
        Missed = "missed",
        /// Its run was delivered.
        Succeeded = "succeeded",
        /// A person has closed it.
        Resolved = "resolved",
        _ => Unknown,
    }
}

/// One period of a task. A closed one has its details while it is among the newest 400.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct PeriodStatus {
    /// Its label, such as `2027-03-02`.
    pub period: String,
    /// Its state.
    pub state: PeriodState,
    /// The `webhook-id` of its latest round.
    #[serde(default, skip_serializing_if = "is_default")]
    pub fire_id: Option<String>,
    /// When it begins.
    #[serde(default, skip_serializing_if = "is_default")]
    pub start: Option<Timestamp>,
    /// When it ends, exclusively.
    #[serde(default, skip_serializing_if = "is_default")]
    pub end: Option<Timestamp>,
    /// When it has failed or was closed.
    #[serde(default, skip_serializing_if = "is_default")]
    pub ended_at: Option<Timestamp>,
    /// Why it has failed.
    #[serde(default, skip_serializing_if = "is_default")]
    pub reason: Option<String>,
    /// Its work may have been done, in part or in full.
    #[serde(default, skip_serializing_if = "is_default")]
    pub in_doubt: bool,
    /// The time of its next attempt, if the last one has failed.
    #[serde(default, skip_serializing_if = "is_default")]
    pub retry_at: Option<Timestamp>,
    /// What it waits for.
    #[serde(default, skip_serializing_if = "is_default")]
    pub waits_for: Option<PeriodWait>,
    /// What the person wrote who has resolved it or run it, or why xcron has not run it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub note: String,
}

impl PeriodStatus {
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

/// What a period waits for.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct PeriodWait {
    /// `parent`, `earlier_period`, `job_in_doubt`, `pause`, `due_time` (the next one), `end` (of the period), `turn`,
    /// or `definition` (the task is deleted or has no `period`).
    pub cause: String,
    /// The parent's id, once it has been asked.
    #[serde(default, skip_serializing_if = "is_default")]
    pub task: Option<String>,
    /// The period that is in the way. Omitted for a parent that is deleted, is unreachable or has no `period`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub period: Option<String>,
}

impl PeriodWait {
    /// Completes "It is waiting for".
    pub fn phrase(&self, language: Language) -> String {
        match (self.cause.as_str(), &self.task, &self.period) {
            (_, Some(task), Some(period)) => language.t("task {}, period {}").with(task).with(period),
            (_, Some(task), None) => language
                .t("task {}, which is deleted, is unreachable or has no period")
                .with(task),
            ("job_in_doubt", _, Some(period)) => language.t("the job of period {}, which is in doubt").with(period),
            (.., Some(period)) => language.t("the earlier period {}").with(period),
            ("parent", ..) => language.t("the tasks that it needs"),
            ("definition", ..) => language.t("a task with this id and a period"),
            ("pause", ..) => language.t("the end of the pause"),
            ("due_time", ..) => language.t("the next due time"),
            ("end", ..) => language.t("the end of the period"),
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
    #[schemars(example = ["failed"])]
    #[serde(default, skip_serializing_if = "is_default")]
    pub state: Vec<PeriodState>,
    /// The most periods on a page, up to 1,000. Default: 50.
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
    /// Newest first.
    pub periods: Vec<PeriodStatus>,
    /// The label of the first period that is owed.
    pub first: String,
    /// How many of all its periods are failed or missed.
    pub open: u64,
    /// Null on the last page.
    pub next_page_token: Option<String>,
}

/// Runs a task now. All fields but `identify` are for tasks with `period`.
// Sent between nodes: frozen.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
#[schemars(deny_unknown_fields, rename = "RunTaskRequest")]
pub struct RunPeriod {
    /// Identify the new run in the response, at the cost of one more read. Defaults to `false`.
    #[serde(default)]
    pub identify: bool,
    /// The period's label. Default: the oldest open period.
    pub period: Option<String>,
    /// Run a closed period once more, under a new `webhook-id`. Requires `note`.
    pub again: Option<bool>,
    /// Run a period that no due time has reached, or that has not ended.
    pub early: Option<bool>,
    /// Do not wait for the tasks in `needs`. Requires `note`.
    pub ignore_needs: Option<bool>,
    /// Why, for the ledger and the audit log.
    pub note: Option<String>,
}

/// A request to close a period without a run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(deny_unknown_fields)]
pub struct ResolvePeriod {
    /// Why it needs no run, in up to 256 characters.
    pub note: String,
}

/// Repeats the scheduled runs of a time range in the past, or runs the open periods that begin in it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(deny_unknown_fields, rename = "BackfillRequest")]
pub struct BackfillRange {
    /// The start of the range, inclusive. A date stands for its beginning in the task's time zone.
    pub from: DateOrTime,
    /// The end of the range, exclusive.
    pub to: DateOrTime,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(untagged)]
#[schemars(inline)]
pub enum DateOrTime {
    Time(Timestamp),
    Date(Date),
}

impl std::str::FromStr for DateOrTime {
    type Err = <Timestamp as std::str::FromStr>::Err;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        text.parse().map(Self::Date).or_else(|_| text.parse().map(Self::Time))
    }
}

impl<'de> Deserialize<'de> for DateOrTime {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?
            .parse()
            .map_err(serde::de::Error::custom)
    }
}

/// The further fields of the response to a backfill.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Backfilled {
    /// For a task with `period`: the labels of the periods that run.
    #[serde(default, skip_serializing_if = "is_default")]
    pub periods: Option<Vec<String>>,
    #[serde(flatten)]
    pub notes: crate::widened::Notes,
}

/// The further parameter of a list of tasks.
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

/// A page of tasks with their `period` and `needs`.
#[derive(Clone, Debug, Default, Deserialize)]
#[non_exhaustive]
pub struct TasksWithPeriod {
    pub tasks: Vec<WithPeriod<crate::tasks::Task>>,
    #[serde(default)]
    pub incomplete: Vec<crate::common::MissingGroup>,
}

/// The further field of a result notification.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct OfPeriod {
    /// The label of the run's period, if its task has `period`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub period: Option<String>,
}
