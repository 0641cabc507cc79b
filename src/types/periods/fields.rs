//! The fields `period`, `needs` and `ledger` of a task.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::json::{Duration, Timestamp, is_default};
use crate::named_enum;

named_enum! {
    /// The length of a period.
    pub enum PeriodUnit {
        /// A calendar day, with a label such as `2027-03-02`.
        Day = "day",
        /// A business day of the task's calendar, with the days off before it. Labelled like a day.
        BusinessDay = "business_day",
        /// An ISO week, labelled `2027-W09`.
        Week = "week",
        /// A calendar month, with a label such as `2027-03`.
        Month = "month",
    }
}

/// Runs the task once for each day, business day, week or month. The schedule decides only when each period's run
/// starts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct PeriodPolicy {
    /// `day`, `business_day`, `week` or `month`, in the schedule's time zone. It cannot be changed.
    pub unit: PeriodUnit,
    /// Which period a run processes, from -31 to 0. With -1 (default), a daily run on 3 March processes 2 March. With
    /// 0, a run processes the latest period that has begun.
    #[serde(default, skip_serializing_if = "is_default")]
    pub offset: Option<i32>,
    /// The label of the first period to process, at most ten years back. Can be corrected until the task has opened its
    /// first period, that is, recorded it as due. Default: the period of the first due time.
    #[serde(default, skip_serializing_if = "is_default")]
    pub first: Option<String>,
    /// The maximum number of periods that one due time starts, for example after an outage, from 1 to 1,000. Older
    /// periods become `missed`. Default: 31.
    #[serde(default, skip_serializing_if = "is_default")]
    #[schemars(range(min = 1, max = 1_000))]
    pub catch_up: Option<u16>,
    /// Whether a period waits until all earlier periods have succeeded or been resolved. Default: `false`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub in_order: bool,
}

impl PeriodPolicy {
    pub fn new(unit: PeriodUnit) -> Self {
        Self {
            unit,
            offset: None,
            first: None,
            catch_up: None,
            in_order: false,
        }
    }
}

/// Makes each period wait for other tasks, until all their periods that share a date with it have succeeded or been
/// resolved. For example, a month waits for all its days.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Needs {
    /// The ids of 1 to 8 tasks of this namespace that have `period`.
    pub tasks: Vec<String>,
    /// Report the wait as a failure once both the waiting period and the period it needs have been due for this long.
    /// Default: `1h`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub alert_after: Option<Duration>,
}

/// The state of an exported task's periods, from which the imported task continues. Set by `xcron import`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct ExportedLedger {
    /// The label of the first period that the task must process.
    pub first: String,
    /// The label of the first period that the schedule has not reached yet.
    pub next: String,
    /// The end of the period before `next`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub end: Option<Timestamp>,
    /// A letter for each period from `first` on: `s` succeeded, `r` resolved, `m` missed, `u` unfinished, `a`
    /// unfinished after being run with `again`, `-` not opened (never recorded as due).
    pub states: String,
    /// If the task's next run was rescheduled: the new time, and the due time that it replaces.
    #[serde(default, skip_serializing_if = "is_default")]
    pub touched: Option<[Timestamp; 2]>,
    /// The time ranges in which the task ran without `period`, each as its first and last due time.
    #[serde(default, skip_serializing_if = "is_default")]
    pub ran_without_period: Vec<[Timestamp; 2]>,
    /// Past dates that need no run, because they were removed from the calendar's holidays only after they had passed.
    /// Only `POST /v1/tasks/{id}/import-ledger` reads this field.
    #[serde(default, skip_serializing_if = "is_default")]
    pub former_holidays: Vec<String>,
}
