//! Applies a long job's report to the task's record of which workers have claimed or are working on the job.
//! `core/features/jobs/ruling.rs` decides how the report counts.

use crate::apply::failures::{end_early, failure};
use crate::apply::tracking::execution_of;
use crate::apply::write::queue;
use crate::apply::{Batch, Tally, View};
use crate::auxiliary::GroupTracking;
use crate::features::jobs::apply::mark_job_running;
use crate::features::jobs::ruling::classify_report;
use crate::op::Reply;
use crate::op::job::JobTicket;
use crate::op::tracking::{RuledReport, Ruling};
use crate::reason::Reason;
use crate::task::tracking::Execution;
use crate::task::{Phase, TaskState};

/// Number of low bits of a fencing token that count claims; the leader's generation goes above them. Tokens stay below
/// 2^53 for decades, so every JSON parser reads them exactly.
const FENCE_BITS: u32 = 20;

impl<V: View> Batch<'_, V> {
    /// Applies a worker's report on a long job.
    ///
    /// `report.ruling` is the leader's classification of the report, for example that its sender wins the exclusive
    /// claim to the job. If that no longer holds, replies `Changed`, so that the leader decides again.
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
            // The job has ended, but the task still has a record of this worker, whose status changes.
            Ruling::Late(Some(worker)) => {
                state.tracking.edit(|tracked| {
                    let execution = &mut tracked.executions[worker.index];
                    execution.status = worker.status;
                    if report.has_succeeded.is_some() {
                        execution.is_in_doubt = false;
                    }
                });

                // The new status may block or unblock other runs.
                loaded.refresh_dispatcher();
            }
            Ruling::Current | Ruling::WinsClaim | Ruling::Late(None) | Ruling::Refused => {}
        }

        // Store the report's content, unless the leader found none worth storing, as in a too frequent heartbeat. The
        // remaining steps need the job that this may begin or end.
        let is_stored = match &report.job {
            Some(store_op) => self.apply_job_op(store_op)? == Reply::Done,
            None => false,
        };

        match report.ruling {
            Ruling::WinsClaim => return self.grant_claim(report),
            Ruling::Current if !is_stored => return Ok(Reply::Changed),
            Ruling::Late(_) if report.has_succeeded == Some(true) => {
                let task_expiry_ms = report.expire_ms;
                self.late_success(ticket.key, ticket.run(), (at_ms, Reason::JobSucceeded), task_expiry_ms)?;
            }
            Ruling::Current | Ruling::Late(_) if report.sender.is_in_doubt => self.mark_run_in_doubt(report)?,
            _ => {}
        }
        Ok(Reply::Done)
    }

    /// Gives the report's sender the exclusive right to run the job, with a fencing token greater than all earlier ones
    /// of this Raft group. Replies `Changed` if the job is no longer running.
    fn grant_claim(&mut self, report: &RuledReport) -> Result<Reply, V::Error> {
        let ticket = &report.ticket;
        let claimant = report.sender.claimant;

        let (row, group_tracking) = self.group_tracking()?;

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

        // The claim replaces the sender's own earlier record for this run, and supersedes those of other workers.
        let mut attempt_in_doubt = None;
        state.tracking.edit(|tracked| {
            tracked
                .executions
                .retain(|old| old.run != winner.run || old.claimant() != claimant);
            for old in tracked.executions.iter_mut().filter(|old| old.run == winner.run) {
                old.supersede(report.at_ms);
                attempt_in_doubt = old.is_in_doubt.then_some(old.attempt);
            }
            tracked.add(winner);
        });

        // The previous worker went silent and may have done part of the work, which deserves an alert.
        if let Some(attempt) = attempt_in_doubt {
            let lost_job = failure(state, ticket.fire, attempt, (report.at_ms, Reason::HeartbeatLost));
            self.raise_takeover(ticket.key, &lost_job)?;
        }

        self.put_row(
            row,
            &GroupTracking {
                fence,
                ..group_tracking
            },
        )?;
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

        // The history, the open failures and the pending `on_result` calls each have a copy of the outcome.
        let results = state.results.iter_mut().map(|(_, outcome)| outcome);
        for outcome in state.outcomes.iter_mut().chain(&mut state.failed).chain(results) {
            let is_unsuccessful = outcome.is_undone();
            if outcome.fire == fire && is_unsuccessful {
                outcome.has_reported_doubt = true;
            }
        }
        Ok(())
    }
}

/// Gives a restored task a run for a job that the old cluster started after the backup, and marks that job as running.
fn adopt_job_of_old_cluster(state: &mut TaskState, ticket: &JobTicket, at_ms: u64, metrics: &mut Tally) {
    // Unscheduled runs are numbered, and later ones must not reuse this run's number.
    state.manual_fires = state.manual_fires.max(ticket.fire.number);
    state.failed.retain(|failed| failed.run() != ticket.run());
    queue(state, ticket.fire, at_ms);
    mark_job_running(state, ticket, at_ms, metrics);
}
