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

    /// The unfinished scheduled runs that can hold back a later one. An owed run that waits for a retry cannot.
    fn scheduled(&self) -> impl Iterator<Item = FireKey> {
        let steps_aside = |live: &LiveFire| self.has_owed_retries && matches!(live.phase, Phase::Retrying { .. });
        self.live
            .iter()
            .filter(move |live| live.fire.trigger == Trigger::Schedule && !steps_aside(live))
            .map(|live| live.fire)
    }
}
