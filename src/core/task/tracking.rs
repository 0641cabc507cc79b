//! What a task remembers so that each run is done once, or someone is told (doc/decisions/060-run-tracking.md).
//!
//! All types in here are stored: frozen. Instants are in milliseconds since the Unix epoch.

use std::ops::Deref;

use serde::{Deserialize, Serialize};

use crate::task::fire::{FireKey, RunRef};
use crate::task::outcome::Outcome;
use xcron_types::failures::ResolvedBy;
use xcron_types::limits::{EXECUTIONS_KEPT, HOLDERS_MAX, STOPPING_MS_MAX};

/// Takes no bytes for a task that was never edited, and has had no job and no failure.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tracking(Option<Box<Tracked>>);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Tracked {
    /// Runs of this and of all later revisions derive their ids from it. `None`: each from its own.
    pub(crate) id_revision: Option<u32>,
    pub(crate) shared_due: Option<SharedDue>,
    /// Due times that were skipped or run before they came. Each due time that passes cuts them to `SPENT_DUES_MAX`.
    pub(crate) spent_ms: Vec<u64>,
    /// A pause or a job holds runs that it did not hold in release 0.2.0. Due indexes of that release still have them.
    pub(crate) holds_all: bool,
    /// The keys of the latest requests for a manual run, each with the number of its fire; at most `ANSWERED_KEPT`.
    pub manual_runs: Vec<(u128, u32)>,
    /// Oldest first.
    pub executions: Vec<Execution>,
    /// Oldest first; at most `FAILED_KEPT`.
    pub resolutions: Vec<Resolution>,
    /// What the edit that made the present revision has done to runs.
    pub notes: Vec<String>,
    /// The open failures whose redrive has no outcome yet.
    pub redriven: Vec<Outcome>,
}

static EMPTY: Tracked = Tracked {
    id_revision: None,
    shared_due: None,
    spent_ms: Vec::new(),
    holds_all: false,
    manual_runs: Vec::new(),
    executions: Vec::new(),
    resolutions: Vec::new(),
    notes: Vec::new(),
    redriven: Vec::new(),
};

/// The next due time has survived a change of the schedule. An attempt that was in flight knows only the old schedule.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SharedDue {
    /// The first revision with the new schedule.
    pub(crate) revision: u32,
    /// The due time that follows in the new schedule.
    pub(crate) following_ms: Option<u64>,
}

/// One receiver's work on a long job. It can outlast the run's outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Execution {
    pub run: RunRef,
    pub fire: FireKey,
    /// The last attempt of its job, once that has ended.
    pub(crate) attempt: u16,
    /// The hash of the claimant, and the fence that it was given.
    pub(crate) claim: Option<(u128, u64)>,
    /// How long each report extends its hold.
    pub(crate) silence_ms: u64,
    pub(crate) deadline_ms: u64,
    /// It has lost its heartbeat, and has sent no final report.
    pub(crate) is_in_doubt: bool,
    pub status: ExecutionStatus,
}

/// Append-only.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ExecutionStatus {
    /// It has the claim of a running job.
    Running,
    /// It has lost its heartbeat, and may go on if it reports again.
    Silent,
    /// It has reported again.
    Resumed {
        until_ms: u64,
    },
    /// It was silent when a run began that it would have held back.
    Superseded,
    /// It must stop, and may not have yet.
    Stopping {
        until_ms: u64,
        limit_ms: u64,
    },
    Ended,
}

/// Why a failure is no longer open.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Resolution {
    pub run: RunRef,
    pub by: ResolvedBy,
    pub at_ms: u64,
    pub note: String,
}

impl Deref for Tracking {
    type Target = Tracked;

    fn deref(&self) -> &Tracked {
        self.0.as_deref().unwrap_or(&EMPTY)
    }
}

impl Tracking {
    pub(crate) fn edit(&mut self, edit: impl FnOnce(&mut Tracked)) {
        let mut tracked = self.0.take().map_or_else(|| EMPTY.clone(), |tracked| *tracked);
        edit(&mut tracked);
        self.0 = (tracked != EMPTY).then(|| Box::new(tracked));
    }

    pub(crate) fn edit_executions(&mut self, edit: impl FnMut(&mut Execution)) {
        self.0
            .iter_mut()
            .flat_map(|tracked| &mut tracked.executions)
            .for_each(edit);
    }
}

impl Tracked {
    /// The revision in the ids of the runs that `revision` starts.
    pub fn id_revision(&self, revision: u32) -> u32 {
        self.id_revision.map_or(revision, |first| first.min(revision))
    }

    /// The executions that count for `overlap` and their flow although their job has ended.
    pub fn holders(&self) -> impl Iterator<Item = &Execution> {
        self.executions
            .iter()
            .filter(|execution| execution.holds_until_ms().is_some())
    }

    pub fn resolution(&self, run: RunRef) -> Option<&Resolution> {
        self.resolutions.iter().rfind(|resolution| resolution.run == run)
    }

    /// Forgets the oldest executions that hold nothing, those in doubt last.
    pub(crate) fn add(&mut self, execution: Execution) {
        self.executions.push(execution);
        if self.holders().count() > HOLDERS_MAX
            && let Some(oldest) = self.executions.iter_mut().find(|old| old.holds_until_ms().is_some())
        {
            oldest.status = ExecutionStatus::Ended;
        }
        let is_idle =
            |(_, old): &(usize, &Execution)| old.status != ExecutionStatus::Running && old.holds_until_ms().is_none();
        loop {
            let idle = self.executions.iter().enumerate().filter(is_idle);
            let oldest = idle.clone().min_by_key(|(_, old)| old.is_in_doubt);
            let Some((place, _)) = oldest.filter(|_| idle.count() > EXECUTIONS_KEPT) else {
                return;
            };
            self.executions.remove(place);
        }
    }
}

impl Execution {
    pub fn holds_until_ms(&self) -> Option<u64> {
        match self.status {
            ExecutionStatus::Resumed { until_ms } | ExecutionStatus::Stopping { until_ms, .. } => Some(until_ms),
            _ => None,
        }
    }

    pub fn is_stopping(&self) -> bool {
        matches!(self.status, ExecutionStatus::Stopping { .. })
    }

    pub(crate) fn is_resumed(&self) -> bool {
        matches!(self.status, ExecutionStatus::Resumed { .. })
    }

    pub(crate) fn claimant(&self) -> Option<u128> {
        self.claim.map(|(claimant, _)| claimant)
    }

    /// Its status if it must stop, and was at work at `at_ms`.
    pub(crate) fn stopping(&self, at_ms: u64) -> ExecutionStatus {
        let limit_ms = match self.status {
            ExecutionStatus::Stopping { limit_ms, .. } => limit_ms,
            _ => at_ms.saturating_add(STOPPING_MS_MAX),
        };
        let until_ms = at_ms.saturating_add(self.silence_ms).min(limit_ms);
        ExecutionStatus::Stopping { until_ms, limit_ms }
    }

    /// Another execution has begun in its place.
    pub(crate) fn supersede(&mut self, at_ms: u64) {
        self.status = match self.status {
            ExecutionStatus::Silent => ExecutionStatus::Superseded,
            ExecutionStatus::Resumed { .. } => self.stopping(at_ms),
            other => other,
        };
    }
}
