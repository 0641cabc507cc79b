//! The fields `needs` and `ledger` of a task.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::json::{Duration, Timestamp, is_default};

/// Makes each period wait for other tasks, until all their periods that overlap it have succeeded or been resolved.
/// For example, a month waits for all its days, and a day for all its hours.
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
