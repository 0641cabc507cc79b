//! The operation on a task's ledger. Logs contain all types in here: append-only. Instants are in milliseconds since the Unix epoch.

use serde::{Deserialize, Serialize};

use crate::features::periods::ledger::{Entry, Parents, Ranges};
use crate::op::Stamp;
use xcron_types::id::TaskKey;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeriodOp {
    pub(crate) key: TaskKey,
    /// The task's revision and the ledger's version for which this was decided.
    pub(crate) seen: (u32, u32),
    pub(crate) stamp: Stamp,
    pub(crate) change: Change,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Change {
    /// What due times, or a change of the calendar, have opened.
    Open(Opened, Option<Tick>),
    /// Puts these periods and all unfinished ones in doubt, after a restore or an import.
    Doubt(Opened),
    /// Starts periods because a client asked.
    Start(Vec<Entry>),
    Resolve(u32, String),
    /// What the parents have said about these periods.
    Parents(Vec<(u32, Parents)>),
    /// Like [`Self::Open`], with the entries packed.
    OpenRanges(Ranges, Opened, Option<Tick>),
    Review(Review),
}

/// The changes to an upgraded ledger after an edit, a resume, a calendar change or the end of the schedule.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Review {
    /// The periods that a later `first` closes.
    pub(crate) skipped: Vec<u32>,
    /// The periods that the task may have done while it had no `period`.
    pub(crate) in_doubt: Vec<Entry>,
    /// The past dates that were added to the calendar's `workdays`.
    pub(crate) late_workdays: Vec<Entry>,
    pub(crate) opened: Opened,
    /// `end_at` has come, and the periods that it cuts off are among the missed ones.
    pub(crate) has_ended: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Opened {
    pub(crate) entries: Vec<Entry>,
    pub(crate) missed: Vec<u32>,
    /// The ledger's new `next` and `end_ms`.
    pub(crate) reached: Option<(u32, u64)>,
}

/// Due times that have come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Tick {
    pub(crate) due_ms: u64,
    /// Their number, and the next one. `None` for a due time that a pause or an edit has made a live fire.
    pub(crate) advance: Option<(u64, Option<u64>)>,
}
