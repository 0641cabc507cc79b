//! Decides whether a run may start. Both the due index (the on-disk list of timers) and the dispatcher (which sends
//! callbacks) use this decision, for scheduled and manual runs alike.

use crate::features::periods::ledger::PeriodLedger;
use crate::task::fire::{FireKey, LiveFire, PeriodRun, Phase, Trigger};
use crate::task::state::TaskState;
use crate::task::tracking::Execution;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Admission {
    Start,
    /// The run waits until the task's pause ends.
    Paused,
    /// The run waits for a job that is running or stopping.
    BehindJob,
    /// The run waits for an earlier scheduled run.
    BehindRun,
    /// The next due time overlaps an unfinished run. With `overlap: skip` it is skipped, and otherwise it starts.
    Overlaps,
}

impl Admission {
    pub(crate) fn waits(self) -> bool {
        !matches!(self, Self::Start | Self::Overlaps)
    }
}

impl TaskState {
    /// Decides whether `run` may start when its time comes, or why it must wait. Pass `None` to ask about the
    /// schedule's next due time.
    pub(crate) fn admission(&self, run: Option<&LiveFire>) -> Admission {
        let trigger = run.map_or(Trigger::Schedule, |live| live.fire.trigger);
        if let Some(ledger) = &self.ledger
            && trigger != Trigger::Result
            && !run.is_some_and(|live| live.fire.has_own_body())
        {
            return self.period_admission(ledger, run, trigger);
        }

        match run {
            Some(live) => self.run_admission(live),
            None => self.due_time_admission(),
        }
    }

    /// Decides whether an unfinished run of a task without `period` may start, or why it must wait.
    ///
    /// A run can wait behind a job (work that a receiver has accepted with a 202, and is still doing), or behind an
    /// earlier scheduled run that is unfinished, for example because it is being retried.
    fn run_admission(&self, live: &LiveFire) -> Admission {
        let is_scheduled = live.fire.trigger == Trigger::Schedule;

        if is_scheduled && self.is_stopped_by_pause(live) {
            Admission::Paused
        } else if self.is_behind_job(live) {
            Admission::BehindJob
        } else if is_scheduled && self.first_in_line().is_some_and(|first| live.fire != first) {
            Admission::BehindRun
        } else {
            Admission::Start
        }
    }

    /// Whether the task is paused, and the pause keeps this scheduled run from starting.
    fn is_stopped_by_pause(&self, live: &LiveFire) -> bool {
        let has_started = live.is_claimed() || live.is_running();
        if self.pause.is_none() || has_started {
            return false;
        }

        // In a state without the flag, a run that was already queued may start during a pause.
        let is_queued = matches!(live.phase, Phase::Queued { .. });
        !is_queued || self.tracking.blocks_queued_runs
    }

    fn due_time_admission(&self) -> Admission {
        if self.pause.is_some() {
            Admission::Paused
        } else if self.waits_for_job() {
            Admission::BehindJob
        } else if self.first_in_line().is_some() {
            Admission::BehindRun
        } else if self.active_jobs().next().is_some() || self.scheduled().next().is_some() {
            Admission::Overlaps
        } else {
            Admission::Start
        }
    }

    /// Decides whether `run` may start, or why it must wait, for a task whose runs each process one period (a day, week
    /// or month).
    ///
    /// Pass `None` to ask about the schedule's next due time. That sends no request itself, so only a pause delays it.
    fn period_admission(&self, ledger: &PeriodLedger, run: Option<&LiveFire>, trigger: Trigger) -> Admission {
        if run.is_some_and(LiveFire::is_running) {
            // Nothing holds back a run that has started already.
            Admission::Start
        } else if trigger.is_scheduled() && self.pause.is_some() {
            Admission::Paused
        } else if let Some(period) = trigger.period()
            && self.may_collide_with_job(ledger, period)
        {
            Admission::BehindJob
        } else {
            Admission::Start
        }
    }

    /// Whether a receiver may still be busy with a long job of this task, so that `period` must wait. A job that has
    /// stopped sending heartbeats may still be running, and blocks all periods but its own.
    fn may_collide_with_job(&self, ledger: &PeriodLedger, period: PeriodRun) -> bool {
        self.active_jobs().next().is_some() || ledger.silent_job.is_some_and(|job| job.period_index != period.index)
    }

    /// Whether this run must wait because of a pause, an earlier run or a job.
    pub fn must_stay(&self, live: &LiveFire) -> bool {
        self.admission(Some(live)).waits()
    }

    /// Whether the task's pause makes this run wait. A pause does not hold manual runs, or at-most-once attempts that
    /// are already logged as about to be sent (claimed).
    pub fn is_held(&self, live: &LiveFire) -> bool {
        self.admission(Some(live)) == Admission::Paused
    }

    /// With `overlap: queue_one`, the unfinished scheduled run that all later ones wait for. Otherwise `None`.
    pub fn first_in_line(&self) -> Option<FireKey> {
        if self.definition_summary.is_queued {
            self.scheduled().next()
        } else {
            None
        }
    }

    /// Whether the schedule's next due time must wait for a job. Even with `overlap: skip`, a due time waits for the
    /// job of a backfill or redrive instead of being skipped.
    pub fn waits_for_job(&self) -> bool {
        let is_exclusive = self.definition_summary.has_exclusive_jobs && self.tracking.blocks_queued_runs;
        self.active_jobs()
            .any(|fire| self.definition_summary.is_queued || (is_exclusive && fire.trigger.is_replay()))
    }

    /// Whether this run must wait for a job: for any job if `overlap` allows only one at a time, and always for an
    /// earlier execution of the same run.
    pub fn is_behind_job(&self, live: &LiveFire) -> bool {
        if live.is_running() || live.is_claimed() || live.fire.trigger == Trigger::Result {
            return false;
        }
        let is_exclusive = self.definition_summary.has_exclusive_jobs
            && (self.tracking.blocks_queued_runs
                || self.definition_summary.is_queued
                || live.fire.trigger != Trigger::Schedule);
        (is_exclusive && self.active_jobs().next().is_some())
            || self.tracking.holders().any(|holder| holder.run == self.run(live.fire))
    }

    /// When the next attempt of a retrying run is expected. Behind a job that is stopping, or is running again after a
    /// silence, that is when the job stops counting as running unless it reports again.
    pub fn expected_retry_ms(&self, live: &LiveFire) -> u64 {
        if !self.is_behind_job(live) {
            return live.at_ms();
        }
        let holds = self.tracking.holders().filter_map(Execution::holds_until_ms);
        holds.fold(live.at_ms(), u64::max)
    }

    /// The runs that a receiver is still working on as long jobs. These count toward `overlap` and their flow's
    /// concurrency.
    pub(crate) fn active_jobs(&self) -> impl Iterator<Item = FireKey> {
        let running = self.jobs.running().iter().map(|job| job.fire);
        running.chain(self.tracking.holders().map(|holder| holder.fire))
    }

    fn scheduled(&self) -> impl Iterator<Item = FireKey> {
        self.live
            .iter()
            .map(|live| live.fire)
            .filter(|fire| fire.trigger == Trigger::Schedule)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reason::Reason;
    use crate::target::Target;
    use crate::task::tracking::ExecutionStatus;
    use crate::task::{JobTerms, LongJob, Origin, Overlap, PauseState};

    const REDRIVE: Trigger = Trigger::Redrive(Origin {
        revision: 1,
        beside: None,
    });
    const QUEUED: Phase = Phase::Queued { at_ms: 0 };
    const RETRYING: Phase = Phase::Retrying {
        at_ms: 0,
        reason: Reason::Http(500),
        is_sent: true,
    };
    const RUNNING: Phase = Phase::Running { at_ms: 0 };

    fn live(due_ms: u64, trigger: Trigger, phase: Phase) -> LiveFire {
        LiveFire {
            fire: FireKey {
                due_ms,
                trigger,
                number: 0,
            },
            run: 0,
            attempts: 0,
            phase,
        }
    }

    fn state(overlap: Overlap, is_paused: bool, earlier: Option<(Trigger, Phase)>) -> TaskState {
        let mut state = TaskState::new(3, Target::default());
        (
            state.definition_summary.is_queued,
            state.definition_summary.has_exclusive_jobs,
        ) = (overlap == Overlap::QueueOne, overlap != Overlap::Allow);
        state.pause = is_paused.then(|| PauseState {
            at_ms: 0,
            until_ms: None,
            note: String::new(),
        });
        state.tracking.edit(|tracked| tracked.blocks_queued_runs = true);
        state
            .live
            .extend(earlier.map(|(trigger, phase)| live(1, trigger, phase)));
        if let Some(&LiveFire {
            fire, phase: RUNNING, ..
        }) = state.live.first()
        {
            let terms = JobTerms {
                timeout_ms: 1,
                heartbeat_ms: None,
            };
            state.jobs.begin(LongJob {
                fire,
                revision: 1,
                terms,
                accepted_ms: 0,
                heard_ms: None,
                progress: None,
                message: String::new(),
            });
        }
        state
    }

    #[test]
    fn every_trigger_and_phase_under_every_pause_and_overlap() {
        // Each row has one string each for `allow`, `skip` and `queue_one`. The letters are the results for the next
        // due time, then for an unfinished run of each trigger: S = starts, O = overlaps, J = behind a job, R = behind
        // a run.
        let table = [
            (None, ["SSSSSS", "SSSSSS", "SSSSSS"]),
            (Some((Trigger::Schedule, RETRYING)), ["OSSSSS", "OSSSSS", "RRSSSS"]),
            (Some((Trigger::Manual, RETRYING)), ["SSSSSS", "SSSSSS", "SSSSSS"]),
            (Some((Trigger::Schedule, RUNNING)), ["OSSSSS", "OJJJJS", "JJJJJS"]),
            (Some((Trigger::Manual, RUNNING)), ["OSSSSS", "OJJJJS", "JJJJJS"]),
            (Some((Trigger::Backfill, RUNNING)), ["OSSSSS", "JJJJJS", "JJJJJS"]),
            (Some((REDRIVE, RUNNING)), ["OSSSSS", "JJJJJS", "JJJJJS"]),
        ];
        let triggers = [
            Trigger::Schedule,
            Trigger::Manual,
            Trigger::Backfill,
            REDRIVE,
            Trigger::Result,
        ];
        for (earlier, rows) in table {
            for (overlap, row) in [Overlap::Allow, Overlap::Skip, Overlap::QueueOne].into_iter().zip(rows) {
                for (is_paused, phase) in [(false, QUEUED), (false, RETRYING), (true, QUEUED), (true, RETRYING)] {
                    let state = state(overlap, is_paused, earlier);
                    let runs = [None]
                        .into_iter()
                        .chain(triggers.map(|trigger| Some(live(2, trigger, phase))));
                    let found: String = runs
                        .map(|run| ['S', 'P', 'J', 'R', 'O'][state.admission(run.as_ref()) as usize])
                        .collect();
                    let expected = if is_paused {
                        format!("PP{}", &row[2..])
                    } else {
                        row.to_owned()
                    };
                    assert_eq!(found, expected, "{earlier:?} {overlap:?} {phase:?}");
                }
            }
        }
    }

    #[test]
    fn a_retry_is_not_expected_while_its_earlier_job_is_stopping() {
        let mut state = state(Overlap::Allow, false, Some((Trigger::Schedule, RETRYING)));
        let retry = state.live[0];
        let stopping = Execution {
            run: state.run(retry.fire),
            fire: retry.fire,
            attempt: 1,
            claim: None,
            allowed_silence_ms: 60_000,
            deadline_ms: 0,
            is_in_doubt: false,
            status: ExecutionStatus::Stopping {
                until_ms: 60_000,
                limit_ms: 600_000,
            },
        };
        assert_eq!(state.expected_retry_ms(&retry), 0);

        state.tracking.edit(|tracked| tracked.executions.push(stopping));
        assert_eq!(state.expected_retry_ms(&retry), 60_000);
    }

    #[test]
    fn neither_a_pause_nor_a_job_holds_a_run_that_is_under_way() {
        let state = state(Overlap::Skip, true, Some((Trigger::Manual, RUNNING)));
        for phase in [
            RUNNING,
            Phase::Claimed {
                generation: 1,
                at_ms: 0,
            },
        ] {
            assert_eq!(
                state.admission(Some(&live(2, Trigger::Schedule, phase))),
                Admission::Start
            );
        }
    }
}
