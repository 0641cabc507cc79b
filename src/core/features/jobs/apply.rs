//! Applies the operations on long jobs, and records attempts whose job was already accepted.
//!
//! An operation that no longer matches the task's state changes nothing, and replies `NOT_APPLIED` so that the
//! leader decides again.

use crate::apply::failures::cancel_runs;
use crate::apply::fire::{conclude, end_task, finish_if_done, put_back, record_new_attempt};
use crate::apply::write::{is_duplicate_request, remember_request};
use crate::apply::{Batch, LoadedTask, Tally, View};
use crate::features::jobs::start::{mark_job_running, ticket_of_attempt};
use crate::features::jobs::{
    ACCEPTED, JobStanding, attempt_count, can_cancel, has_same_schedule, is_heartbeat, is_time_to_store_heartbeat,
    reason_of, should_store_late_report,
};
use crate::history::ApplyRule;
use crate::op::job::{Ending, JobOp, JobTicket, OverdueJob};
use crate::op::{AttemptResult, RecordAttempt, Reply, Stamp};
use crate::reason::Reason;
use crate::task::tracking::Execution;
use crate::task::{
    AttemptKey, Captured, FireKey, JobTerms, Life, LiveFire, LongJob, Outcome, Phase, StoredReport, TaskState, Verdict,
};
use xcron_types::id::{NodeId, TaskKey};
use xcron_types::limits::RUNNING_MESSAGE_BYTES_MAX;

/// The reply to an operation that had no effect, because the task has changed since the leader decided on it. The
/// leader then decides again.
pub(super) const NOT_APPLIED: Reply = Reply::Changed;

impl<V: View> Batch<'_, V> {
    /// Applies an operation on a long job: a run that its receiver accepts with HTTP 202, and reports on later.
    pub(crate) fn apply_job_op(&mut self, op: &JobOp) -> Result<Reply, V::Error> {
        match op {
            // The receiver has responded 202 to an attempt.
            JobOp::Accept {
                settle: attempt,
                captured: response,
                terms: time_limits,
            } => self.accept_job(attempt, response.as_deref(), *time_limits),

            // The job has sent a report.
            JobOp::Heartbeat { ticket, report } => self.apply_heartbeat(ticket, report),
            JobOp::Finish { ticket, report, ending } => self.finish_job(ticket, report, *ending),
            JobOp::Late { key, attempt, report } => self.store_late_report(*key, *attempt, report),

            // A leader has found the job overdue. Ignore a former leader, because it may have missed the job's reports.
            JobOp::Extend { job, .. } | JobOp::TimeOut { job, .. } if self.is_former_leader(job.generation) => {
                Ok(Reply::Stale)
            }
            // A new leader first gives an overdue job more time to report.
            JobOp::Extend { job, until_ms } => self.extend_job(job, *until_ms),
            JobOp::TimeOut {
                job,
                reason,
                at_ms,
                ending,
            } => self.time_out_job(job, *at_ms, *reason, *ending),

            // A client has asked to cancel runs.
            JobOp::Cancel {
                key,
                revision,
                fires: runs,
                stamp: request,
                expire_ms,
            } => self.cancel_requested_runs(*key, *revision, runs, *request, *expire_ms),
        }
    }

    /// Whether the leader with this `generation` has been replaced. Each new leader has a higher generation.
    fn is_former_leader(&self, generation: u64) -> bool {
        generation != self.group.generation
    }

    /// Records an attempt that got an HTTP 202 response, and marks its job as running. Replies `Stale` and does nothing
    /// if a former leader made the attempt.
    fn accept_job(
        &mut self,
        attempt: &RecordAttempt,
        response: Option<&Captured>,
        time_limits: JobTerms,
    ) -> Result<Reply, V::Error> {
        let attempted_run = &attempt.of;
        if self.is_former_leader(attempted_run.generation) {
            return Ok(Reply::Stale);
        }

        let (loaded, metrics) = self.load_task(attempted_run.key)?;
        if let Some(state) = &mut loaded.state {
            // A ticket identifies a job and carries what is needed to start it.
            let ticket = ticket_of_attempt(attempt, time_limits);
            mark_job_running(state, &ticket, attempt.at_ms, metrics);
        }

        self.record_attempt_and_response(attempt, response)
    }

    /// Records the result of an attempt whose job was already accepted. `standing` is that job's current state.
    pub(crate) fn settle_job(&mut self, attempt: &RecordAttempt, standing: JobStanding) -> Result<Reply, V::Error> {
        let recorded_by = (self.group.leader.unwrap_or_default(), self.log_index);
        let (loaded, metrics) = self.load_task(attempt.of.key)?;
        Ok(record_attempt_of_accepted_job(
            loaded,
            attempt,
            standing,
            recorded_by,
            metrics,
        ))
    }

    /// Stores a job's heartbeat with its progress, and postpones the time at which the job counts as lost.
    ///
    /// Replies `NOT_APPLIED` if the job has ended, or if the previous heartbeat is too recent.
    fn apply_heartbeat(&mut self, ticket: &JobTicket, report: &StoredReport) -> Result<Reply, V::Error> {
        let may_declare_heartbeat = self.follows(ApplyRule::KeepWork)?;
        let (loaded, metrics) = self.load_task(ticket.key)?;
        let Some(state) = loaded.state.as_mut().filter(|state| is_job_unfinished(state, ticket)) else {
            return Ok(NOT_APPLIED);
        };

        // A job normally starts with the receiver's HTTP 202 response. If that is lost or slow, a heartbeat starts it.
        let is_newly_started = mark_job_running(state, ticket, report.at_ms, metrics);
        // A job that its 202 has started knows only the task's limits, and not yet the heartbeat that its reports declare.
        if may_declare_heartbeat
            && let Some(job) = state.jobs.get_mut(ticket.fire)
            && is_time_to_store_heartbeat(job, report.at_ms)
        {
            job.terms.heartbeat_ms = job.terms.heartbeat_ms.or(ticket.terms.heartbeat_ms);
        }
        let reply = store_heartbeat(state, ticket, report);

        if is_newly_started {
            // Having seen no response, the dispatcher may have queued a retry. A refresh drops its queued attempts.
            loaded.refresh_dispatcher();
        }
        Ok(reply)
    }

    /// Ends a job with its final report, and stores that report.
    ///
    /// The job is the work that one attempt of the run `ticket.fire` has started. `decision` is the leader's choice of
    /// whether that run ends too or is attempted again.
    fn finish_job(&mut self, ticket: &JobTicket, report: &StoredReport, decision: Ending) -> Result<Reply, V::Error> {
        let (loaded, metrics) = self.load_task(ticket.key)?;
        let Some(state) = &mut loaded.state else {
            return Ok(NOT_APPLIED);
        };
        // Every final report gives an end reason: either success or failure.
        let Some(end_reason) = reason_of(report) else {
            return Ok(NOT_APPLIED);
        };
        // The decision is outdated if the job has ended, or the run has had another attempt since the leader decided.
        if !is_job_unfinished(state, ticket) || attempt_count(state, ticket) != decision.attempts {
            return Ok(NOT_APPLIED);
        }

        // A quick job can finish before the receiver's HTTP 202 is recorded, so it may have to be started first.
        mark_job_running(state, ticket, report.at_ms, metrics);
        // Depending on `decision`, the run now waits for a rerun or gets its final outcome.
        let ended_job = end_running_job(loaded, ticket.fire, report.at_ms, end_reason, decision, metrics);

        let last_progress = ended_job.and_then(|job| job.progress);
        let report = StoredReport {
            progress: report.progress.or(last_progress),
            ..report.clone()
        };
        self.store_report(ticket.key, ticket.fire, decision.attempts, report)?;
        Ok(Reply::Done)
    }

    fn extend_job(&mut self, job: &OverdueJob, until_ms: u64) -> Result<Reply, V::Error> {
        let (loaded, _) = self.load_task(job.key)?;
        let Some(live) = run_if_still_overdue(loaded, job) else {
            return Ok(NOT_APPLIED);
        };

        live.phase = Phase::Running { at_ms: until_ms };
        Ok(Reply::Done)
    }

    /// Ends a job that has exceeded its timeout or lost its heartbeat, and keeps its last heartbeat as its report.
    ///
    /// `decision` is the leader's choice of whether the job's run (`job.fire`) ends too or is attempted again.
    fn time_out_job(
        &mut self,
        job: &OverdueJob,
        at_ms: u64,
        reason: Reason,
        decision: Ending,
    ) -> Result<Reply, V::Error> {
        let (loaded, metrics) = self.load_task(job.key)?;

        let Some(run) = run_if_still_overdue(loaded, job) else {
            return Ok(NOT_APPLIED);
        };
        // The decision is outdated if the run has had another attempt since the leader decided.
        if run.attempts != decision.attempts {
            return Ok(NOT_APPLIED);
        }

        let ended_job = end_running_job(loaded, job.fire, at_ms, reason, decision, metrics);
        if let Some(heartbeat) = ended_job.as_ref().and_then(last_heartbeat) {
            self.store_report(job.key, job.fire, decision.attempts, heartbeat)?;
        }
        Ok(Reply::Done)
    }

    /// Cancels the runs whose keys are in `fires` at a client's request, and asks their workers to stop. If no run is
    /// left, the task finishes and expires at `expire_ms`.
    ///
    /// Replies `NOT_APPLIED` if the task is no longer at `revision`, if there is nothing to cancel, or if the client
    /// has sent this request (`stamp`) before.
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
            return Ok(NOT_APPLIED);
        };
        if is_duplicate_request(state, stamp) || !has_anything_to_cancel(state, fires) {
            return Ok(NOT_APPLIED);
        }

        // Cancelling removes the jobs, so save their last heartbeats first.
        let is_selected = |run: &LiveFire| should_cancel(run, fires);
        let heartbeats = last_heartbeats(state, is_selected);
        cancel_runs(state, is_selected, (stamp.at_ms, Reason::Cancelled), metrics);
        // A worker may have come back after its job was ended as lost. It must stop too.
        stop_resumed_workers(state, fires, stamp.at_ms);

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
    ///
    /// Keeping the output needs no rule in `history.rs`, because logs from before `TrackingOp::SaveOutput` have none.
    fn store_report(
        &mut self,
        key: TaskKey,
        fire: FireKey,
        number: u16,
        mut report: StoredReport,
    ) -> Result<(), V::Error> {
        self.edit_detail(key, AttemptKey { fire, number }, |detail| {
            // The output of a running job is stored in the form of a heartbeat.
            if let Some(previous) = detail.report.take()
                && is_heartbeat(&previous)
                && report.output.is_empty()
            {
                report.output = previous.output;
            }
            detail.report = Some(report);
        })
    }

    /// Stores the output that a running job has written so far. Replies `NOT_APPLIED` if the job is no longer running.
    ///
    /// The output is stored as a heartbeat that repeats the job's current progress and message.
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
            .and_then(|state| state.running_jobs().find(|(run, _)| run.fire == fire));
        let Some((run, job)) = running else {
            return Ok(NOT_APPLIED);
        };

        let attempt_number = run.attempts;
        let report = StoredReport {
            at_ms,
            has_succeeded: None,
            progress: job.progress,
            message: job.message.clone(),
            output: output.to_owned(),
        };
        self.store_report(key, fire, attempt_number, report)?;
        Ok(Reply::Done)
    }

    /// Stores a report that arrived after its job had ended. The run's outcome stays as it is.
    ///
    /// Replies `NOT_APPLIED` if the task is gone, or if an earlier late report must be kept.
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
            return Ok(NOT_APPLIED);
        }

        self.edit_detail(key, attempt, |detail| detail.late_report = Some(report.clone()))?;
        Ok(Reply::Done)
    }
}

/// Whether a request to cancel the runs in `fires` would cancel a run or stop a worker.
fn has_anything_to_cancel(state: &TaskState, fires: &[FireKey]) -> bool {
    let mut unfinished_runs = state.live.iter();
    let mut resumed_workers = state.tracking.resumed_workers();
    unfinished_runs.any(|run| should_cancel(run, fires)) || resumed_workers.any(|worker| fires.contains(&worker.fire))
}

fn should_cancel(run: &LiveFire, requested: &[FireKey]) -> bool {
    can_cancel(run) && requested.contains(&run.fire)
}

/// Marks the resumed workers of the runs in `fires` as having to stop. A worker is resumed if it sends heartbeats
/// again after its job was ended as lost.
fn stop_resumed_workers(state: &mut TaskState, fires: &[FireKey], at_ms: u64) {
    state.tracking.edit_executions(|worker: &mut Execution| {
        if worker.is_resumed() && fires.contains(&worker.fire) {
            worker.status = worker.stopping(at_ms);
        }
    });
}

/// Records a finished HTTP request (`attempt`) for a job that the receiver has already accepted. A failed request
/// leaves the job running, because the receiver is known to have it.
///
/// `standing` says whether the job is running or has ended. `recorded_by` is the leader's id and the log index.
///
/// Returns [`Reply::Repeat`] if there was nothing new: the task is gone, or the attempt is a duplicate that does not
/// end the job.
fn record_attempt_of_accepted_job(
    loaded: &mut LoadedTask,
    attempt: &RecordAttempt,
    standing: JobStanding,
    recorded_by: (NodeId, u64),
    metrics: &mut Tally,
) -> Reply {
    let Some(state) = &mut loaded.state else {
        return Reply::Repeat;
    };
    let is_new_attempt = record_new_attempt(state, attempt, recorded_by);

    if standing == JobStanding::Running {
        // Only an unfinished run has a count to raise, so count the attempt before its response can end the run.
        let total_attempts = raise_attempt_count(state, attempt);
        end_task_if_receiver_asks(state, attempt, metrics);
        if says_work_is_done(attempt) {
            end_job_with_response(loaded, attempt, total_attempts, metrics);
            return Reply::Done;
        }
    } else {
        // The job is over, but a response with `xcron-stop` can still end the whole task.
        end_task_if_receiver_asks(state, attempt, metrics);
    }

    if is_new_attempt { Reply::Done } else { Reply::Repeat }
}

/// Ends the task if the response to `attempt` asks for that. The attempt's own job keeps running.
fn end_task_if_receiver_asks(state: &mut TaskState, attempt: &RecordAttempt, metrics: &mut Tally) {
    let attempted_run = &attempt.of;
    let is_task_active = state.life == Life::Pending;

    // A response to a run of an earlier schedule must not end the new schedule.
    if attempt.result.ends_task() && is_task_active && has_same_schedule(state, attempted_run.revision) {
        end_task(state, attempted_run.fire, attempt.at_ms, metrics);
        finish_if_done(state, attempt.expire_ms);
    }
}

/// Whether `attempt` got a successful response other than HTTP 202, which would only say that the work has started.
fn says_work_is_done(attempt: &RecordAttempt) -> bool {
    // `DeliveredLast` is a success that also ends the task.
    let is_success = matches!(attempt.result, AttemptResult::Delivered | AttemptResult::DeliveredLast);
    is_success && attempt.reason != Reason::Http(ACCEPTED)
}

/// Ends a running job as succeeded, because the response to `attempt` says that its work is done.
fn end_job_with_response(loaded: &mut LoadedTask, attempt: &RecordAttempt, total_attempts: u16, metrics: &mut Tally) {
    let attempted_run = &attempt.of;
    let without_rerun = Ending {
        attempts: total_attempts,
        retry_ms: None,
        expire_ms: attempt.expire_ms,
    };
    end_running_job(
        loaded,
        attempted_run.fire,
        attempt.at_ms,
        attempt.reason,
        without_rerun,
        metrics,
    );
}

/// Raises the attempt count of an unfinished run so that it includes `attempt`, and returns the new count.
fn raise_attempt_count(state: &mut TaskState, attempt: &RecordAttempt) -> u16 {
    let attempted_run = &attempt.of;
    let attempt_number = attempt.attempt;
    let Some(run) = unfinished_run_mut(state, attempted_run.fire) else {
        return attempt_number;
    };
    run.attempts = run.attempts.max(attempt_number);
    run.attempts
}

fn is_job_unfinished(state: &TaskState, ticket: &JobTicket) -> bool {
    JobStanding::of(state, ticket).is_unfinished()
}

/// Stores a heartbeat with its job, and moves the deadline for the job's next report. Replies `NOT_APPLIED` if the job
/// is not running, or if the previous heartbeat is too recent.
fn store_heartbeat(state: &mut TaskState, ticket: &JobTicket, heartbeat: &StoredReport) -> Reply {
    let Some(job) = state.jobs.get_mut(ticket.fire) else {
        return NOT_APPLIED;
    };
    if !is_time_to_store_heartbeat(job, heartbeat.at_ms) {
        return NOT_APPLIED;
    }

    copy_heartbeat_to_job(heartbeat, job);
    // The deadline is stored in the `phase` of the job's run. `job.phase()` computes it from the heartbeat just copied.
    let phase_with_new_deadline = job.phase();

    // A heartbeat can arrive before the attempt that started its job is recorded. This count includes that attempt.
    let attempts = attempt_count(state, ticket);
    if let Some(run) = unfinished_run_mut(state, ticket.fire) {
        run.attempts = attempts;
        run.phase = phase_with_new_deadline;
    }
    Reply::Done
}

/// Copies a heartbeat's time to its job, and also its progress and message if it has any. Truncates a long message.
fn copy_heartbeat_to_job(heartbeat: &StoredReport, job: &mut LongJob) {
    job.heard_ms = Some(heartbeat.at_ms);
    job.progress = heartbeat.progress.or(job.progress);
    if !heartbeat.message.is_empty() {
        let end = heartbeat.message.floor_char_boundary(RUNNING_MESSAGE_BYTES_MAX);
        heartbeat.message[..end].clone_into(&mut job.message);
    }
}

fn unfinished_run_mut(state: &mut TaskState, fire: FireKey) -> Option<&mut LiveFire> {
    state.live.iter_mut().find(|live| live.fire == fire)
}

/// The task's entry for the unfinished run of a job that is past its deadline. `None` if the job has ended or its
/// deadline has moved since the leader checked it.
fn run_if_still_overdue<'t>(loaded: &'t mut LoadedTask, job: &OverdueJob) -> Option<&'t mut LiveFire> {
    let at_ms = job.expected_ms;
    unfinished_run_mut(loaded.state.as_mut()?, job.fire).filter(|live| live.phase == Phase::Running { at_ms })
}

/// Ends the running job of the run `fire`, and returns that job. `None` if the run has no running job.
///
/// If `decision` has a time for a rerun, the run waits until then. Otherwise it gets its final outcome.
fn end_running_job(
    loaded: &mut LoadedTask,
    fire: FireKey,
    at_ms: u64,
    reason: Reason,
    decision: Ending,
    metrics: &mut Tally,
) -> Option<LongJob> {
    let state = loaded.state.as_mut()?;
    // This also records the job as ended, under the number of its last attempt.
    let (mut run, job) = take_run_and_job(state, fire, decision.attempts, reason)?;

    if let Some(rerun_ms) = decision.retry_ms {
        run.attempts = decision.attempts;
        run.phase = Phase::Retrying {
            at_ms: rerun_ms,
            reason,
            // Whether the last request may have reached the receiver. It did, since it started a job.
            is_sent: true,
        };
        put_back(state, run);
    } else {
        let outcome = job_outcome(fire, job.revision, decision.attempts, reason, at_ms);
        conclude(state, outcome, metrics);
        // If this was the task's last run, the task finishes too, and is kept until `expire_ms`.
        finish_if_done(state, decision.expire_ms);
    }

    // The dispatcher may be sleeping until the job's deadline, or be about to send a retry.
    loaded.refresh_dispatcher();
    Some(job)
}

/// Removes the run `fire` from the task's unfinished runs, records its job as ended for `reason`, and returns both.
/// `None` if the run has no running job.
fn take_run_and_job(
    state: &mut TaskState,
    fire: FireKey,
    attempts: u16,
    reason: Reason,
) -> Option<(LiveFire, LongJob)> {
    let unfinished_runs = &mut state.live;
    let position = unfinished_runs
        .iter()
        .position(|run| run.fire == fire && run.is_running())?;
    let run = unfinished_runs.remove(position);

    // A run is marked as running only together with its job, so the job is always found.
    let job = state.end_job(fire, attempts, reason)?;
    Some((run, job))
}

/// The outcome of the run `fire`, whose job has ended at `at_ms` for `reason`.
fn job_outcome(fire: FireKey, revision: u32, attempts: u16, reason: Reason, at_ms: u64) -> Outcome {
    // A job also ends if its request is sent again and the response says that the work is done (`Reason::Http`). An
    // error response never ends a job.
    let verdict = match reason {
        Reason::JobSucceeded | Reason::Http(_) => Verdict::Delivered,
        _ => Verdict::Failed,
    };

    Outcome {
        fire,
        revision,
        // The number of runs that this outcome stands for.
        count: 1,
        attempts,
        verdict,
        reason,
        is_sent: true,
        at_ms,
        // The number of task edits that have kept the run's id. It is filled in when the outcome is recorded.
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
