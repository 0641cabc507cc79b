//! Applies a long job's report to the task's record of which workers have claimed or are working on the job.
//! `core/features/jobs/ruling.rs` decides how the report counts.

use crate::apply::failures::{end_early, failure};
use crate::apply::tracking::execution_of;
use crate::apply::write::queue;
use crate::apply::{Batch, View};
use crate::auxiliary::GroupTracking;
use crate::features::jobs::apply::begin;
use crate::features::jobs::ruling::ruling;
use crate::op::Reply;
use crate::op::tracking::{RuledReport, Ruling};
use crate::reason::Reason;
use crate::task::Phase;
use crate::task::tracking::Execution;

/// Number of low bits of a fencing token that count claims; the leader's generation goes above them. Tokens stay below
/// 2^53 for decades, so every JSON parser reads them exactly.
const FENCE_BITS: u32 = 20;

impl<V: View> Batch<'_, V> {
    /// Applies a job's report as the leader has classified it, unless that classification no longer holds.
    pub(crate) fn report(&mut self, report: &RuledReport) -> Result<Reply, V::Error> {
        let ticket = &report.ticket;
        let at_ms = report.at_ms;

        let (touched, tally) = self.touch(ticket.key)?;
        let Some(state) = &mut touched.after else {
            return Ok(Reply::Changed);
        };
        if ruling(state, ticket, report.sender, report.has_succeeded, at_ms) != report.ruling {
            return Ok(Reply::Changed);
        }

        match report.ruling {
            // The job began after the backup was taken, so the restored task first needs a run for it.
            Ruling::Adopted => {
                state.manual_fires = state.manual_fires.max(ticket.fire.number);
                state.failed.retain(|failed| failed.run() != ticket.run());
                queue(state, ticket.fire, at_ms);
                begin(state, ticket, at_ms, tally);
            }
            // The job has ended, but the task still has a record of this worker, whose status changes.
            Ruling::Late(Some((index, status))) => {
                state.tracking.edit(|tracked| {
                    let execution = &mut tracked.executions[index];
                    execution.status = status;
                    if report.has_succeeded.is_some() {
                        execution.is_in_doubt = false;
                    }
                });
                // Make the dispatcher read the task again, because the new status may block or unblock other runs.
                touched.is_cancelled |= state.claimed().is_none();
            }
            Ruling::Current | Ruling::Claim | Ruling::Late(None) | Ruling::Refused => {}
        }

        // Store the report itself. The remaining steps need the job that this may begin or end.
        let is_stored = match &report.job {
            Some(op) => self.job(op)? == Reply::Done,
            None => false,
        };

        match report.ruling {
            Ruling::Claim => return self.grant_claim(report),
            Ruling::Current if !is_stored => return Ok(Reply::Changed),
            Ruling::Late(_) if report.has_succeeded == Some(true) => {
                self.late_success(
                    ticket.key,
                    ticket.run(),
                    (at_ms, Reason::JobSucceeded),
                    report.expire_ms,
                )?;
            }
            Ruling::Current | Ruling::Late(_) if report.sender.is_in_doubt => self.note_doubt(report)?,
            _ => {}
        }
        Ok(Reply::Done)
    }

    /// Gives the job to the report's sender, with a fencing token greater than all earlier ones of this group.
    fn grant_claim(&mut self, report: &RuledReport) -> Result<Reply, V::Error> {
        let ticket = &report.ticket;
        let claimant = report.sender.claimant;

        let (row, group_tracking) = self.group_tracking()?;
        let fence = (group_tracking.fence + 1).max(self.group.generation << FENCE_BITS);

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

    /// Marks the run as in doubt. A pending rerun becomes a failure, because the work may already be done.
    fn note_doubt(&mut self, report: &RuledReport) -> Result<(), V::Error> {
        let fire = report.ticket.fire;
        let (touched, tally) = self.touch(report.ticket.key)?;
        let Some(state) = &mut touched.after else { return Ok(()) };

        if let Some(live) = state.live.iter().find(|live| live.fire == fire)
            && let Phase::Retrying { reason, .. } = live.phase
        {
            let outcome = failure(state, fire, live.attempts, (report.at_ms, reason));
            end_early(state, outcome, report.expire_ms, tally);
        }

        // The history, the open failures and the pending `on_result` calls each have a copy of the outcome.
        let results = state.results.iter_mut().map(|(_, outcome)| outcome);
        for outcome in state.outcomes.iter_mut().chain(&mut state.failed).chain(results) {
            if outcome.fire == fire && outcome.is_undone() {
                outcome.has_reported_doubt = true;
            }
        }
        Ok(())
    }
}
