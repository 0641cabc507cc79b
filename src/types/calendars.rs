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
    /// The last date that `holidays` and `workdays` cover. Later runs wait until the calendar is extended.
    /// xcron warns 30 days in advance.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub valid_until: Option<Date>,
}

/// A calendar of business days.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Calendar {
    /// The calendar's name, unique in its namespace.
    pub name: String,
    #[serde(flatten)]
    pub definition: CalendarDefinition,
    /// When the calendar was last changed. Absent in a dry run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub updated_at: Option<Timestamp>,
    /// A warning that the calendar is running out of dates. Appears 30 days before `valid_until`, or, without that
    /// field, before the first year that has no holidays left.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
    /// After a write: the groups that have not confirmed the change yet. Their tasks follow the old calendar until the
    /// group has a leader.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unconfirmed_groups: Vec<u16>,
    /// In a dry run: what the write would change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub effect: Option<CalendarEffect>,
    /// The `--owner` of the `xcron apply` that manages it. Omitted if it has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "String")]
    pub owner: Option<String>,
    /// Effects of a write that you may not expect, in sentences. Omitted if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
}

/// The calendars of a namespace.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CalendarList {
    /// The calendars, sorted by name.
    pub calendars: Vec<Calendar>,
}

/// The query parameters for creating or replacing a calendar.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CalendarQuery {
    /// Only validate the calendar, and list the runs that would move, appear or vanish. Defaults to `false`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(example = true)]
    pub dry_run: Option<bool>,
}

/// How a calendar change would affect the runs of the tasks that use the calendar.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CalendarEffect {
    /// How many of the calendar's pending tasks were examined.
    pub tasks: u64,
    /// One entry for each task and date, the earliest first.
    pub changes: Vec<RunChange>,
    /// Whether the result is incomplete, because there are more tasks or changes than a dry run covers.
    pub truncated: bool,
}

/// How a calendar change would affect one task's runs on one date.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RunChange {
    /// The task's id.
    pub task: String,
    /// The runs' original date, before any move to a business day. With `business_day`, the first of the month.
    pub date: Date,
    /// Whether the runs would be moved, added, removed or kept.
    pub change: RunChangeKind,
    /// When the date's first run is due under the current calendar; null if the runs are `added`.
    pub from: Option<Timestamp>,
    /// When the date's first run would be due under the new calendar; null if the runs are `removed`.
    pub to: Option<Timestamp>,
}

named_enum! {
    /// How a calendar change affects a run: `moved`, `added`, `removed` or `kept`. A `kept` run would have moved into
    /// the past, so it keeps its time.
    pub enum RunChangeKind {
        /// The run moves to another day.
        Moved = "moved",
        /// The run exists only under the new calendar.
        Added = "added",
        /// The run exists only under the old calendar.
        Removed = "removed",
        /// The run would move into the past, so it keeps its time.
        Kept = "kept",
        _ => Unknown,
    }
}
