//! The fields `period`, `needs` and `ledger` of a task.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::json::{Duration, Timestamp, is_default};
use crate::named_enum;

named_enum! {
    /// The length of a period.
    pub enum PeriodUnit {
        /// Labelled `2027-03-02`.
        Day = "day",
        /// A business day of the task's calendar, with the days off before it. Labelled like a day.
        BusinessDay = "business_day",
        /// An ISO week, labelled `2027-W09`.
        Week = "week",
        /// Labelled `2027-03`.
        Month = "month",
    }
}

/// Runs the task once for each day, business day, week or month. The schedule only says when.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct PeriodPolicy {
    /// `day`, `business_day`, `week` or `month`, in the schedule's time zone. It cannot be changed.
    pub unit: PeriodUnit,
    /// The period of a due time: -1 (default) is the last before the one that contains its date, and 0 the last that has begun. Down to -31.
    #[serde(default, skip_serializing_if = "is_default")]
    pub offset: Option<i32>,
    /// The label of the first period that is owed, at most ten years back. It can be corrected until a period has been opened. Default: that of the first due time.
    #[serde(default, skip_serializing_if = "is_default")]
    pub first: Option<String>,
    /// How many periods one due time may start, from 1 to 1,000. Older ones become `missed`. Default: 31.
    #[serde(default, skip_serializing_if = "is_default")]
    pub catch_up: Option<u16>,
    /// Whether a period waits until all earlier ones are closed. Default: `false`.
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

/// Starts a period only when these tasks have closed each of their periods that shares a date with it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Needs {
    /// The ids of 1 to 8 tasks of this namespace that have `period`.
    pub tasks: Vec<String>,
    /// How long after both periods were due the wait alerts like a failure. Default: `1h`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub alert_after: Option<Duration>,
}

/// The ledger that an imported task continues. `xcron import` sets it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct ExportedLedger {
    /// The label of the first period that is owed.
    pub first: String,
    /// The label of the first that no due time has reached.
    pub next: String,
    /// When the period before that has ended.
    #[serde(default, skip_serializing_if = "is_default")]
    pub end: Option<Timestamp>,
    /// A letter for each period from `first` on: `s` succeeded, `r` resolved, `m` missed, `u` unfinished, `a` unfinished in a later round,
    /// `-` not opened.
    pub states: String,
    /// If its next run was rescheduled: the new time, and the due time that it replaces.
    #[serde(default, skip_serializing_if = "is_default")]
    pub touched: Option<[Timestamp; 2]>,
    /// The first and the last due time of each series of runs that the task has made without `period`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub ran_without_period: Vec<[Timestamp; 2]>,
    /// Unopened dates that are not owed, because the calendar lost their holidays only after they had passed. Only
    /// `POST /v1/tasks/{id}/import-ledger` reads this field.
    #[serde(default, skip_serializing_if = "is_default")]
    pub former_holidays: Vec<String>,
}
