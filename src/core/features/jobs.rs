//! Long jobs: runs that a receiver accepts with HTTP 202, and whose result it reports later.
//!
//! | From | Event | To |
//! |---|---|---|
//! | unaccepted | the 202, or the first report | running |
//! | running | a heartbeat | running |
//! | running | a final report, a timeout, a lost heartbeat or a cancellation | ended |
//! | ended | a late report, which is stored | ended |
//!
//! For example, a receiver accepts a job with a one-minute `heartbeat` and then crashes. About a minute later the
//! leader ends the job. The run fails, or with `rerun` gets another attempt, which starts a new job.
//!
//! The functions here are pure: the leader passes the task and the time, and proposes the returned operation.
//! `core/features/jobs/apply.rs` checks that the operation still applies, so exactly one of two racing operations takes
//! effect.

pub(crate) mod apply;
mod report;
mod restore;

use crate::op::job::{Ending, JobOp, JobTicket, OverdueJob};
use crate::op::{AttemptResult, Stamp};
use crate::reason::{NoAnswer, Reason};
use crate::retry::{Attempted, RetryPlan, RetryPolicy, TargetAnswer};
use crate::task::{AttemptKey, FireKey, Life, LiveFire, LongJob, Phase, StoredReport, TaskState, TaskView, Trigger};
use xcron_types::id::FireId;
use xcron_types::jobs::ReportResponse;
use xcron_types::limits::{HEARTBEAT_STORED_EVERY_MS, JOB_TAKEOVER_MS};

pub mod ruling;
mod standing;
mod start;
mod state;

pub use standing::JobStanding;
pub(crate) use standing::{has_same_schedule, job_of_attempt};

/// The HTTP status with which a receiver accepts a long job.
pub const ACCEPTED: u16 = 202;

/// The response that lets a job go on, or confirms its final report.
const ACKNOWLEDGE: ReportResponse = ReportResponse::new(false, false);
/// The response that tells a job to stop.
const STOP: ReportResponse = ReportResponse::new(true, false);

/// The leader's settings for tasks that have none of their own.
#[derive(Clone, Copy, Debug, Default)]
pub struct JobDefaults {
    /// The retry policy in the node's settings, if they state one.
    pub retry: Option<RetryPolicy>,
    /// How long a finished task is kept, in milliseconds.
    pub retention_ms: u64,
    /// Minimum time for which a finished task with failed runs is kept, in milliseconds.
    pub failed_retention_ms: u64,
}

/// Builds the response to a job's report: whether the job should stop, and whether the report came late. Call it once
/// the report is stored, or if there is nothing to store.
pub fn response(state: Option<&TaskState>, ticket: &JobTicket, report: &StoredReport) -> ReportResponse {
    // A job must stop if its task no longer exists.
    let Some(state) = state else { return STOP };
    let end_reason = match JobStanding::of(state, ticket) {
        // A job is `Unaccepted` if its report arrives before the receiver's HTTP 202 has been recorded.
        JobStanding::Unaccepted | JobStanding::Running => return ACKNOWLEDGE,
        // The task has no record of the job or its run.
        JobStanding::Unknown => return STOP,
        JobStanding::Ended { reason, .. } => reason,
    };

    let has_this_report_ended_job = reason_of(report) == Some(end_reason);
    if has_this_report_ended_job {
        ACKNOWLEDGE
    } else if is_cancellation(end_reason) || is_run_cancelled(state, ticket) {
        STOP
    } else {
        response_to_late_report(report, end_reason)
    }
}

/// The response to a report that arrives after its job has ended for `end_reason`.
fn response_to_late_report(report: &StoredReport, end_reason: Reason) -> ReportResponse {
    // `HeartbeatLost` is not listed: such a worker may go on, so that it can still report its result.
    let is_work_unwanted = matches!(
        end_reason,
        Reason::JobTimeout | Reason::JobSucceeded | Reason::JobFailed
    );

    // Only the sender of a heartbeat is still working. After a final report, there is nothing left to cancel.
    ReportResponse::new(is_work_unwanted && is_heartbeat(report), true)
}

/// Whether a report only says that its job is still running. Any other report is final: it has the job's result.
fn is_heartbeat(report: &StoredReport) -> bool {
    report.has_succeeded.is_none()
}

/// Whether the run that `ticket` identifies was cancelled. That can happen after its job has ended, for example while
/// the run waits for a rerun after a lost heartbeat.
fn is_run_cancelled(state: &TaskState, ticket: &JobTicket) -> bool {
    if state.life == Life::Deleted || !has_same_schedule(state, ticket.revision) {
        return true;
    }

    state
        .outcomes
        .iter()
        .any(|outcome| outcome.fire == ticket.fire && outcome.is_undone() && is_cancellation(outcome.reason))
}

fn is_cancellation(reason: Reason) -> bool {
    matches!(
        reason,
        Reason::Deleted | Reason::Updated | Reason::Gone | Reason::Cancelled
    )
}

/// The reason with which a final report ends its job. `None` for a heartbeat.
pub fn reason_of(report: &StoredReport) -> Option<Reason> {
    if report.has_succeeded? {
        Some(Reason::JobSucceeded)
    } else {
        Some(Reason::JobFailed)
    }
}

/// Returns the operation that stores a job's report, or `None` if there is nothing to store.
///
/// A report is *late* if it arrives after its job has ended. `read_late_report` reads the late report that is already
/// stored for an attempt, if any.
pub fn decide_report<E>(
    view: &TaskView,
    ticket: JobTicket,
    report: StoredReport,
    defaults: JobDefaults,
    read_late_report: impl FnOnce(AttemptKey) -> Result<Option<StoredReport>, E>,
) -> Result<Option<JobOp>, E> {
    let JobTicket { key, fire, .. } = ticket;

    match JobStanding::of(&view.state, &ticket) {
        JobStanding::Unknown => Ok(None),
        // A job is `Unaccepted` if its report arrives before the receiver's HTTP 202 has been recorded.
        JobStanding::Unaccepted | JobStanding::Running => Ok(decide_timely_report(view, ticket, report, defaults)),
        JobStanding::Ended {
            attempt: number,
            reason,
        } => {
            // A late report matters only if it contradicts the recorded end, as a success after a timeout does.
            if !contradicts_job_end(&report, reason) {
                return Ok(None);
            }

            let attempt = AttemptKey { fire, number };
            let earlier_report = read_late_report(attempt)?;
            let is_worth_storing = should_store_late_report(&report, earlier_report.as_ref());
            Ok(is_worth_storing.then_some(JobOp::Late { key, attempt, report }))
        }
    }
}

/// Returns the operation that stores a report on a job that has not ended. `None` for a heartbeat that follows the
/// previous one too closely.
fn decide_timely_report(
    view: &TaskView,
    ticket: JobTicket,
    report: StoredReport,
    defaults: JobDefaults,
) -> Option<JobOp> {
    match report.has_succeeded {
        // A report without a result is a heartbeat.
        None => {
            // If the job is not recorded yet, always store the heartbeat: it may be the only sign that the job started.
            let job = view.state.jobs.get(ticket.fire);
            let is_worth_storing = job.is_none_or(|job| is_time_to_store_heartbeat(job, report.at_ms));
            is_worth_storing.then_some(JobOp::Heartbeat { ticket, report })
        }
        Some(has_succeeded) => {
            let attempts = attempt_count(&view.state, &ticket);
            let ending = decide_rerun_and_expiry(view, ticket.fire, attempts, has_succeeded, report.at_ms, defaults);
            Some(JobOp::Finish { ticket, report, ending })
        }
    }
}

/// The number of attempts of the run that `ticket` identifies, including the attempt for which the ticket was issued,
/// which may not be recorded yet.
pub(crate) fn attempt_count(state: &TaskState, ticket: &JobTicket) -> u16 {
    let live = state.live.iter().find(|live| live.fire == ticket.fire);
    live.map_or(0, |live| live.attempts).max(ticket.attempt)
}

/// Whether a late report contradicts the reason with which its job ended: it has another result, or shows that a job
/// which was given up is still working.
fn contradicts_job_end(report: &StoredReport, end_reason: Reason) -> bool {
    match reason_of(report) {
        Some(reported) => reported != end_reason,
        None => matches!(end_reason, Reason::JobTimeout | Reason::HeartbeatLost),
    }
}

/// Whether enough time has passed since the job's last stored heartbeat to store another.
pub(crate) fn is_time_to_store_heartbeat(job: &LongJob, at_ms: u64) -> bool {
    job.heard_ms.is_none_or(|heard_ms| is_next_heartbeat(heard_ms, at_ms))
}

/// Whether to store a `report` that has arrived after its job ended, given the late report that is already `stored`.
pub(crate) fn should_store_late_report(report: &StoredReport, stored: Option<&StoredReport>) -> bool {
    let Some(stored) = stored else { return true };

    // A final report is never replaced. A heartbeat gives way to a final report, or to a sufficiently newer heartbeat.
    let is_final_report = !is_heartbeat(report);
    is_heartbeat(stored) && (is_final_report || is_next_heartbeat(stored.at_ms, report.at_ms))
}

fn is_next_heartbeat(stored_ms: u64, at_ms: u64) -> bool {
    at_ms >= stored_ms.saturating_add(HEARTBEAT_STORED_EVERY_MS)
}

/// The leader's generation and clock when it checks jobs for timeouts and lost heartbeats.
#[derive(Clone, Copy, Debug)]
pub struct JobWatch {
    pub generation: u64,
    /// Since when this leader has been continuously able to receive reports, in milliseconds since the Unix epoch.
    pub since_ms: u64,
    pub now_ms: u64,
}

impl JobWatch {
    /// Since when jobs have been able to report to this leader without interruption.
    fn reachable_since_ms(self) -> u64 {
        self.since_ms
    }
}

/// Returns one operation for each running job that has missed its timeout or heartbeat deadline. The operation either
/// ends the job or gives it more time.
pub fn decide_overdue(view: &TaskView, watch: JobWatch, defaults: JobDefaults) -> Vec<JobOp> {
    let mut ops = Vec::new();
    for (run, job) in view.state.running_jobs() {
        if report_deadline_ms(run) <= watch.now_ms {
            ops.push(extend_or_time_out(view, run, job, watch, defaults));
        }
    }
    ops
}

/// The time by which the running job of `run` has to send its next report.
fn report_deadline_ms(run: &LiveFire) -> u64 {
    run.at_ms()
}

/// Returns the operation for the overdue `job` of `run`. It normally ends the job. Shortly after a leader change it
/// extends the deadline instead, because the job may have had no leader to report to.
fn extend_or_time_out(view: &TaskView, run: &LiveFire, job: &LongJob, watch: JobWatch, defaults: JobDefaults) -> JobOp {
    // `generation` and `expected_ms` make the operation void if the leader or the deadline changes meanwhile.
    let overdue = OverdueJob {
        key: view.task.id.key(),
        generation: watch.generation,
        fire: run.fire,
        expected_ms: report_deadline_ms(run),
    };

    // `give_up_ms` is normally the deadline that the job has missed (`expected_ms`). It is later if this leader has
    // only just become reachable, so that the job has time to report.
    let give_up_ms = give_up_time_ms(job, watch.reachable_since_ms());
    if watch.now_ms < give_up_ms {
        return JobOp::Extend {
            job: overdue,
            until_ms: give_up_ms,
        };
    }

    let has_succeeded = false;
    JobOp::TimeOut {
        job: overdue,
        reason: missed_limit(job, give_up_ms),
        at_ms: watch.now_ms,
        ending: decide_rerun_and_expiry(view, run.fire, run.attempts, has_succeeded, watch.now_ms, defaults),
    }
}

/// Which limit a job has missed at `missed_at_ms`: its overall timeout, or else its heartbeat interval.
///
/// Callers pass the job's deadline rather than the current time, so that a delayed check gives the same answer.
fn missed_limit(job: &LongJob, missed_at_ms: u64) -> Reason {
    let timeout_ms = job.deadline_ms();
    if timeout_ms <= missed_at_ms {
        Reason::JobTimeout
    } else {
        Reason::HeartbeatLost
    }
}

/// The time at which the job is ended unless it reports, given that the leader has been reachable since `since_ms`.
fn give_up_time_ms(job: &LongJob, since_ms: u64) -> u64 {
    let silent_ms = job.silent_ms().unwrap_or(u64::MAX);
    if job.accepted_ms >= since_ms {
        return job.deadline_ms().min(silent_ms);
    }

    // Heartbeats may have been lost before this leader was reachable, so the job gets a whole interval from then.
    let heartbeat_ms = job.terms.heartbeat_ms.unwrap_or(u64::MAX);
    let silent_ms = silent_ms.max(since_ms.saturating_add(heartbeat_ms));

    // Allow extra time after a leader change: the job may have finished in time and still be retrying its report.
    let takeover_end_ms = since_ms.saturating_add(JOB_TAKEOVER_MS);
    job.deadline_ms().min(silent_ms).max(takeover_end_ms)
}

/// Decides whether the run `fire` gets another attempt after its job ends at `at_ms`, and when its task may expire.
fn decide_rerun_and_expiry(
    view: &TaskView,
    fire: FireKey,
    attempts: u16,
    has_succeeded: bool,
    at_ms: u64,
    defaults: JobDefaults,
) -> Ending {
    let state = &view.state;
    let definition = &view.task.definition;

    // A run is resolved if a person has marked it as done, or if another run or worker has done its work.
    let is_work_done = has_succeeded || state.tracking.is_resolved(state.run(fire));
    let job_settings = definition.callback.completion();
    let retry_ms = if !is_work_done && job_settings.is_some_and(|settings| settings.rerun) {
        rerun_ms(view, fire, attempts, at_ms, defaults)
    } else {
        None
    };

    // A finished task is kept longer if it has failures.
    let has_failures = !has_succeeded || state.open_failures().any_besides_retries();

    Ending {
        attempts,
        retry_ms,
        expire_ms: task_expiry_ms(view, at_ms, has_failures, defaults),
    }
}

/// When to rerun a job that failed at `at_ms`. `None` if the task's retry policy allows no further attempt.
fn rerun_ms(view: &TaskView, fire: FireKey, attempts: u16, at_ms: u64, defaults: JobDefaults) -> Option<u64> {
    let definition = &view.task.definition;
    let failed_job = Attempted {
        key: view.task.id.key(),
        fire,
        // Attempts are numbered from 1, so their count is also the number of the last one.
        attempt: attempts,
        // A failed job is treated like a request that got no response, so `success` has no effect.
        answer: TargetAnswer::None { kind: NoAnswer::Other },
        success: &definition.callback.success,
        is_sent: true,
        was_stale: false,
        at_ms,
        took_ms: 0,
        elapsed_ms: 0,
        next_due_ms: view.state.next_due_ms,
    };

    let plan = RetryPlan::of(definition, defaults.retry);
    match plan.decide(&view.state, &failed_job, jitter_seed(view, at_ms)).result {
        AttemptResult::Retry { at_ms: retry_ms } => Some(retry_ms),
        _ => None,
    }
}

/// A pseudo-random number that spreads out the retries of jobs that failed together.
fn jitter_seed(view: &TaskView, at_ms: u64) -> u64 {
    // A task's key is a hash, so its upper 64 bits are random enough.
    let key_hash = u128::from_be_bytes(view.task.id.key().0);
    let upper_bits = (key_hash >> 64) as u64;
    upper_bits ^ at_ms
}

/// When the task expires if it finishes at `finished_ms`. A task with failures has a minimum retention period.
fn task_expiry_ms(view: &TaskView, finished_ms: u64, has_failures: bool, defaults: JobDefaults) -> u64 {
    let retention_ms = view.task.definition.retention_ms.unwrap_or(defaults.retention_ms);
    let retention_min_ms = if has_failures { defaults.failed_retention_ms } else { 0 };
    finished_ms.saturating_add(retention_ms.max(retention_min_ms))
}

/// Returns the operation that cancels the run `id`. Without an id, it cancels all running and retrying runs and the
/// rest of a backfill. `None` if no run matches.
pub fn decide_cancel(view: &TaskView, id: Option<FireId>, stamp: Stamp, defaults: JobDefaults) -> Option<JobOp> {
    let state = &view.state;
    let selected_runs = match id {
        Some(id) => cancellable_runs_with_id(view, id),
        None => cancellable_runs_in_progress(state),
    };
    if selected_runs.is_empty() {
        return None;
    }

    let has_failures = !state.open_failures().is_empty();
    Some(JobOp::Cancel {
        key: view.task.id.key(),
        revision: state.revision,
        fires: selected_runs,
        stamp,
        // This is used only if cancelling leaves the task with nothing to do.
        expire_ms: task_expiry_ms(view, stamp.at_ms, has_failures, defaults),
    })
}

/// The runs that clients know by `id`, and that can still be cancelled.
fn cancellable_runs_with_id(view: &TaskView, id: FireId) -> Vec<FireKey> {
    let task_key = view.task.id.key();
    let state = &view.state;
    let mut selected = Vec::new();

    for unfinished_run in state.live.iter().filter(|run| can_cancel(run)) {
        let run_id = state.run(unfinished_run.fire).id(task_key);
        if run_id == id {
            selected.push(unfinished_run.fire);
        }
    }

    // A worker can resume its heartbeats after its job was ended as lost. Such a worker must be told to stop too.
    for worker in state.tracking.resumed_workers() {
        if worker.run.id(task_key) == id {
            selected.push(worker.fire);
        }
    }
    selected
}

/// The runs that have started or belong to a backfill, and that can still be cancelled.
fn cancellable_runs_in_progress(state: &TaskState) -> Vec<FireKey> {
    let mut selected = Vec::new();
    for run in &state.live {
        if can_cancel(run) && is_started_or_backfill(run) {
            selected.push(run.fire);
        }
    }

    // A worker can resume its heartbeats after its job was ended as lost. Such a worker must be told to stop too.
    selected.extend(state.tracking.resumed_workers().map(|worker| worker.fire));
    selected
}

fn is_started_or_backfill(live: &LiveFire) -> bool {
    let is_backfill = xcron_types::v1::Trigger::from(live.fire.trigger) == xcron_types::v1::Trigger::Backfill;
    is_backfill || matches!(live.phase, Phase::Running { .. } | Phase::Retrying { .. })
}

/// Whether a client may cancel `live`. An at-most-once attempt cannot be taken back once the log records that it is
/// being sent, and a call to `on_result` is not a run.
pub(crate) fn can_cancel(live: &LiveFire) -> bool {
    !live.is_claimed() && live.fire.trigger != Trigger::Result
}

#[cfg(test)]
mod tests;
