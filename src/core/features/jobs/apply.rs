//! Applies the operations on long jobs, and records attempts whose job was already accepted.
//!
//! An operation that no longer matches the task's state changes nothing, and returns [`Reply::Changed`] so that the
//! leader decides again.

use crate::apply::failures::cancel_runs;
use crate::apply::fire::{conclude, end_task, finish_if_done, put_back, record_new_attempt, take};
use crate::apply::write::{is_duplicate_request, remember_request};
use crate::apply::{Batch, LoadedTask, Tally, View};
use crate::features::jobs::{
    ACCEPTED, JobStanding, attempt_count, can_cancel, is_current, is_time_to_store_heartbeat, reason_of,
    should_store_late_report,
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
    /// Applies an operation on a long job: a run that its receiver accepts with HTTP 202, and reports on later.
    pub(crate) fn apply_job_op(&mut self, op: &JobOp) -> Result<Reply, V::Error> {
        match op {
            JobOp::Accept {
                settle: attempt,
                captured: response,
                terms: time_limits,
            } => self.accept_job(attempt, response.as_deref(), *time_limits),
            JobOp::Heartbeat { ticket, report } => self.apply_heartbeat(ticket, report),
            JobOp::Finish { ticket, report, ending } => self.finish_job(ticket, report, *ending),
            JobOp::Late { key, attempt, report } => self.store_late_report(*key, *attempt, report),
            // A former leader may have missed the job's reports, so ignore its decision that the job is overdue.
            JobOp::Extend { job, .. } | JobOp::TimeOut { job, .. } if job.generation != self.group.generation => {
                Ok(Reply::Stale)
            }
            JobOp::Extend { job, until_ms } => self.extend_job(job, *until_ms),
            JobOp::TimeOut {
                job,
                reason,
                at_ms,
                ending,
            } => self.time_out_job(job, *at_ms, *reason, *ending),
            JobOp::Cancel {
                key,
                revision,
                fires,
                stamp,
                expire_ms,
            } => self.cancel_requested_runs(*key, *revision, fires, *stamp, *expire_ms),
        }
    }

    /// Records an attempt that got a 202 response, and marks its job as running.
    fn accept_job(
        &mut self,
        attempt: &Settle,
        response: Option<&Captured>,
        terms: JobTerms,
    ) -> Result<Reply, V::Error> {
        let run = &attempt.of;
        if run.generation != self.group.generation {
            return Ok(Reply::Stale);
        }

        let ticket = ticket_of_attempt(attempt, terms);
        let (loaded, metrics) = self.load_task(run.key)?;
        if let Some(state) = &mut loaded.state {
            mark_job_running(state, &ticket, attempt.at_ms, metrics);
        }

        self.record_attempt_and_response(attempt, response)
    }

    /// Records the result of an attempt whose job was already accepted. `standing` is that job's current state.
    pub(crate) fn settle_job(&mut self, settle: &Settle, standing: JobStanding) -> Result<Reply, V::Error> {
        let recorded_by = (self.group.leader.unwrap_or_default(), self.log_index);
        let (loaded, metrics) = self.load_task(settle.of.key)?;
        Ok(record_attempt_of_accepted_job(
            loaded,
            settle,
            standing,
            recorded_by,
            metrics,
        ))
    }

    /// Stores a job's heartbeat with its progress, and postpones the time at which the job counts as lost.
    ///
    /// Replies `Changed` and drops the heartbeat if the job has ended, or if the previous heartbeat is too recent.
    fn apply_heartbeat(&mut self, ticket: &JobTicket, report: &StoredReport) -> Result<Reply, V::Error> {
        let (loaded, metrics) = self.load_task(ticket.key)?;
        let Some(state) = loaded.state.as_mut().filter(|state| is_unfinished(state, ticket)) else {
            return Ok(Reply::Changed);
        };

        // A heartbeat can arrive before the receiver's HTTP 202 is recorded. It then starts the job.
        let has_started_job = mark_job_running(state, ticket, report.at_ms, metrics);
        let reply = store_heartbeat(state, ticket, report);

        // The receiver has the job, so the dispatcher must drop any retry that it is about to send.
        if has_started_job {
            loaded.refresh_dispatcher();
        }

        Ok(reply)
    }

    /// Ends a job with its final report, and stores that report.
    ///
    /// Replies `Changed` and does nothing if the operation does not apply, so that the leader decides again.
    fn finish_job(&mut self, ticket: &JobTicket, report: &StoredReport, ending: Ending) -> Result<Reply, V::Error> {
        let (loaded, metrics) = self.load_task(ticket.key)?;
        let Some(state) = &mut loaded.state else {
            return Ok(Reply::Changed);
        };
        let Some(reason) = reason_of(report) else {
            // A report without a result is a heartbeat, which cannot end a job.
            return Ok(Reply::Changed);
        };
        // The leader's decision is outdated if the job has ended, or the run has had another attempt since.
        if !is_unfinished(state, ticket) || attempt_count(state, ticket) != ending.attempts {
            return Ok(Reply::Changed);
        }

        // A quick job can finish before the receiver's HTTP 202 is recorded, so it may have to be started first.
        mark_job_running(state, ticket, report.at_ms, metrics);
        let job = end_running_job(loaded, ticket.fire, report.at_ms, reason, ending, metrics);

        let last_progress = job.and_then(|job| job.progress);
        let report = StoredReport {
            progress: report.progress.or(last_progress),
            ..report.clone()
        };
        self.store_report(ticket.key, ticket.fire, ending.attempts, report)?;
        Ok(Reply::Done)
    }

    fn extend_job(&mut self, job: &OverdueJob, until_ms: u64) -> Result<Reply, V::Error> {
        let (loaded, _) = self.load_task(job.key)?;
        let Some(live) = overdue_run(loaded, job) else {
            return Ok(Reply::Changed);
        };

        live.phase = Phase::Running { at_ms: until_ms };
        Ok(Reply::Done)
    }

    /// Ends a job that has exceeded its timeout or lost its heartbeat, and keeps its last heartbeat as its report.
    fn time_out_job(
        &mut self,
        job: &OverdueJob,
        at_ms: u64,
        reason: Reason,
        ending: Ending,
    ) -> Result<Reply, V::Error> {
        let (loaded, metrics) = self.load_task(job.key)?;
        if overdue_run(loaded, job).is_none_or(|live| live.attempts != ending.attempts) {
            return Ok(Reply::Changed);
        }

        let ended = end_running_job(loaded, job.fire, at_ms, reason, ending, metrics);
        if let Some(heartbeat) = ended.as_ref().and_then(last_heartbeat) {
            self.store_report(job.key, job.fire, ending.attempts, heartbeat)?;
        }
        Ok(Reply::Done)
    }

    /// Cancels the runs in `fires` at a client's request, and asks their workers to stop. If no run is left, the task
    /// finishes and expires at `expire_ms`.
    ///
    /// Replies `Changed` if there is nothing to cancel, or if the request that `stamp` identifies was applied before.
    fn cancel_requested_runs(
        &mut self,
        key: TaskKey,
        revision: u32,
        fires: &[FireKey],
        stamp: Stamp,
        expire_ms: u64,
    ) -> Result<Reply, V::Error> {
        let (loaded, metrics) = self.load_task(key)?;
        let Some(state) = loaded.state_at_revision(revision) else {
            return Ok(Reply::Changed);
        };

        let is_selected = |live: &LiveFire| can_cancel(live) && fires.contains(&live.fire);
        // A worker can resume its heartbeats after its job was ended as lost. It must stop too.
        let must_stop = |execution: &Execution| execution.is_resumed() && fires.contains(&execution.fire);
        let has_effect = state.live.iter().any(is_selected) || state.tracking.resumed_workers().any(must_stop);
        let is_repeated_request = is_duplicate_request(state, stamp);
        if is_repeated_request || !has_effect {
            return Ok(Reply::Changed);
        }

        // Cancelling removes the jobs, so save their last heartbeats first.
        let heartbeats = last_heartbeats(state, is_selected);

        cancel_runs(state, is_selected, (stamp.at_ms, Reason::Cancelled), metrics);
        state.tracking.edit_executions(|execution| {
            if must_stop(execution) {
                execution.status = execution.stopping(stamp.at_ms);
            }
        });

        // Remember the request, so that a repetition is recognised.
        remember_request(state, stamp);
        finish_if_done(state, expire_ms);
        // The dispatcher may be about to send one of the cancelled runs.
        loaded.refresh_dispatcher();

        for (attempt, heartbeat) in heartbeats {
            self.store_report(key, attempt.fire, attempt.number, heartbeat)?;
        }
        Ok(Reply::Done)
    }

    /// Stores `report` with attempt `number` of the run `fire`. A report without output keeps the output that the job
    /// wrote while it was running.
    fn store_report(
        &mut self,
        key: TaskKey,
        fire: FireKey,
        number: u16,
        mut report: StoredReport,
    ) -> Result<(), V::Error> {
        self.edit_detail(key, AttemptKey { fire, number }, |detail| {
            // The output of a running job is saved as a report without a result. Keep that output. This is safe when
            // replaying logs of releases up to 0.4.0, because those never saved such output.
            if let Some(saved) = detail.report.take()
                && saved.has_succeeded.is_none()
                && report.output.is_empty()
            {
                report.output = saved.output;
            }
            detail.report = Some(report);
        })
    }

    /// Stores the output that a running job has written so far. Replies `Changed` if the job is no longer running.
    pub(crate) fn save_output(
        &mut self,
        key: TaskKey,
        fire: FireKey,
        at_ms: u64,
        output: &str,
    ) -> Result<Reply, V::Error> {
        let state = self.load_state(key)?;
        let running = state
            .as_deref()
            .and_then(|state| state.running_jobs().find(|(live, _)| live.fire == fire));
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
        self.store_report(key, fire, attempts, report)?;
        Ok(Reply::Done)
    }

    /// Stores a report that arrived after its job had ended. The run's outcome stays as it is.
    ///
    /// Replies [`Reply::Changed`] and stores nothing if the task is gone, or if an earlier late report must be kept.
    fn store_late_report(
        &mut self,
        key: TaskKey,
        attempt: AttemptKey,
        report: &StoredReport,
    ) -> Result<Reply, V::Error> {
        let task_exists = self.load_state(key)?.is_some_and(|state| state.life != Life::Deleted);

        let detail = self.detail(key, attempt.fire, attempt.number)?;
        let stored = detail.and_then(|detail| detail.late_report);
        if !task_exists || !should_store_late_report(report, stored.as_ref()) {
            return Ok(Reply::Changed);
        }

        self.edit_detail(key, attempt, |detail| detail.late_report = Some(report.clone()))?;
        Ok(Reply::Done)
    }
}

/// Records the result of a request for a job that the receiver has already accepted.
///
/// A successful response other than HTTP 202 ends the job. A failed request leaves the job running, because the
/// receiver is known to have it.
///
/// `recorded_by` is the leader's id and the log index. Returns [`Reply::Repeat`] if the attempt was recorded before and
/// does not end the job.
fn record_attempt_of_accepted_job(
    loaded: &mut LoadedTask,
    attempt: &Settle,
    standing: JobStanding,
    recorded_by: (NodeId, u64),
    metrics: &mut Tally,
) -> Reply {
    let Some(state) = &mut loaded.state else {
        return Reply::Repeat;
    };
    let Settle {
        of: FireRef { fire, revision, .. },
        attempt: attempt_number,
        expire_ms: task_expiry_ms,
        ..
    } = *attempt;
    let is_running = standing == JobStanding::Running;

    let is_new_attempt = record_new_attempt(state, attempt, recorded_by);
    let attempts = if is_running {
        raise_attempt_count(state, fire, attempt_number)
    } else {
        attempt_number
    };

    // Some responses, such as HTTP 410, stop the task's future runs. That is independent of this job's result.
    if attempt.result.ends_task() && state.life == Life::Pending && is_current(state, revision) {
        end_task(state, fire, attempt.at_ms, metrics);
        finish_if_done(state, task_expiry_ms);
    }

    // `DeliveredLast` is a success that also stops the task.
    let is_delivered = matches!(attempt.result, AttemptResult::Delivered | AttemptResult::DeliveredLast);
    if is_running && is_delivered && attempt.reason != Reason::Http(ACCEPTED) {
        let ending = Ending {
            attempts,
            retry_ms: None,
            expire_ms: task_expiry_ms,
        };
        end_running_job(loaded, fire, attempt.at_ms, attempt.reason, ending, metrics);
        return Reply::Done;
    }

    if is_new_attempt { Reply::Done } else { Reply::Repeat }
}

/// Raises the attempt count of the unfinished run `fire` to at least `attempt_number`, and returns the new count.
fn raise_attempt_count(state: &mut TaskState, fire: FireKey, attempt_number: u16) -> u16 {
    let Some(run) = unfinished_run_mut(state, fire) else {
        return attempt_number;
    };
    run.attempts = run.attempts.max(attempt_number);
    run.attempts
}

fn is_unfinished(state: &TaskState, ticket: &JobTicket) -> bool {
    matches!(
        JobStanding::of(state, ticket),
        JobStanding::Unaccepted | JobStanding::Running
    )
}

/// Copies a heartbeat's time, progress and message to its job. Replies `Changed` and stores nothing if the job is not
/// running, or if the previous heartbeat is too recent.
fn store_heartbeat(state: &mut TaskState, ticket: &JobTicket, report: &StoredReport) -> Reply {
    let Some(job) = state.jobs.get_mut(ticket.fire) else {
        return Reply::Changed;
    };
    if !is_time_to_store_heartbeat(job, report.at_ms) {
        return Reply::Changed;
    }

    job.heard_ms = Some(report.at_ms);
    job.progress = report.progress.or(job.progress);
    if !report.message.is_empty() {
        let end = report.message.floor_char_boundary(RUNNING_MESSAGE_BYTES_MAX);
        report.message[..end].clone_into(&mut job.message);
    }

    // The heartbeat has moved the job's next deadline, which is stored in the phase of its run.
    let phase = job.phase();
    let attempts = attempt_count(state, ticket);
    if let Some(run) = unfinished_run_mut(state, ticket.fire) {
        run.attempts = attempts;
        run.phase = phase;
    }

    Reply::Done
}

fn unfinished_run_mut(state: &mut TaskState, fire: FireKey) -> Option<&mut LiveFire> {
    state.live.iter_mut().find(|live| live.fire == fire)
}

/// The task's entry for the unfinished run of a job that is past its deadline. `None` if the job has ended or its
/// deadline has moved since the leader checked it.
fn overdue_run<'t>(loaded: &'t mut LoadedTask, job: &OverdueJob) -> Option<&'t mut LiveFire> {
    let at_ms = job.expected_ms;
    unfinished_run_mut(loaded.state.as_mut()?, job.fire).filter(|live| live.phase == Phase::Running { at_ms })
}

/// Records the long job that `ticket` identifies as running, and advances the schedule if the job is for the next due
/// time.
///
/// Returns whether this call has started the job. It has not if the job was started before, or if its run is over.
pub(crate) fn mark_job_running(state: &mut TaskState, ticket: &JobTicket, at_ms: u64, metrics: &mut Tally) -> bool {
    if JobStanding::of(state, ticket) != JobStanding::Unaccepted {
        return false;
    }

    let attempts = attempt_count(state, ticket);
    let run = run_of_ticket(state, ticket);

    // The run is taken out of the task here, and put back below as running.
    let Some(mut unfinished_run) = take_run_or_advance_schedule(state, &run, at_ms, metrics) else {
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
    unfinished_run.attempts = attempts;
    unfinished_run.phase = job.phase();

    put_back(state, unfinished_run);
    state.jobs.begin(job);
    true
}

/// Takes `run` out of the task's unfinished runs or, if it is for the next due time, off the schedule. `None` if the
/// run is over.
fn take_run_or_advance_schedule(
    state: &mut TaskState,
    run: &FireRef,
    at_ms: u64,
    metrics: &mut Tally,
) -> Option<LiveFire> {
    // The job's attempt may already be recorded as failed, so its real number could be rejected as a duplicate.
    let after_all_attempts = u16::MAX;
    take(state, run, after_all_attempts, at_ms, metrics)
}

/// Converts a job's ticket to a reference to its run. The reference also says which due time the task should have now
/// (`expected_ms`), and which due times before the run must be recorded as skipped.
///
/// For example, after an outage an hourly task is still due at 08:00 when the leader sends the run for 10:00. The
/// ticket then expects 08:00 and skips two due times. If the task has skipped those two in the meantime, the reference
/// expects 10:00 and skips none.
fn run_of_ticket(state: &TaskState, ticket: &JobTicket) -> FireRef {
    let has_schedule_moved_on = state.next_due_ms != Some(ticket.expected_ms);
    let (expected_ms, skipped) = if has_schedule_moved_on {
        // The due times before this run have been skipped already.
        (ticket.fire.due_ms, Skipped::default())
    } else {
        (ticket.expected_ms, ticket.skipped)
    };

    FireRef {
        key: ticket.key,
        // A report is valid under any leader, so nothing reads the leader's generation.
        generation: 0,
        revision: ticket.revision,
        fire: ticket.fire,
        expected_ms,
        skipped,
        next_due_ms: ticket.next_due_ms,
    }
}

/// Builds the ticket that identifies the job of an `attempt` that got an HTTP 202 response. With it, that response can
/// start the job in the same way as the job's first report does.
fn ticket_of_attempt(attempt: &Settle, time_limits: JobTerms) -> JobTicket {
    let run = &attempt.of;
    JobTicket {
        key: run.key,
        revision: run.revision,
        fire: run.fire,
        attempt: attempt.attempt,
        expected_ms: run.expected_ms,
        skipped: run.skipped,
        next_due_ms: run.next_due_ms,
        terms: time_limits,
        // Starting a job reads neither of these fields.
        expire_ms: 0,
        edits: 0,
    }
}

/// Ends a running job and returns it. `None` if the run `fire` has no running job.
///
/// If `ending` has a time for another attempt, the run waits until then. Otherwise it gets its final outcome.
fn end_running_job(
    loaded: &mut LoadedTask,
    fire: FireKey,
    at_ms: u64,
    reason: Reason,
    ending: Ending,
    metrics: &mut Tally,
) -> Option<LongJob> {
    let state = loaded.state.as_mut()?;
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
            // The last request did reach the receiver, since it started a job.
            is_sent: true,
        };
        put_back(state, live);
    } else {
        let outcome = job_outcome(fire, job.revision, ending.attempts, reason, at_ms);
        conclude(state, outcome, metrics);
        finish_if_done(state, ending.expire_ms);
    }

    // The dispatcher may be sleeping until the job's deadline, or be about to send a retry.
    loaded.refresh_dispatcher();
    Some(job)
}

/// The outcome of the run `fire`, whose job has ended at `at_ms` for `reason`.
fn job_outcome(fire: FireKey, revision: u32, attempts: u16, reason: Reason, at_ms: u64) -> Outcome {
    // `Reason::Http` is always a success here, because a failed request never ends an accepted job.
    let verdict = match reason {
        Reason::JobSucceeded | Reason::Http(_) => Verdict::Delivered,
        _ => Verdict::Failed,
    };

    Outcome {
        fire,
        revision,
        count: 1,
        attempts,
        verdict,
        reason,
        is_sent: true,
        at_ms,
        // Filled in when the outcome is recorded.
        edits: 0,
        // Set afterwards if the worker says that it cannot tell whether the work was done.
        has_reported_doubt: false,
    }
}

/// The last heartbeat of each selected running job, with the attempt that it belongs to.
fn last_heartbeats(state: &TaskState, is_selected: impl Fn(&LiveFire) -> bool) -> Vec<(AttemptKey, StoredReport)> {
    let mut heartbeats = Vec::new();
    for (run, job) in state.running_jobs() {
        if is_selected(run)
            && let Some(heartbeat) = last_heartbeat(job)
        {
            let attempt = AttemptKey {
                fire: run.fire,
                number: run.attempts,
            };
            heartbeats.push((attempt, heartbeat));
        }
    }
    heartbeats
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
