//! The operation on a task's period ledger. These types are stored in the log, so they may only gain variants at the
//! end. Times are in milliseconds since the Unix epoch.

use serde::{Deserialize, Serialize};

use crate::features::periods::ledger::{Entry, ParentStatus, Ranges};
use crate::op::Stamp;
use xcron_types::id::TaskKey;
use xcron_types::limits::PERIODS_UNFINISHED_MAX;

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
    Open(DuePeriods, Option<ConsumedDueTimes>),
    /// Marks these periods and all unfinished ones as in doubt after a restore or an import, because the old cluster
    /// may have run them.
    PutInDoubt(DuePeriods),
    /// Starts periods because a client asked.
    Start(Vec<Entry>),
    Resolve(u32, String),
    /// Updates the status of the parent tasks for each listed period index.
    Parents(Vec<(u32, ParentStatus)>),
    /// Like [`Self::Open`], with the new periods run-length encoded, to keep a long catch-up small in the log.
    OpenRanges(Ranges, DuePeriods, Option<ConsumedDueTimes>),
    Review(Review),
}

impl Change {
    /// Records `periods` in the ledger, and leaves the schedule where it is.
    pub(crate) fn record_periods(periods: DuePeriods) -> Self {
        Self::Open(periods, None)
    }

    /// Whether the work of the missed periods may be done, given the ledger's number of entries after the change.
    pub(crate) fn puts_missed_in_doubt(&self, entry_count: usize) -> bool {
        match self {
            // A person may have run missed periods on the old cluster.
            Self::PutInDoubt(_) => true,
            // The periods in doubt that did not fit into the ledger were recorded as missed.
            Self::Review(review) => !review.in_doubt.is_empty() && entry_count >= PERIODS_UNFINISHED_MAX,
            _ => false,
        }
    }

    /// Whether the change only brings the ledger up to date, rather than serving a due time, a client or a parent task.
    pub(crate) fn is_maintenance(&self) -> bool {
        matches!(self, Self::PutInDoubt(_) | Self::Open(_, None) | Self::Review(_))
    }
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
    pub(crate) due_periods: DuePeriods,
    /// Whether the schedule has reached its `end_at`. If so, `due_periods.missed` includes the periods that can no
    /// longer run.
    pub(crate) has_ended: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DuePeriods {
    pub(crate) entries: Vec<Entry>,
    pub(crate) missed: Vec<u32>,
    /// The new values of the ledger's `next` and `end_ms`. `None` leaves them unchanged.
    pub(crate) new_position: Option<LedgerPosition>,
}

/// How far a task's schedule has advanced through its periods.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LedgerPosition {
    /// Index of the first period that no due time has reached.
    pub(crate) next: u32,
    /// The end of the period before `next`.
    pub(crate) end_ms: u64,
}

/// The schedule's due times, starting with `due_ms`, that an operation uses up when it creates the runs for their
/// periods.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ConsumedDueTimes {
    pub(crate) due_ms: u64,
    /// `None` if the schedule is past `due_ms` already, because a pause or an edit has queued a run for it.
    pub(crate) schedule_advance: Option<ScheduleAdvance>,
}

/// A move of the schedule past one or more due times.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ScheduleAdvance {
    pub(crate) passed_count: u64,
    pub(crate) next_due_ms: Option<u64>,
}
