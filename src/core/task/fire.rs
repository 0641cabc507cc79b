//! The fires of a task without an outcome: their identity, and what they wait for.

use serde::{Deserialize, Serialize};

use crate::reason::Reason;
use xcron_schedule::period::Unit;
use xcron_types::id::{FireId, TaskKey};
use xcron_types::v1 as api;

/// What started a fire. It is stored, and part of the identity of a fire: append-only.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Trigger {
    /// The task's schedule.
    #[default]
    Schedule,
    /// A client's `/run`.
    Manual,
    /// A client's `/backfill`: a due time of the past once more.
    Backfill,
    /// A client sends a failed fire again. It keeps the id of that fire.
    Redrive(Origin),
    /// The outcome of another fire of the task, which `on_result` is told of.
    Result,
    /// The task's ledger.
    Period(PeriodRun),
    /// A client's `/run` with a body (`run_body.rs`).
    OwnBody,
}

/// Stands for [`Trigger::OwnBody`] in the id of a run. The numbers below it are left to the units of periods.
const OWN_BODY_IN_ID: u8 = 32;

/// One round of one period. Its id depends on nothing else, except the task's. Stored: frozen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PeriodRun {
    pub(crate) unit: Unit,
    pub(crate) index: u32,
    /// 0 for the first.
    pub(crate) round: u32,
    pub(crate) by: StartedBy,
}

/// Stored: append-only.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum StartedBy {
    Schedule,
    Manual,
    Backfill,
    Redrive,
}

impl PeriodRun {
    pub fn label(self) -> String {
        self.unit.label(self.index)
    }

    pub(crate) fn fire(self, due_ms: u64, number: u32) -> FireKey {
        FireKey {
            due_ms,
            trigger: Trigger::Period(self),
            number,
        }
    }
}

/// The parts of a failed fire's id that its redrive does not share. Stored: append-only.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Origin {
    /// The revision of the task that was fired.
    pub revision: u32,
    /// Trigger and number, if the schedule has not started it ([`FireId::new`]).
    pub beside: Option<(u8, u32)>,
}

impl From<Trigger> for api::Trigger {
    fn from(trigger: Trigger) -> Self {
        match trigger {
            Trigger::Schedule => Self::Schedule,
            Trigger::Manual | Trigger::OwnBody => Self::Manual,
            Trigger::Backfill => Self::Backfill,
            Trigger::Redrive(_) => Self::Redrive,
            Trigger::Result => Self::Result,
            Trigger::Period(run) => [Self::Schedule, Self::Manual, Self::Backfill, Self::Redrive][run.by as usize],
        }
    }
}

impl Trigger {
    /// The name in the API and in the callback's headers.
    pub fn name(self) -> &'static str {
        api::Trigger::from(self).name()
    }

    pub fn period(self) -> Option<PeriodRun> {
        if let Self::Period(run) = self { Some(run) } else { None }
    }

    /// Whether a due time has started it.
    pub(crate) fn is_scheduled(self) -> bool {
        api::Trigger::from(self) == api::Trigger::Schedule
    }

    /// Whether the fire delays no due time of the schedule.
    pub fn is_aside(self) -> bool {
        self.is_replay() || self == Self::Result
    }

    pub(crate) fn is_redrive(self) -> bool {
        matches!(self, Self::Redrive(_))
    }

    /// Whether it repeats a due time of the past, or has its own body. Such fires have a limit of their own, and never
    /// take the place of a due time.
    pub fn is_replay(self) -> bool {
        matches!(self, Self::Backfill | Self::Redrive(_) | Self::OwnBody)
    }
}

/// Identifies a fire within one revision of a task.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct FireKey {
    /// The due time, in milliseconds since the Unix epoch.
    pub due_ms: u64,
    pub trigger: Trigger,
    /// 0 for the schedule; for all others their number, from 1, because two may have the same due time.
    pub number: u32,
}

/// Identifies a run within its task, as its id does: a redrive is the same run. Stored: frozen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunRef {
    pub(crate) due_ms: u64,
    origin: Origin,
}

impl RunRef {
    pub(crate) fn revision(self) -> u32 {
        self.origin.revision
    }

    pub(crate) fn is_scheduled(self) -> bool {
        self.origin.beside.is_none()
    }

    pub(crate) fn is_backfill(self) -> bool {
        matches!(self.origin.beside, Some((2, _)))
    }

    pub(crate) fn has_own_body(self) -> bool {
        matches!(self.origin.beside, Some((OWN_BODY_IN_ID, _)))
    }

    /// Whether the run does the work since `{{last_success}}`, like every other such run of its task.
    pub(crate) fn continues_last_success(self) -> bool {
        !self.is_backfill() && !self.has_own_body()
    }

    /// The fire that began this run, unlike those of its redrives. Not for periods and notifications.
    pub(crate) fn first_fire(self) -> FireKey {
        let (trigger, number) = match self.origin.beside {
            None => (Trigger::Schedule, 0),
            Some((_, number)) if self.is_backfill() => (Trigger::Backfill, number),
            Some((_, number)) if self.has_own_body() => (Trigger::OwnBody, number),
            Some((_, number)) => (Trigger::Manual, number),
        };
        FireKey {
            due_ms: self.due_ms,
            trigger,
            number,
        }
    }

    /// The `webhook-id`.
    pub fn id(self, task: TaskKey) -> FireId {
        FireId::new(task, self.origin.revision, self.due_ms, self.origin.beside)
    }
}

impl FireKey {
    /// The id of the fire: the same for each of its attempts, and different from that of every other fire. A redrive has the id of
    /// the failed fire, so that a target that has handled it after all ignores the redrive.
    pub fn id(&self, task: TaskKey, revision: u32) -> FireId {
        self.run(revision).id(task)
    }

    /// `revision` is the one in its id.
    pub fn run(&self, revision: u32) -> RunRef {
        RunRef {
            due_ms: self.trigger.period().map_or(self.due_ms, |_| 0),
            origin: self.origin(revision),
        }
    }

    /// Whether it is a backfill, or the redrive of one.
    pub fn is_backfill(&self) -> bool {
        self.run(0).is_backfill()
    }

    /// Whether it is a run with its own body, or the redrive of one.
    pub fn has_own_body(&self) -> bool {
        self.run(0).has_own_body()
    }

    pub(super) fn origin(&self, revision: u32) -> Origin {
        let beside = match self.trigger {
            Trigger::Schedule => None,
            // The numbers are part of the id: append-only.
            Trigger::Manual => Some((1, self.number)),
            Trigger::Backfill => Some((2, self.number)),
            Trigger::Result => Some((3, self.number)),
            Trigger::OwnBody => Some((OWN_BODY_IN_ID, self.number)),
            Trigger::Redrive(origin) => return origin,
            Trigger::Period(run) => {
                return Origin {
                    revision: run.round,
                    beside: Some((3 + (run.unit as u8).max(1), run.index)),
                };
            }
        };
        Origin { revision, beside }
    }

    /// The redrive of this fire, which was one of `revision`.
    #[must_use]
    pub fn again(&self, revision: u32, number: u32) -> Self {
        Self {
            due_ms: self.due_ms,
            trigger: Trigger::Redrive(self.origin(revision)),
            number,
        }
    }

    /// The fire of the schedule at this instant.
    pub fn scheduled(due_ms: u64) -> Self {
        Self {
            due_ms,
            ..Self::default()
        }
    }
}

/// A fire without a final outcome. The schedule has advanced past it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LiveFire {
    pub fire: FireKey,
    /// Number of the due time in the task, from 1; 0 for a fire that the schedule has not started.
    pub run: u64,
    /// Attempts made so far. For a claimed fire, none of them has sent a byte.
    pub attempts: u16,
    pub phase: Phase,
}

/// What a live fire waits for. Stored: append-only.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// Its first attempt, from this instant on.
    Queued {
        /// Milliseconds since the Unix epoch.
        at_ms: u64,
    },
    /// Its next attempt, because the latest one has failed.
    Retrying {
        /// When the next attempt is due, in milliseconds since the Unix epoch.
        at_ms: u64,
        /// Why the latest attempt failed.
        reason: Reason,
        /// Whether a byte of the latest attempt may have been sent.
        is_sent: bool,
    },
    /// The report of its only attempt.
    Claimed {
        /// The leadership that may make the attempt; no other one ever does.
        generation: u64,
        /// When it was claimed, in milliseconds since the Unix epoch.
        at_ms: u64,
    },
    /// The final report of its long job, which [`crate::task::TaskJobs`] has.
    Running {
        /// When the job is overdue without a report, in milliseconds since the Unix epoch.
        at_ms: u64,
    },
}

impl LiveFire {
    /// Whether its only attempt may have been made.
    pub fn is_claimed(&self) -> bool {
        matches!(self.phase, Phase::Claimed { .. })
    }

    /// Whether a receiver has accepted it as a long job.
    pub fn is_running(&self) -> bool {
        matches!(self.phase, Phase::Running { .. })
    }

    /// When the leader has to look at it.
    pub fn at_ms(&self) -> u64 {
        match self.phase {
            Phase::Queued { at_ms }
            | Phase::Retrying { at_ms, .. }
            | Phase::Claimed { at_ms, .. }
            | Phase::Running { at_ms } => at_ms,
        }
    }

    /// Whether a byte of the latest attempt may have been sent.
    pub fn is_sent(&self) -> bool {
        match self.phase {
            Phase::Queued { .. } => false,
            Phase::Retrying { is_sent, .. } => is_sent,
            Phase::Claimed { .. } | Phase::Running { .. } => true,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_redrive_keeps_the_id_and_every_other_fire_has_its_own() {
        let task = TaskKey([7; 16]);
        let beside = |trigger| FireKey {
            trigger,
            number: 3,
            ..FireKey::scheduled(5)
        };
        let fires = [
            FireKey::scheduled(5),
            beside(Trigger::Manual),
            beside(Trigger::Backfill),
        ];
        let ids = fires.map(|fire| fire.id(task, 1));
        assert!(ids[0] != ids[1] && ids[1] != ids[2] && ids[0] != ids[2]);
        for (fire, id) in fires.into_iter().zip(ids) {
            let again = fire.again(1, 8);
            assert_eq!((again.id(task, 2), again.trigger.name()), (id, "redrive"));
            assert_eq!(again.again(2, 9).id(task, 3), id, "also if the redrive has failed");
            assert_ne!(again, again.again(2, 9));
        }
    }
}
