//! Applies a long job's report to the task's record of which workers have claimed or are working on the job.
//! `core/features/jobs/ruling.rs` decides how the report counts.

use crate::apply::failures::{end_early, failure};
use crate::apply::tracking::execution_of;
use crate::apply::write::queue;
use crate::apply::{Batch, Tally, View};
use crate::features::jobs::apply::mark_job_running;
use crate::features::jobs::ruling::classify_report;
use crate::op::Reply;
use crate::op::job::JobTicket;
use crate::op::tracking::{RuledReport, Ruling, WorkerUpdate};
use crate::reason::Reason;
use crate::task::tracking::Execution;
use crate::task::{Phase, TaskState};

/// Number of low bits of a fencing token that count claims; the leader's generation goes above them. Tokens stay below
/// 2^53 for decades, so every JSON parser reads them exactly.
const FENCE_BITS: u32 = 20;

impl<V: View> Batch<'_, V> {
    /// Applies a worker's report on a long job.
    ///
    /// The leader has already classified the report in `report.ruling`. If the task's state now gives another
    /// classification, this replies `Changed`, so that the leader decides again.
    pub(crate) fn apply_job_report(&mut self, report: &RuledReport) -> Result<Reply, V::Error> {
        let ticket = &report.ticket;
        let at_ms = report.at_ms;

        let (loaded, metrics) = self.load_task(ticket.key)?;
        let Some(state) = &mut loaded.state else {
            return Ok(Reply::Changed);
        };
        if classify_report(state, ticket, report.sender, report.has_succeeded, at_ms) != report.ruling {
            return Ok(Reply::Changed);
        }

        match report.ruling {
            // This cluster was restored from a backup, and the old cluster started the job after that backup.
            Ruling::StartedBeforeRestore => adopt_job_of_old_cluster(state, ticket, at_ms, metrics),
            Ruling::Late(Some(update)) => {
                update_late_worker(state, update, report);
                // The new status may block or unblock other runs.
                loaded.refresh_dispatcher();
            }
            Ruling::Current | Ruling::WinsClaim | Ruling::Late(None) | Ruling::Refused => {}
        }

        // `report.job` is `None` if the content is not worth storing, for example because heartbeats are too frequent.
        // Storing it can start or end the job, so it must precede the step below.
        let is_stored = match &report.job {
            Some(store_op) => self.apply_job_op(store_op)? == Reply::Done,
            None => false,
        };

        match report.ruling {
            Ruling::WinsClaim => return self.grant_claim(report),
            // An ordinary report has no effect unless it was stored.
            Ruling::Current if !is_stored => return Ok(Reply::Changed),
            Ruling::Late(_) if report.has_succeeded == Some(true) => {
                let task_expiry_ms = report.expire_ms;
                self.record_late_success(ticket.key, ticket.run(), (at_ms, Reason::JobSucceeded), task_expiry_ms)?;
            }
            Ruling::Current | Ruling::Late(_) if report.sender.is_in_doubt => self.mark_run_in_doubt(report)?,
            _ => {}
        }
        Ok(Reply::Done)
    }

    /// Gives the report's sender the exclusive right to run the job, and a fencing token that is greater than all
    /// earlier tokens of this Raft group. Replies `Changed` if the job is no longer running.
    fn grant_claim(&mut self, report: &RuledReport) -> Result<Reply, V::Error> {
        let ticket = &report.ticket;
        let claimant = report.sender.claimant;

        let (row_key, mut group_tracking) = self.group_tracking()?;

        // A token has the leader's generation in its high bits, and counts claims in its low bits.
        let first_fence_of_leader = self.group.generation << FENCE_BITS;
        let fence = (group_tracking.fence + 1).max(first_fence_of_leader);

        let Some(state) = self.state_mut(ticket.key) else {
            return Ok(Reply::Changed);
        };
        let Some(job) = state.jobs.get(ticket.fire) else {
            return Ok(Reply::Changed);
        };
        let winner = Execution {
            claim: claimant.map(|claimant| (claimant, fence)),
            ..execution_of(state, job)
        };

        let attempt_in_doubt = hand_run_to_winner(state, winner, report.at_ms);

        // Raise an alert if the previous worker went silent, because it may have done part of the work.
        if let Some(attempt) = attempt_in_doubt {
            let lost_job = failure(state, ticket.fire, attempt, (report.at_ms, Reason::HeartbeatLost));
            self.raise_takeover(ticket.key, &lost_job)?;
        }

        group_tracking.fence = fence;
        self.put_row(row_key, &group_tracking)?;
        Ok(Reply::Done)
    }

    /// Marks a run as in doubt, because its worker reports that it cannot tell whether the work was done. A pending
    /// rerun becomes a failure, because it could repeat that work.
    fn mark_run_in_doubt(&mut self, report: &RuledReport) -> Result<(), V::Error> {
        let fire = report.ticket.fire;
        let (loaded, metrics) = self.load_task(report.ticket.key)?;
        let Some(state) = &mut loaded.state else { return Ok(()) };

        if let Some(live) = state.live.iter().find(|live| live.fire == fire)
            && let Phase::Retrying { reason, .. } = live.phase
        {
            let outcome = failure(state, fire, live.attempts, (report.at_ms, reason));
            end_early(state, outcome, report.expire_ms, metrics);
        }

        // Mark every copy of the outcome: in the history, the open failures and the pending `on_result` calls.
        let on_result_calls = state.results.iter_mut().map(|(_, outcome)| outcome);
        for outcome in state
            .outcomes
            .iter_mut()
            .chain(&mut state.failed)
            .chain(on_result_calls)
        {
            let is_unsuccessful = outcome.is_undone();
            if outcome.fire == fire && is_unsuccessful {
                outcome.has_reported_doubt = true;
            }
        }
        Ok(())
    }
}

/// Stores the new status of a worker whose `report` has arrived after its job ended.
fn update_late_worker(state: &mut TaskState, update: WorkerUpdate, report: &RuledReport) {
    state.tracking.edit(|tracked| {
        let worker = &mut tracked.executions[update.index];
        worker.status = update.status;

        // A final report tells the worker's result, which was unknown while the worker was silent.
        let is_final_report = report.has_succeeded.is_some();
        if is_final_report {
            worker.is_in_doubt = false;
        }
    });
}

/// Records `winner` as the worker of its run, and marks the run's other workers as superseded.
///
/// If the result of the previous worker is unknown, returns the number of that worker's last attempt.
fn hand_run_to_winner(state: &mut TaskState, winner: Execution, at_ms: u64) -> Option<u16> {
    let mut attempt_in_doubt = None;
    state.tracking.edit(|tracked| {
        // The winner may have worked on this run before. Its new record replaces the old one.
        let is_own_record = |old: &Execution| old.run == winner.run && old.claimant() == winner.claimant();
        tracked.executions.retain(|old| !is_own_record(old));

        // The records are in order of age, so the last one is that of the previous worker.
        for old in tracked.executions.iter_mut().filter(|old| old.run == winner.run) {
            old.supersede(at_ms);
            attempt_in_doubt = old.is_in_doubt.then_some(old.attempt);
        }
        tracked.add(winner);
    });
    attempt_in_doubt
}

/// Gives a restored task a run for a job that the old cluster started after the backup, and marks that job as running.
fn adopt_job_of_old_cluster(state: &mut TaskState, ticket: &JobTicket, at_ms: u64, metrics: &mut Tally) {
    // Unscheduled runs are numbered, and later ones must not reuse this run's number.
    state.manual_fires = state.manual_fires.max(ticket.fire.number);
    state.failed.retain(|failed| failed.run() != ticket.run());
    queue(state, ticket.fire, at_ms);
    mark_job_running(state, ticket, at_ms, metrics);
}
