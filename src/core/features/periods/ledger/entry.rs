//! A ledger's record of one period that is waiting, running or failed.
//!
//! These types are stored, so their encoding is frozen. Times are in milliseconds since the Unix epoch.

use serde::{Deserialize, Serialize};

use crate::reason::Reason;
use crate::task::{FireKey, Outcome, PeriodRun};
use xcron_schedule::Day;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Entry {
    pub(crate) run: PeriodRun,
    /// The first date that the period covers. A business day also covers the days off directly before it.
    pub(crate) from: Day,
    /// The period's start and end times. Both are 0 for an imported period.
    pub(crate) span_ms: (u64, u64),
    /// The due time for which the period's run was created, or the time of the client request that created it.
    pub(crate) due_ms: u64,
    pub(crate) not_before_ms: u64,
    pub(crate) note: String,
    pub(crate) stage: Stage,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Stage {
    Waiting(ParentStatus),
    Live(FireKey),
    Failed(Outcome),
}

/// Whether the parent tasks in `needs` allow a waiting period to start.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ParentStatus {
    Unchecked,
    Met,
    /// A client passed `ignore_needs`, so the period does not wait for its parent tasks.
    Ignored,
    Unmet {
        task: String,
        unmet: Unmet,
        is_overdue: bool,
    },
}

/// Describes why a parent task blocks a period of its child. Also sent between nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unmet {
    /// The label of the parent's oldest required period that is not closed. `None` means that the parent is deleted, is
    /// unreachable or has no `period`.
    pub(crate) period: Option<String>,
    /// When the parent's blocking period is or was due. 0 if it was due long ago, or never will be.
    pub(crate) due_ms: u64,
}

impl Entry {
    /// When the period first came due, given its due time in the schedule. A retry or a late start moves `due_ms`, but must not
    /// make the period look young.
    pub(crate) fn due_ms_before_retries(&self, scheduled_ms: Option<u64>) -> u64 {
        match scheduled_ms {
            Some(scheduled_ms) if self.run.round == 0 => scheduled_ms.min(self.due_ms),
            _ => self.due_ms,
        }
    }

    /// Whether the period's start and end times are known. An export does not include them.
    pub(crate) fn has_start_and_end(&self) -> bool {
        self.end_ms() != 0
    }

    /// The time at which the period ends, or 0 for an imported period.
    pub(crate) fn end_ms(&self) -> u64 {
        let (_, end_ms) = self.span_ms;
        end_ms
    }

    /// Moves the period's start to `start_ms`. Its end moves too if it would otherwise lie before the start.
    pub(crate) fn move_start_to(&mut self, start_ms: u64) {
        self.span_ms = (start_ms, self.end_ms().max(start_ms));
    }

    /// Whether the entry is for a missed period. Missed periods normally have no entry, but a date that became a
    /// workday afterwards has one to hold its note.
    pub(crate) fn is_missed(&self) -> bool {
        self.failure().is_some_and(|failure| failure.reason == Reason::Missed)
    }

    pub(crate) fn failure(&self) -> Option<Outcome> {
        if let Stage::Failed(outcome) = self.stage {
            Some(outcome)
        } else {
            None
        }
    }

    /// The key of the period's latest run. A waiting period gets a placeholder key built from its due time.
    pub(crate) fn fire(&self) -> FireKey {
        match self.stage {
            Stage::Waiting(_) => self.run.fire(self.due_ms, 0),
            Stage::Live(fire) | Stage::Failed(Outcome { fire, .. }) => fire,
        }
    }
}
