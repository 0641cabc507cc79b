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
    pub(crate) fn report(&mut self, report: &RuledReport) -> Result<Reply, V::Error> {
        let RuledReport {
            ref ticket,
            sender,
            has_succeeded,
            at_ms,
            ..
        } = *report;
        let (touched, tally) = self.touch(ticket.key)?;
        let found = touched.after.as_mut();
        let Some(state) = found.filter(|state| ruling(state, ticket, sender, has_succeeded, at_ms) == report.ruling)
        else {
            return Ok(Reply::Changed);
        };
        match report.ruling {
            Ruling::Adopted => {
                state.manual_fires = state.manual_fires.max(ticket.fire.number);
                state.failed.retain(|failed| failed.run() != ticket.run());
                queue(state, ticket.fire, at_ms);
                begin(state, ticket, at_ms, tally);
            }
            Ruling::Late(Some((place, status))) => {
                state.tracking.edit(|tracked| {
                    tracked.executions[place].status = status;
                    tracked.executions[place].is_in_doubt &= has_succeeded.is_none();
                });
                // Make the dispatcher read the task again, because the new status may block or unblock other runs.
                touched.is_cancelled |= state.claimed().is_none();
            }
            Ruling::Current | Ruling::Claim | Ruling::Late(None) | Ruling::Refused => {}
        }
        let stored = report.job.as_ref().map(|op| self.job(op)).transpose()?;
        match report.ruling {
            Ruling::Claim => return self.grant_claim(report),
            Ruling::Current if stored != Some(Reply::Done) => return Ok(Reply::Changed),
            Ruling::Late(_) if has_succeeded == Some(true) => {
                self.late_success(
                    ticket.key,
                    ticket.run(),
                    (at_ms, Reason::JobSucceeded),
                    report.expire_ms,
                )?;
            }
            Ruling::Current | Ruling::Late(_) if sender.is_in_doubt => self.note_doubt(report)?,
            _ => {}
        }
        Ok(Reply::Done)
    }

    fn grant_claim(
        &mut self,
        RuledReport {
            ticket, sender, at_ms, ..
        }: &RuledReport,
    ) -> Result<Reply, V::Error> {
        let (row, last) = self.group_tracking()?;
        let fence = (last.fence + 1).max(self.group.generation << FENCE_BITS);
        let Some(state) = self.state_mut(ticket.key) else {
            return Ok(Reply::Changed);
        };
        let Some(job) = state.jobs.get(ticket.fire) else {
            return Ok(Reply::Changed);
        };
        let winner = Execution {
            claim: sender.claimant.zip(Some(fence)),
            ..execution_of(state, job)
        };
        let mut silent = None;
        state.tracking.edit(|tracked| {
            tracked
                .executions
                .retain(|old| (old.run, old.claimant()) != (winner.run, sender.claimant));
            for old in tracked.executions.iter_mut().filter(|old| old.run == winner.run) {
                old.supersede(*at_ms);
                silent = old.is_in_doubt.then_some(old.attempt);
            }
            tracked.add(winner);
        });
        if let Some(attempts) = silent {
            let silent = failure(state, ticket.fire, attempts, (*at_ms, Reason::HeartbeatLost));
            self.raise_takeover(ticket.key, &silent)?;
        }
        self.put_row(row, &GroupTracking { fence, ..last })?;
        Ok(Reply::Done)
    }

    /// Marks the run as in doubt. A pending rerun becomes a failure, because the work may already be done.
    fn note_doubt(
        &mut self,
        RuledReport {
            ticket,
            at_ms,
            expire_ms,
            ..
        }: &RuledReport,
    ) -> Result<(), V::Error> {
        let (touched, tally) = self.touch(ticket.key)?;
        let Some(state) = &mut touched.after else { return Ok(()) };
        if let Some(live) = state.live.iter().find(|live| live.fire == ticket.fire)
            && let Phase::Retrying { reason, .. } = live.phase
        {
            let outcome = failure(state, live.fire, live.attempts, (*at_ms, reason));
            end_early(state, outcome, *expire_ms, tally);
        }
        let results = state.results.iter_mut().map(|(_, outcome)| outcome);
        for outcome in state.outcomes.iter_mut().chain(&mut state.failed).chain(results) {
            outcome.has_reported_doubt |= outcome.fire == ticket.fire && outcome.is_undone();
        }
        Ok(())
    }
}
