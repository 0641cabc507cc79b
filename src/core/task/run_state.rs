//! Derives the current state of a run that has an outcome. Every response takes a run's state from here.
//!
//! An outcome never changes its verdict, but its run goes on. The first row that applies gives the state:
//!
//! | The run | State |
//! |---|---|
//! | was delivered | `succeeded`, or `repaired` if by a manual retry |
//! | was cancelled in advance, and its due time came back | that of the later run |
//! | was closed by a person | `resolved` |
//! | reported success too late | `succeeded` |
//! | had its work done by a retry or another run | `repaired` |
//! | is being retried | `running` or `retrying` |
//! | has a job that was told to stop | `stopping` |
//! | is no longer open, and its resolution was evicted | `closed` |
//! | may have done its work | `in_doubt` |
//! | otherwise | the verdict of its latest outcome |
//!
//! For example, a run fails, a retry fails too, and a second retry succeeds. All three outcomes are then `repaired`,
//! and the first two are *superseded*, so that a count includes the run once.

use serde::{Deserialize, Serialize};

use crate::features::periods::ledger::Mark;
use crate::task::tracking::Resolution;
use crate::task::{Outcome, TaskState, Verdict};
use xcron_types::limits::FAILED_KEPT;
use xcron_types::v1::{ResolvedBy, RunState, Trigger};

/// A run's state, as seen from one of its outcomes. Sent between nodes, so the format is frozen.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunStanding {
    pub state: RunState,
    /// Whether another outcome stands for the run.
    pub is_superseded: bool,
    pub resolution: Option<Resolution>,
}

impl RunStanding {
    /// The standing of a run whose failure is closed.
    pub fn of_resolution(resolution: Resolution) -> Self {
        let state = match resolution.by {
            ResolvedBy::Person => RunState::Resolved,
            ResolvedBy::LateSuccess => RunState::Succeeded,
            _ => RunState::Repaired,
        };
        Self {
            state,
            is_superseded: resolution.by == ResolvedBy::Redrive,
            resolution: Some(resolution),
        }
    }
}

impl From<RunState> for RunStanding {
    fn from(state: RunState) -> Self {
        Self {
            state,
            is_superseded: false,
            resolution: None,
        }
    }
}

impl Outcome {
    /// The run's state if nothing has happened since this outcome.
    pub fn own_state(&self) -> RunState {
        match self.verdict {
            Verdict::Delivered if self.is_of_manual_retry() => RunState::Repaired,
            verdict if verdict != Verdict::Delivered && self.is_in_doubt() => RunState::InDoubt,
            verdict => verdict.into(),
        }
    }

    pub fn is_of_manual_retry(&self) -> bool {
        Trigger::from(self.fire.trigger) == Trigger::Redrive
    }

    /// Whether this is a manual retry that ended before its first attempt, and so left its run as it was.
    fn is_unsent_retry(&self) -> bool {
        self.is_of_manual_retry() && self.attempts == 0
    }
}

impl TaskState {
    /// The current state of the run that had the outcome `ended`.
    pub fn standing(&self, ended: &Outcome) -> RunStanding {
        if let Some(rescheduled) = self.later_outcome_of_due_time(ended) {
            return RunStanding {
                is_superseded: true,
                ..self.standing(rescheduled)
            };
        }
        if !ended.is_undone() {
            return ended.own_state().into();
        }

        let latest = self.latest_outcome(ended);
        let mut standing = match self.tracking.resolution(ended.run()) {
            Some(resolution) => RunStanding::of_resolution(resolution.clone()),
            None => self
                .standing_of_closed_period(ended)
                .unwrap_or_else(|| self.state_without_resolution(&latest).into()),
        };
        standing.is_superseded |= latest.fire != ended.fire || ended.is_unsent_retry();
        standing
    }

    /// The outcome of the due time that `ended` cancelled in advance, if a later edit has brought that due time back.
    fn later_outcome_of_due_time(&self, ended: &Outcome) -> Option<&Outcome> {
        if ended.verdict != Verdict::Cancelled || ended.is_undone() {
            return None;
        }

        let mut attempted = self.outcomes.iter().filter(|later| later.attempts > 0);
        attempted.rfind(|later| later.fire.trigger.is_scheduled() && later.fire.due_ms == ended.fire.due_ms)
    }

    /// The newest outcome that the task remembers of the run that had the outcome `ended`. If that is `ended`, the
    /// task's copy is returned, because a late report may have changed it.
    fn latest_outcome(&self, ended: &Outcome) -> Outcome {
        let order = |outcome: &Outcome| (!outcome.is_unsent_retry(), outcome.at_ms, outcome.fire.number);

        // A range has only estimates of its failures' times, so they cannot be ordered.
        let failure = self.open_failures().get(ended.run());
        let exact = failure
            .filter(|failure| failure.range_ms.is_none())
            .map(|failure| failure.outcome);

        let remembered = exact.iter().chain(&self.outcomes);
        let of_run = remembered.filter(|outcome| outcome.run() == ended.run() && !outcome.is_count());
        // Of equal elements, `max_by_key` returns the last.
        let latest = std::iter::once(ended)
            .chain(of_run)
            .max_by_key(|outcome| order(outcome));
        self.with_late_doubt(latest.unwrap_or(ended))
    }

    /// A copy of `ended` that is in doubt if a late report has marked the run's open failure so.
    pub(crate) fn with_late_doubt(&self, ended: &Outcome) -> Outcome {
        let mut outcome = *ended;
        if ended.is_undone()
            && let Some(failure) = self.open_failures().get(ended.run())
        {
            outcome.has_reported_doubt |= failure.outcome.has_reported_doubt;
        }
        outcome
    }

    /// A ledger knows how each of its periods was closed, also without a resolution.
    fn standing_of_closed_period(&self, ended: &Outcome) -> Option<RunStanding> {
        let period = ended.fire.trigger.period()?;
        let ledger = self.any_ledger()?;
        if period.unit != ledger.unit || period.index < ledger.first || !ledger.is_closed(period.index) {
            return None;
        }

        if ledger.mark(period.index) == Mark::Resolved {
            return Some(RunState::Resolved.into());
        }
        Some(RunStanding {
            is_superseded: true,
            ..RunState::Repaired.into()
        })
    }

    fn state_without_resolution(&self, latest: &Outcome) -> RunState {
        let run = latest.run();
        if let Some(retry) = self.live.iter().find(|live| self.run(live.fire) == run) {
            return if retry.is_running() {
                RunState::Running
            } else {
                RunState::Retrying
            };
        }

        if self.is_stopping(latest) {
            RunState::Stopping
        } else if self.has_forgotten_resolution(latest) {
            RunState::Closed
        } else {
            latest.own_state()
        }
    }

    /// Whether the run's job must stop, but has not confirmed that it stopped.
    pub(crate) fn is_stopping(&self, ended: &Outcome) -> bool {
        let mut workers = self.tracking.holders();
        ended.attempts > 0 && workers.any(|worker| worker.fire == ended.fire && worker.is_stopping())
    }

    /// Whether newer resolutions have evicted that of `failure`.
    fn has_forgotten_resolution(&self, failure: &Outcome) -> bool {
        let resolutions = &self.tracking.resolutions;
        let may_be_evicted = resolutions.len() >= FAILED_KEPT && failure.at_ms <= resolutions[0].at_ms;

        may_be_evicted
            && failure.verdict == Verdict::Failed
            && Trigger::from(failure.fire.trigger) != Trigger::Result
            && !self.open_failures().has_unnamed()
            && !self.open_failures().contains(failure.run())
    }
}
