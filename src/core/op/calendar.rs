//! The operations on a group's calendars. Logs contain all types in here: append-only. Instants are in milliseconds since the Unix
//! epoch.

use serde::{Deserialize, Serialize};

use crate::features::calendars::CalendarId;
use crate::task::Outset;
use xcron_schedule::BusinessDays;
use xcron_types::id::TaskKey;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CalendarOp {
    /// Changes the group's copy for the runs after `at_ms`, unless it has this version or a higher one.
    Set { update: CalendarUpdate, at_ms: u64 },
    /// Removes a deleted copy that no task names.
    Remove { id: CalendarId, version: u64 },
    /// Brings tasks up to date, unless the calendar has changed again.
    Move { seen: SeenCalendar, moves: Vec<Move> },
    /// Tells each alert rule that matches one of these tasks that the calendar expires.
    Warn {
        seen: SeenCalendar,
        tasks: Vec<TaskKey>,
        at_ms: u64,
    },
    /// Like [`Self::Warn`], for a calendar without `valid_until` whose holidays run out.
    WarnOfMissingYear {
        seen: SeenCalendar,
        tasks: Vec<TaskKey>,
        at_ms: u64,
    },
}

/// A version of a calendar in the directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CalendarUpdate {
    pub key: String,
    pub version: u64,
    /// `None`: it was deleted.
    pub days: Option<BusinessDays>,
}

/// The state of a group's copy for which an operation was decided.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeenCalendar {
    pub id: CalendarId,
    pub since_ms: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Move {
    pub key: TaskKey,
    /// The revision and the next due time for which this was decided.
    pub revision: u32,
    pub expected_ms: Option<u64>,
    pub next_due_ms: Option<u64>,
    pub moved_from_ms: u64,
    /// When the task expires, if nothing is due any more.
    pub expire_ms: u64,
}

/// What goes with an operation on one task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Terms {
    pub key: TaskKey,
    /// The operation has a due time by this calendar, and is not done if that has changed.
    pub calendar: Option<SeenCalendar>,
    /// For an operation that creates the task, with the time of the request.
    pub outset: Option<(Outset, u64)>,
}
