//! The operations on the calendars that a Raft group has copied from the cluster settings. These types are stored in
//! the log, so they may only gain variants at the end. Times are in milliseconds since the Unix epoch.

use serde::{Deserialize, Serialize};

use crate::features::calendars::CalendarId;
use crate::task::InitialState;
use xcron_schedule::BusinessDays;
use xcron_types::id::TaskKey;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CalendarOp {
    /// Updates this Raft group's copy of a calendar from the cluster settings, effective for runs after `at_ms`.
    /// Ignored if the copy already has this version or a higher one.
    Set { update: CalendarUpdate, at_ms: u64 },
    /// Removes this Raft group's copy of a deleted calendar that no task uses any more.
    Remove { id: CalendarId, version: u64 },
    /// Updates tasks' next due times after a calendar change. Ignored if the calendar has changed again.
    Move { seen: SeenCalendar, moves: Vec<Move> },
    /// Raises a "calendar expires" event for each alert rule that matches one of `tasks`.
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

/// One version of a calendar, as stored in the directory (the replicated cluster settings).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CalendarUpdate {
    pub key: String,
    pub version: u64,
    /// The calendar's new content. `None` means that the calendar was deleted.
    pub days: Option<BusinessDays>,
}

/// Identifies the version of a group's calendar that the leader used for a decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeenCalendar {
    pub id: CalendarId,
    pub since_ms: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Move {
    pub key: TaskKey,
    /// The task revision that the leader saw. The move applies only if this and the next due time, `expected_ms`, still
    /// match.
    pub revision: u32,
    pub expected_ms: Option<u64>,
    pub next_due_ms: Option<u64>,
    pub moved_from_ms: u64,
    /// When the task expires, if nothing is due any more.
    pub expire_ms: u64,
}

/// A calendar precondition and an initial state that accompany an operation on one task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Preconditions {
    pub key: TaskKey,
    /// The calendar version from which the operation's due time was computed. The operation is rejected if the calendar
    /// has changed.
    pub calendar: Option<SeenCalendar>,
    /// The task's initial state and the time of the request, if the operation creates the task.
    pub outset: Option<(InitialState, u64)>,
}
