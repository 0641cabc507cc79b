//! The operation on a task's period ledger. These types are stored in the log, so they may only gain variants at the
//! end. Times are in milliseconds since the Unix epoch.

use serde::{Deserialize, Serialize};

use crate::features::periods::ledger::{Entry, Parents, Ranges};
use crate::op::Stamp;
use xcron_types::id::TaskKey;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeriodOp {
    pub(crate) key: TaskKey,
    /// The task revision and ledger version that the leader saw. The operation is rejected if either has changed.
    pub(crate) seen: (u32, u32),
    pub(crate) stamp: Stamp,
    pub(crate) change: Change,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Change {
    /// Creates runs for periods, or marks them as missed, because due times have come or the calendar has changed.
    Open(Opened, Option<Tick>),
    /// Marks these periods and all unfinished ones as in doubt after a restore or an import, because the old cluster
    /// may have run them.
    Doubt(Opened),
    /// Starts periods because a client asked.
    Start(Vec<Entry>),
    Resolve(u32, String),
    /// Updates the status of the parent tasks for each listed period index.
    Parents(Vec<(u32, Parents)>),
    /// Like [`Self::Open`], with the new periods run-length encoded, to keep a long catch-up small in the log.
    OpenRanges(Ranges, Opened, Option<Tick>),
    Review(Review),
}

/// The changes that the leader has computed for a task's period ledger after an edit, a resume, a calendar change or
/// the end of the schedule.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Review {
    /// The periods to mark as resolved because a later `period.first` skips them.
    pub(crate) skipped: Vec<u32>,
    /// The periods that the task may have done while it had no `period`.
    pub(crate) in_doubt: Vec<Entry>,
    /// The past dates that were added to the calendar's `workdays`.
    pub(crate) late_workdays: Vec<Entry>,
    pub(crate) opened: Opened,
    /// Whether the schedule has reached its `end_at`. If so, `opened.missed` includes the periods that can no longer
    /// run.
    pub(crate) has_ended: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Opened {
    pub(crate) entries: Vec<Entry>,
    pub(crate) missed: Vec<u32>,
    /// The new values of the ledger's `next` and `end_ms`. `None` leaves them unchanged.
    pub(crate) reached: Option<(u32, u64)>,
}

/// The schedule's due times, starting with `due_ms`, that an operation uses up when it creates the runs for their
/// periods.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Tick {
    pub(crate) due_ms: u64,
    /// The number of due times consumed, and the schedule's next due time. `None` if a pause or an edit has already
    /// turned `due_ms` into a stored, unfinished run.
    pub(crate) advance: Option<(u64, Option<u64>)>,
}
