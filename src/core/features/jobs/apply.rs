//! Applies the operations on long jobs, and records attempts whose job was already accepted.
//!
//! An operation that no longer matches the task's state changes nothing, and returns [`Reply::Changed`] so that the
//! leader decides again.

use crate::apply::fire::{cancel, conclude, end_task, finish_if_done, put_back, record_new_attempt, take};
use crate::apply::write::{answered, is_done};
use crate::apply::{Batch, Tally, Touched, View};
use crate::features::jobs::{
    ACCEPTED, JobStanding, attempts_with, can_cancel, is_current, reason_of, replaces, takes_heartbeat,
};
use crate::op::job::{Ending, JobOp, JobTicket, OverdueJob};
use crate::op::{AttemptResult, FireRef, Reply, Settle, Skipped, Stamp};
use crate::reason::Reason;
use crate::task::tracking::Execution;
use crate::task::{
    AttemptKey, Captured, FireKey, JobTerms, Life, LiveFire, LongJob, Outcome, Phase, StoredReport, TaskState, Verdict,
};
use xcron_types::id::{NodeId, TaskKey};
use xcron_types::limits::RUNNING_MESSAGE_BYTES_MAX;

impl<V: View> Batch<'_, V> {
    pub(crate) fn job(&mut self, op: &JobOp) -> Result<Reply, V::Error> {
        match op {
            JobOp::Accept {
                settle,
                captured,
                terms,
            } => self.accept(settle, captured.as_deref(), *terms),
            JobOp::Heartbeat { ticket, report } => self.heartbeat(ticket, report),
            JobOp::Finish { ticket, report, ending } => self.finish_job(ticket, report, *ending),
            JobOp::Late { key, attempt, report } => self.keep_late(*key, *attempt, report),
            JobOp::Extend { job, .. } | JobOp::TimeOut { job, .. } if job.generation != self.group.generation => {
                Ok(Reply::Stale)
            }
            JobOp::Extend { job, until_ms } => {
                let live = overdue(self.touch(job.key)?.0, job);
                let extended = live.map(|live| live.phase = Phase::Running { at_ms: *until_ms });
                Ok(extended.map_or(Reply::Changed, |()| Reply::Done))
            }
            JobOp::TimeOut {
                job,
                reason,
                at_ms,
                ending,
            } => self.time_out(job, (*at_ms, *reason), *ending),
            JobOp::Cancel {
                key,
                revision,
                fires,
                stamp,
                expire_ms,
            } => self.cancel_fires((*key, *revision), fires, *stamp, *expire_ms),
        }
    }

    fn accept(&mut self, settle: &Settle, captured: Option<&Captured>, terms: JobTerms) -> Result<Reply, V::Error> {
        let of = &settle.of;
        if of.generation != self.group.generation {
            return Ok(Reply::Stale);
        }
        let ticket = JobTicket {
            key: of.key,
            revision: of.revision,
            fire: of.fire,
            attempt: settle.attempt,
            expected_ms: of.expected_ms,
            skipped: of.skipped,
            next_due_ms: of.next_due_ms,
            terms,
            expire_ms: 0,
            edits: 0,
        };
        let (touched, tally) = self.touch(of.key)?;
        if let Some(state) = &mut touched.after {
            begin(state, &ticket, settle.at_ms, tally);
        }
        self.attempted(settle, captured)
    }

    /// Records the result of an attempt whose job was already accepted. `standing` is that job's current state.
    pub(crate) fn settle_job(&mut self, settle: &Settle, standing: JobStanding) -> Result<Reply, V::Error> {
        let recorded_by = (self.group.leader.unwrap_or_default(), self.log_index);
        let (touched, tally) = self.touch(settle.of.key)?;
        Ok(settle_accepted(touched, settle, standing, recorded_by, tally))
    }

    fn heartbeat(&mut self, ticket: &JobTicket, report: &StoredReport) -> Result<Reply, V::Error> {
        let (touched, tally) = self.touch(ticket.key)?;
        let Some(state) = touched.after.as_mut().filter(|state| is_open(state, ticket)) else {
            return Ok(Reply::Changed);
        };
        // If this heartbeat is the first sign that the job was accepted, stop any retry that is about to be sent.
        touched.is_cancelled |= begin(state, ticket, report.at_ms, tally) && state.claimed().is_none();
        let job = state.jobs.get_mut(ticket.fire);
        let Some(job) = job.filter(|job| takes_heartbeat(job, report.at_ms)) else {
            return Ok(Reply::Changed);
        };
        job.heard_ms = Some(report.at_ms);
        job.progress = report.progress.or(job.progress);
        if !report.message.is_empty() {
            let end = report.message.floor_char_boundary(RUNNING_MESSAGE_BYTES_MAX);
            report.message[..end].clone_into(&mut job.message);
        }
        let phase = job.phase();
        let attempts = attempts_with(state, ticket);
        if let Some(live) = live_mut(state, ticket.fire) {
            (live.attempts, live.phase) = (attempts, phase);
        }
        Ok(Reply::Done)
    }

    fn finish_job(&mut self, ticket: &JobTicket, report: &StoredReport, ending: Ending) -> Result<Reply, V::Error> {
        let (touched, tally) = self.touch(ticket.key)?;
        let fits = |state: &&mut TaskState| is_open(state, ticket) && attempts_with(state, ticket) == ending.attempts;
        let (Some(state), Some(reason)) = (touched.after.as_mut().filter(fits), reason_of(report)) else {
            return Ok(Reply::Changed);
        };
        begin(state, ticket, report.at_ms, tally);
        let job = end(touched, ticket.fire, (report.at_ms, reason), ending, tally);
        let report = StoredReport {
            progress: report.progress.or(job.and_then(|job| job.progress)),
            ..report.clone()
        };
        self.keep_report(ticket.key, (ticket.fire, ending.attempts), Some(report))?;
        Ok(Reply::Done)
    }

    fn time_out(&mut self, job: &OverdueJob, when: (u64, Reason), ending: Ending) -> Result<Reply, V::Error> {
        let (touched, tally) = self.touch(job.key)?;
        if overdue(touched, job).is_none_or(|live| live.attempts != ending.attempts) {
            return Ok(Reply::Changed);
        }
        let heartbeat = end(touched, job.fire, when, ending, tally).and_then(|ended| last_heartbeat(&ended));
        self.keep_report(job.key, (job.fire, ending.attempts), heartbeat)?;
        Ok(Reply::Done)
    }

    fn cancel_fires(
        &mut self,
        (key, revision): (TaskKey, u32),
        fires: &[FireKey],
        stamp: Stamp,
        expire_ms: u64,
    ) -> Result<Reply, V::Error> {
        let (touched, tally) = self.touch(key)?;
        let is_meant = |live: &LiveFire| can_cancel(live) && fires.contains(&live.fire);
        let is_resumed = |execution: &Execution| execution.is_resumed() && fires.contains(&execution.fire);
        let fits = |state: &&mut TaskState| {
            !is_done(state, stamp) && (state.live.iter().any(is_meant) || state.tracking.holders().any(is_resumed))
        };
        let Some(state) = touched.live(revision).filter(fits) else {
            return Ok(Reply::Changed);
        };
        let jobs = state.running_jobs().filter(|(live, _)| is_meant(live));
        let heartbeats: Vec<_> = jobs
            .map(|(live, job)| ((live.fire, live.attempts), last_heartbeat(job)))
            .collect();
        cancel(
            state,
            |live| !is_meant(live),
            None,
            (stamp.at_ms, Reason::Cancelled),
            tally,
        );
        state.tracking.edit_executions(|execution| {
            if is_resumed(execution) {
                execution.status = execution.stopping(stamp.at_ms);
            }
        });
        answered(state, stamp);
        finish_if_done(state, expire_ms);
        touched.is_cancelled |= state.claimed().is_none();
        for (attempt, heartbeat) in heartbeats {
            self.keep_report(key, attempt, heartbeat)?;
        }
        Ok(Reply::Done)
    }

    fn keep_report(
        &mut self,
        key: TaskKey,
        (fire, number): (FireKey, u16),
        report: Option<StoredReport>,
    ) -> Result<(), V::Error> {
        let Some(mut report) = report else {
            return Ok(());
        };
        self.edit_detail(key, AttemptKey { fire, number }, |detail| {
            // Only `save_output` stores a heartbeat with output, so the logs of earlier releases replay unchanged.
            if let Some(saved) = detail.report.take()
                && saved.has_succeeded.is_none()
                && report.output.is_empty()
            {
                report.output = saved.output;
            }
            detail.report = Some(report);
        })
    }

    pub(crate) fn save_output(
        &mut self,
        key: TaskKey,
        fire: FireKey,
        at_ms: u64,
        output: &str,
    ) -> Result<Reply, V::Error> {
        let state = self.touch(key)?.0.after.as_ref();
        let running = state.and_then(|state| state.running_jobs().find(|(live, _)| live.fire == fire));
        let Some((live, job)) = running else {
            return Ok(Reply::Changed);
        };

        let attempt = (fire, live.attempts);
        let report = StoredReport {
            at_ms,
            has_succeeded: None,
            progress: job.progress,
            message: job.message.clone(),
            output: output.to_owned(),
        };
        self.keep_report(key, attempt, Some(report))?;
        Ok(Reply::Done)
    }

    fn keep_late(&mut self, key: TaskKey, attempt: AttemptKey, report: &StoredReport) -> Result<Reply, V::Error> {
        let exists = (self.touch(key)?.0.after.as_ref()).is_some_and(|state| state.life != Life::Deleted);
        let kept = self.detail(key, attempt.fire, attempt.number)?;
        if !exists || !replaces(report, kept.and_then(|kept| kept.late_report).as_ref()) {
            return Ok(Reply::Changed);
        }
        self.edit_detail(key, attempt, |detail| detail.late_report = Some(report.clone()))?;
        Ok(Reply::Done)
    }
}

/// Records an attempt whose job was already accepted. Only a successful status other than 202 ends the job. A failed
/// request does not, because the receiver is known to have the job.
fn settle_accepted(
    touched: &mut Touched,
    settle: &Settle,
    standing: JobStanding,
    recorded_by: (NodeId, u64),
    tally: &mut Tally,
) -> Reply {
    let (fire, Some(state)) = (settle.of.fire, &mut touched.after) else {
        return Reply::Repeat;
    };
    let is_new = record_new_attempt(state, settle, recorded_by);
    let mut attempts = settle.attempt;
    if let Some(live) = live_mut(state, fire).filter(|_| standing == JobStanding::Running) {
        attempts = live.attempts.max(attempts);
        live.attempts = attempts;
    }
    if settle.result.ends_task() && state.life == Life::Pending && is_current(state, settle.of.revision) {
        end_task(state, fire, settle.at_ms, tally);
        finish_if_done(state, settle.expire_ms);
    }
    let is_delivered = matches!(settle.result, AttemptResult::Delivered | AttemptResult::DeliveredLast);
    if standing == JobStanding::Running && is_delivered && settle.reason != Reason::Http(ACCEPTED) {
        let ending = Ending {
            attempts,
            retry_ms: None,
            expire_ms: settle.expire_ms,
        };
        end(touched, fire, (settle.at_ms, settle.reason), ending, tally);
        return Reply::Done;
    }
    if is_new { Reply::Done } else { Reply::Repeat }
}

fn is_open(state: &TaskState, ticket: &JobTicket) -> bool {
    matches!(
        JobStanding::of(state, ticket),
        JobStanding::Unaccepted | JobStanding::Running
    )
}

fn live_mut(state: &mut TaskState, fire: FireKey) -> Option<&mut LiveFire> {
    state.live.iter_mut().find(|live| live.fire == fire)
}

/// The task's entry for the unfinished run of a job that is past its deadline. `None` if the job has ended or its
/// deadline has moved since the leader checked it.
fn overdue<'t>(touched: &'t mut Touched, job: &OverdueJob) -> Option<&'t mut LiveFire> {
    let at_ms = job.expected_ms;
    live_mut(touched.after.as_mut()?, job.fire).filter(|live| live.phase == Phase::Running { at_ms })
}

/// Records the long job that `ticket` identifies as running, and advances the schedule if the job is for the next due
/// time. Returns false if the job was already accepted or its run is over.
pub(crate) fn begin(state: &mut TaskState, ticket: &JobTicket, at_ms: u64, tally: &mut Tally) -> bool {
    if JobStanding::of(state, ticket) != JobStanding::Unaccepted {
        return false;
    }
    let (fire, attempts) = (ticket.fire, attempts_with(state, ticket));
    let (expected_ms, skipped) = if state.next_due_ms == Some(ticket.expected_ms) {
        (ticket.expected_ms, ticket.skipped)
    } else {
        (fire.due_ms, Skipped::default())
    };
    let of = FireRef {
        key: ticket.key,
        generation: 0,
        revision: ticket.revision,
        fire,
        expected_ms,
        skipped,
        next_due_ms: ticket.next_due_ms,
    };
    // Pass the highest attempt number: this attempt may already be recorded as failed, and must not be rejected as a
    // duplicate.
    let Some(taken) = take(state, &of, u16::MAX, at_ms, tally) else {
        return false;
    };
    let job = LongJob {
        fire,
        revision: ticket.revision,
        terms: ticket.terms,
        accepted_ms: at_ms,
        heard_ms: None,
        progress: None,
        message: String::new(),
    };
    let phase = job.phase();
    put_back(
        state,
        LiveFire {
            attempts,
            phase,
            ..taken
        },
    );
    state.jobs.begin(job);
    true
}

/// Ends a running job and returns it. The run gets its outcome, or waits for another attempt if `retry_ms` is set.
/// `None` if `fire` has no running job.
fn end(
    touched: &mut Touched,
    fire: FireKey,
    (at_ms, reason): (u64, Reason),
    Ending {
        attempts,
        retry_ms,
        expire_ms,
    }: Ending,
    tally: &mut Tally,
) -> Option<LongJob> {
    let state = touched.after.as_mut()?;
    let place = state
        .live
        .iter()
        .position(|live| live.fire == fire && live.is_running())?;
    let live = LiveFire {
        attempts,
        ..state.live.remove(place)
    };
    let job = state.end_job(fire, attempts, reason)?;
    let is_sent = true;
    if let Some(at_ms) = retry_ms {
        let phase = Phase::Retrying { at_ms, reason, is_sent };
        put_back(state, LiveFire { phase, ..live });
    } else {
        let is_success = matches!(reason, Reason::JobSucceeded | Reason::Http(_));
        let outcome = Outcome {
            fire,
            revision: job.revision,
            count: 1,
            attempts,
            verdict: if is_success {
                Verdict::Delivered
            } else {
                Verdict::Failed
            },
            reason,
            is_sent,
            at_ms,
            edits: 0,
            has_reported_doubt: false,
        };
        conclude(state, outcome, tally);
        finish_if_done(state, expire_ms);
    }
    // Make the dispatcher read the task again: it may be sleeping until the job's deadline, or be about to send a
    // retry.
    touched.is_cancelled |= state.claimed().is_none();
    Some(job)
}

fn last_heartbeat(job: &LongJob) -> Option<StoredReport> {
    Some(StoredReport {
        at_ms: job.heard_ms?,
        has_succeeded: None,
        progress: job.progress,
        message: job.message.clone(),
        output: String::new(),
    })
}
