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
    /// Applies an operation on a long job.
    pub(crate) fn job(&mut self, op: &JobOp) -> Result<Reply, V::Error> {
        match op {
            JobOp::Accept {
                settle,
                captured,
                terms,
            } => self.accept(settle, captured.as_deref(), *terms),
            JobOp::Heartbeat { ticket, report } => self.heartbeat(ticket, report),
            JobOp::Finish { ticket, report, ending } => self.finish_job(ticket, report, *ending),
            JobOp::Late { key, attempt, report } => self.store_late_report(*key, *attempt, report),
            // Only the current leader can tell that a job has not reported.
            JobOp::Extend { job, .. } | JobOp::TimeOut { job, .. } if job.generation != self.group.generation => {
                Ok(Reply::Stale)
            }
            JobOp::Extend { job, until_ms } => self.extend_job(job, *until_ms),
            JobOp::TimeOut {
                job,
                reason,
                at_ms,
                ending,
            } => self.time_out(job, *at_ms, *reason, *ending),
            JobOp::Cancel {
                key,
                revision,
                fires,
                stamp,
                expire_ms,
            } => self.cancel_fires(*key, *revision, fires, *stamp, *expire_ms),
        }
    }

    /// Records an attempt that got a 202 response, and marks its job as running.
    fn accept(&mut self, settle: &Settle, captured: Option<&Captured>, terms: JobTerms) -> Result<Reply, V::Error> {
        let run = &settle.of;
        if run.generation != self.group.generation {
            return Ok(Reply::Stale);
        }

        // A 202 begins a job in the same way as a first report, so build the ticket that such a report would have.
        let ticket = JobTicket {
            key: run.key,
            revision: run.revision,
            fire: run.fire,
            attempt: settle.attempt,
            expected_ms: run.expected_ms,
            skipped: run.skipped,
            next_due_ms: run.next_due_ms,
            terms,
            expire_ms: 0,
            edits: 0,
        };
        let (touched, tally) = self.touch(run.key)?;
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

    /// Stores a job's heartbeat with its progress, and postpones the time at which the job counts as lost.
    fn heartbeat(&mut self, ticket: &JobTicket, report: &StoredReport) -> Result<Reply, V::Error> {
        let (touched, tally) = self.touch(ticket.key)?;
        let Some(state) = touched.after.as_mut().filter(|state| is_open(state, ticket)) else {
            return Ok(Reply::Changed);
        };

        // If this heartbeat is the first sign that the job was accepted, stop any retry that is about to be sent.
        let is_first_sign = begin(state, ticket, report.at_ms, tally);
        touched.is_cancelled |= is_first_sign && state.claimed().is_none();

        let Some(job) = state.jobs.get_mut(ticket.fire) else {
            return Ok(Reply::Changed);
        };
        if !takes_heartbeat(job, report.at_ms) {
            return Ok(Reply::Changed);
        }

        job.heard_ms = Some(report.at_ms);
        job.progress = report.progress.or(job.progress);
        if !report.message.is_empty() {
            let end = report.message.floor_char_boundary(RUNNING_MESSAGE_BYTES_MAX);
            report.message[..end].clone_into(&mut job.message);
        }

        // The run's phase holds the job's next deadline.
        let phase = job.phase();
        let attempts = attempts_with(state, ticket);
        if let Some(live) = live_mut(state, ticket.fire) {
            live.attempts = attempts;
            live.phase = phase;
        }
        Ok(Reply::Done)
    }

    /// Ends a job with its final report, and stores that report.
    fn finish_job(&mut self, ticket: &JobTicket, report: &StoredReport, ending: Ending) -> Result<Reply, V::Error> {
        let (touched, tally) = self.touch(ticket.key)?;
        let Some(state) = &mut touched.after else {
            return Ok(Reply::Changed);
        };
        let Some(reason) = reason_of(report) else {
            return Ok(Reply::Changed);
        };
        // The leader's decision is outdated if the job has ended, or the run has had another attempt since.
        if !is_open(state, ticket) || attempts_with(state, ticket) != ending.attempts {
            return Ok(Reply::Changed);
        }

        // A quick job can report its result before its 202 is recorded.
        begin(state, ticket, report.at_ms, tally);
        let job = end_running_job(touched, ticket.fire, report.at_ms, reason, ending, tally);

        let last_progress = job.and_then(|job| job.progress);
        let report = StoredReport {
            progress: report.progress.or(last_progress),
            ..report.clone()
        };
        self.keep_report(ticket.key, ticket.fire, ending.attempts, report)?;
        Ok(Reply::Done)
    }

    fn extend_job(&mut self, job: &OverdueJob, until_ms: u64) -> Result<Reply, V::Error> {
        let (touched, _) = self.touch(job.key)?;
        let Some(live) = overdue_run(touched, job) else {
            return Ok(Reply::Changed);
        };

        live.phase = Phase::Running { at_ms: until_ms };
        Ok(Reply::Done)
    }

    /// Ends a job that has exceeded its timeout or lost its heartbeat, and keeps its last heartbeat as its report.
    fn time_out(&mut self, job: &OverdueJob, at_ms: u64, reason: Reason, ending: Ending) -> Result<Reply, V::Error> {
        let (touched, tally) = self.touch(job.key)?;
        if overdue_run(touched, job).is_none_or(|live| live.attempts != ending.attempts) {
            return Ok(Reply::Changed);
        }

        let ended = end_running_job(touched, job.fire, at_ms, reason, ending, tally);
        if let Some(heartbeat) = ended.as_ref().and_then(last_heartbeat) {
            self.keep_report(job.key, job.fire, ending.attempts, heartbeat)?;
        }
        Ok(Reply::Done)
    }

    /// Cancels the runs in `fires` at a client's request, and asks the workers that still work on them to stop.
    fn cancel_fires(
        &mut self,
        key: TaskKey,
        revision: u32,
        fires: &[FireKey],
        stamp: Stamp,
        expire_ms: u64,
    ) -> Result<Reply, V::Error> {
        let (touched, tally) = self.touch(key)?;
        let Some(state) = touched.live(revision) else {
            return Ok(Reply::Changed);
        };

        let is_selected = |live: &LiveFire| can_cancel(live) && fires.contains(&live.fire);
        // A resumed worker is one that sent a heartbeat again after its job had been given up.
        let must_stop = |execution: &Execution| execution.is_resumed() && fires.contains(&execution.fire);
        let has_effect = state.live.iter().any(is_selected) || state.tracking.holders().any(must_stop);
        let is_repeated_request = is_done(state, stamp);
        if is_repeated_request || !has_effect {
            return Ok(Reply::Changed);
        }

        // Cancelling removes the jobs, so save their last heartbeats first.
        let mut heartbeats = Vec::new();
        for (live, job) in state.running_jobs() {
            if is_selected(live)
                && let Some(heartbeat) = last_heartbeat(job)
            {
                heartbeats.push((live.fire, live.attempts, heartbeat));
            }
        }

        let keeps_run = |live: &LiveFire| !is_selected(live);
        cancel(state, keeps_run, None, (stamp.at_ms, Reason::Cancelled), tally);
        state.tracking.edit_executions(|execution| {
            if must_stop(execution) {
                execution.status = execution.stopping(stamp.at_ms);
            }
        });

        answered(state, stamp);
        finish_if_done(state, expire_ms);
        // The dispatcher may be about to send one of the cancelled runs.
        touched.is_cancelled |= state.claimed().is_none();

        for (fire, attempts, heartbeat) in heartbeats {
            self.keep_report(key, fire, attempts, heartbeat)?;
        }
        Ok(Reply::Done)
    }

    /// Stores `report` with attempt `number` of the run `fire`. A report without output keeps the output that the job
    /// wrote while it was running.
    fn keep_report(
        &mut self,
        key: TaskKey,
        fire: FireKey,
        number: u16,
        mut report: StoredReport,
    ) -> Result<(), V::Error> {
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

    /// Stores the output that a running job has written so far.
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

        let attempts = live.attempts;
        let report = StoredReport {
            at_ms,
            has_succeeded: None,
            progress: job.progress,
            message: job.message.clone(),
            output: output.to_owned(),
        };
        self.keep_report(key, fire, attempts, report)?;
        Ok(Reply::Done)
    }

    /// Stores a report that arrived after its job had ended. The run's outcome stays as it is.
    fn store_late_report(
        &mut self,
        key: TaskKey,
        attempt: AttemptKey,
        report: &StoredReport,
    ) -> Result<Reply, V::Error> {
        let (touched, _) = self.touch(key)?;
        let exists = touched.after.as_ref().is_some_and(|state| state.life != Life::Deleted);

        let detail = self.detail(key, attempt.fire, attempt.number)?;
        let stored = detail.and_then(|detail| detail.late_report);
        if !exists || !replaces(report, stored.as_ref()) {
            return Ok(Reply::Changed);
        }

        self.edit_detail(key, attempt, |detail| detail.late_report = Some(report.clone()))?;
        Ok(Reply::Done)
    }
}

/// Records an attempt whose job was already accepted. Only a successful status other than 202 ends the job. A failed
/// request does not, because the receiver is known to have the job.
///
/// `recorded_by` is the leader and the log index. Returns [`Reply::Repeat`] if the attempt is neither new nor ends the
/// job.
fn settle_accepted(
    touched: &mut Touched,
    settle: &Settle,
    standing: JobStanding,
    recorded_by: (NodeId, u64),
    tally: &mut Tally,
) -> Reply {
    let Some(state) = &mut touched.after else {
        return Reply::Repeat;
    };
    let fire = settle.of.fire;
    let is_running = standing == JobStanding::Running;

    let is_new_attempt = record_new_attempt(state, settle, recorded_by);
    let mut attempts = settle.attempt;
    if is_running && let Some(live) = live_mut(state, fire) {
        attempts = live.attempts.max(attempts);
        live.attempts = attempts;
    }

    // A response can end the whole task, whatever becomes of the job.
    if settle.result.ends_task() && state.life == Life::Pending && is_current(state, settle.of.revision) {
        end_task(state, fire, settle.at_ms, tally);
        finish_if_done(state, settle.expire_ms);
    }

    let is_delivered = matches!(settle.result, AttemptResult::Delivered | AttemptResult::DeliveredLast);
    if is_running && is_delivered && settle.reason != Reason::Http(ACCEPTED) {
        let ending = Ending {
            attempts,
            retry_ms: None,
            expire_ms: settle.expire_ms,
        };
        end_running_job(touched, fire, settle.at_ms, settle.reason, ending, tally);
        return Reply::Done;
    }

    if is_new_attempt { Reply::Done } else { Reply::Repeat }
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
fn overdue_run<'t>(touched: &'t mut Touched, job: &OverdueJob) -> Option<&'t mut LiveFire> {
    let at_ms = job.expected_ms;
    live_mut(touched.after.as_mut()?, job.fire).filter(|live| live.phase == Phase::Running { at_ms })
}

/// Records the long job that `ticket` identifies as running, and advances the schedule if the job is for the next due
/// time. Returns false if the job was already accepted or its run is over.
pub(crate) fn begin(state: &mut TaskState, ticket: &JobTicket, at_ms: u64, tally: &mut Tally) -> bool {
    if JobStanding::of(state, ticket) != JobStanding::Unaccepted {
        return false;
    }
    let attempts = attempts_with(state, ticket);

    // Pass the highest attempt number: this attempt may already be recorded as failed, and must not be rejected as a
    // duplicate.
    let run = run_of_ticket(state, ticket);
    let Some(mut live) = take(state, &run, u16::MAX, at_ms, tally) else {
        return false;
    };

    let job = LongJob {
        fire: ticket.fire,
        revision: ticket.revision,
        terms: ticket.terms,
        accepted_ms: at_ms,
        heard_ms: None,
        progress: None,
        message: String::new(),
    };
    live.attempts = attempts;
    live.phase = job.phase();

    put_back(state, live);
    state.jobs.begin(job);
    true
}

/// Describes the ticket's run as the leader that sent it would have recorded it.
fn run_of_ticket(state: &TaskState, ticket: &JobTicket) -> FireRef {
    let mut run = FireRef {
        key: ticket.key,
        generation: 0,
        revision: ticket.revision,
        fire: ticket.fire,
        expected_ms: ticket.expected_ms,
        skipped: ticket.skipped,
        next_due_ms: ticket.next_due_ms,
    };

    // If the schedule has moved on, the due times before this run have been skipped already.
    if state.next_due_ms != Some(ticket.expected_ms) {
        run.expected_ms = ticket.fire.due_ms;
        run.skipped = Skipped::default();
    }
    run
}

/// Ends a running job and returns it. The run gets its outcome, or waits for another attempt if `retry_ms` is set.
/// `None` if `fire` has no running job.
fn end_running_job(
    touched: &mut Touched,
    fire: FireKey,
    at_ms: u64,
    reason: Reason,
    ending: Ending,
    tally: &mut Tally,
) -> Option<LongJob> {
    let state = touched.after.as_mut()?;
    let position = state
        .live
        .iter()
        .position(|live| live.fire == fire && live.is_running())?;

    let mut live = state.live.remove(position);
    let job = state.end_job(fire, ending.attempts, reason)?;

    if let Some(retry_ms) = ending.retry_ms {
        live.attempts = ending.attempts;
        live.phase = Phase::Retrying {
            at_ms: retry_ms,
            reason,
            is_sent: true,
        };
        put_back(state, live);
    } else {
        // An HTTP status ends a job only if it means success.
        let verdict = match reason {
            Reason::JobSucceeded | Reason::Http(_) => Verdict::Delivered,
            _ => Verdict::Failed,
        };
        let outcome = Outcome {
            fire,
            revision: job.revision,
            count: 1,
            attempts: ending.attempts,
            verdict,
            reason,
            is_sent: true,
            at_ms,
            edits: 0,
            has_reported_doubt: false,
        };
        conclude(state, outcome, tally);
        finish_if_done(state, ending.expire_ms);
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
