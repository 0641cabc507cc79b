//! Requests and responses of `/v1/calendars`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::json::{Date, Timestamp};
use crate::named_enum;

/// Which days are business days.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CalendarDefinition {
    /// The days of the week that are not business days, such as `["FRI","SAT"]`. Default: `["SAT","SUN"]`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub weekend: Option<Vec<String>>,
    /// Dates that are not business days.
    #[serde(default)]
    pub holidays: Vec<Date>,
    /// Dates that are business days, although they are on the weekend.
    #[serde(default)]
    pub workdays: Vec<Date>,
    /// The last date for which the lists are complete. After it, only the weekend counts. xcron warns 30 days before.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub valid_until: Option<Date>,
}

/// A calendar of business days.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Calendar {
    /// The calendar's name, unique in its namespace.
    pub name: String,
    #[serde(flatten)]
    pub definition: CalendarDefinition,
    /// When the calendar was last changed. Absent in a dry run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub updated_at: Option<Timestamp>,
    /// Present from 30 days before `valid_until`, or, without that field, before a year for which the holidays have run out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
    /// After a write: the groups that have not confirmed it. Their tasks follow the old calendar until they have a leader.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unconfirmed_groups: Vec<u16>,
    /// In a dry run: what the write would change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub effect: Option<CalendarEffect>,
}

/// The calendars of a namespace.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CalendarList {
    /// Sorted by name.
    pub calendars: Vec<Calendar>,
}

/// The parameters of a write of a calendar.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CalendarQuery {
    /// Only validate the calendar, and list the runs that would move, appear or vanish. Defaults to `false`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(example = true)]
    pub dry_run: Option<bool>,
}

/// What a change of a calendar does to the runs of its tasks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CalendarEffect {
    /// How many of the calendar's pending tasks were examined.
    pub tasks: u64,
    /// One entry for each task and date, the earliest first.
    pub changes: Vec<RunChange>,
    /// There are more tasks or changes than a dry run covers.
    pub truncated: bool,
}

/// What happens to the runs of one task that belong to one date.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RunChange {
    /// The task's id.
    pub task: String,
    /// The date before any move, which identifies the runs. With `business_day`, the first of the month.
    pub date: Date,
    /// What happens to them.
    pub change: RunChangeKind,
    /// When the first of them is due now; null if they are `added`.
    pub from: Option<Timestamp>,
    /// When it would be due; null if they are `removed`.
    pub to: Option<Timestamp>,
}

named_enum! {
    /// `moved`, `added`, `removed`, or `kept`: the run would move into the past, so it keeps its time.
    pub enum RunChangeKind {
        /// It is due on another day.
        Moved = "moved",
        /// It was not due before.
        Added = "added",
        /// It is no longer due.
        Removed = "removed",
        /// It would move into the past, so it keeps its time.
        Kept = "kept",
        _ => Unknown,
    }
}
