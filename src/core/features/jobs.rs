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

use crate::op::job::{Ending, JobOp, JobTicket, OverdueJob};
use crate::op::{AttemptResult, Stamp};
use crate::reason::{NoAnswer, Reason};
use crate::retry::{RetryPolicy, TargetAnswer, Tried};
use crate::task::{AttemptKey, FireKey, Life, LiveFire, LongJob, Phase, StoredReport, TaskState, TaskView, Trigger};
use xcron_types::id::FireId;
use xcron_types::jobs::ReportResponse;
use xcron_types::limits::{HEARTBEAT_STORED_EVERY_MS, JOB_TAKEOVER_MS};

pub mod ruling;
mod standing;
mod state;

pub use standing::JobStanding;
pub(crate) use standing::{is_current, job_of_attempt};

/// The HTTP status with which a receiver accepts a long job.
pub const ACCEPTED: u16 = 202;

/// The leader's settings for tasks that have none of their own.
#[derive(Clone, Copy, Debug, Default)]
pub struct JobDefaults {
    pub retry: RetryPolicy,
    /// How long a finished task is kept, in milliseconds.
    pub retention_ms: u64,
    /// Minimum time for which a finished task with failed runs is kept, in milliseconds.
    pub failed_retention_ms: u64,
}

/// Builds the response to a job's report: whether the job should stop, and whether the report came late. Call it once
/// the report is stored, or if there is nothing to store.
pub fn response(state: Option<&TaskState>, ticket: &JobTicket, report: &StoredReport) -> ReportResponse {
    const ACKNOWLEDGE: ReportResponse = ReportResponse {
        cancel: false,
        late: false,
    };
    const STOP: ReportResponse = ReportResponse {
        cancel: true,
        late: false,
    };

    let Some(state) = state else { return STOP };
    let end_reason = match JobStanding::of(state, ticket) {
        // A job is `Unaccepted` if its report arrives before the receiver's HTTP 202 has been recorded.
        JobStanding::Unaccepted | JobStanding::Running => return ACKNOWLEDGE,
        JobStanding::Unknown => return STOP,
        JobStanding::Ended { reason, .. } => reason,
    };

    let has_this_result_ended_job = reason_of(report) == Some(end_reason);
    if has_this_result_ended_job {
        return ACKNOWLEDGE;
    }
    if is_cancellation(end_reason) || is_run_cancelled(state, ticket) {
        return STOP;
    }

    // The report is late. After a lost heartbeat, the worker may go on, so that it can still report its result.
    let is_over_for_good = matches!(
        end_reason,
        Reason::JobTimeout | Reason::JobSucceeded | Reason::JobFailed
    );
    let is_still_working = report.has_succeeded.is_none();
    ReportResponse {
        cancel: is_over_for_good && is_still_working,
        late: true,
    }
}

/// Whether the run that `ticket` identifies was cancelled. That can happen after its job has ended, for example while
/// the run waits for a rerun after a lost heartbeat.
fn is_run_cancelled(state: &TaskState, ticket: &JobTicket) -> bool {
    if state.life == Life::Deleted || !is_current(state, ticket.revision) {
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

/// Returns the operation that stores a job's report, or `None` if there is nothing to store. A report without
/// `has_succeeded` is a heartbeat.
///
/// A report that arrives after its job has ended is late. It is stored only if it contradicts the recorded end, as a
/// success after a timeout does. `read_late_report` reads the late report that an attempt already has, if any.
pub fn decide_report<E>(
    view: &TaskView,
    ticket: JobTicket,
    report: StoredReport,
    defaults: JobDefaults,
    read_late_report: impl FnOnce(AttemptKey) -> Result<Option<StoredReport>, E>,
) -> Result<Option<JobOp>, E> {
    let state = &view.state;
    let JobTicket { key, fire, .. } = ticket;

    let op = match (JobStanding::of(state, &ticket), report.has_succeeded) {
        (JobStanding::Unknown, _) => None,
        (JobStanding::Unaccepted | JobStanding::Running, None) => {
            // The first heartbeat is always stored, because it may be the only sign that the job was accepted.
            let job = state.jobs.get(fire);
            let is_worth_storing = job.is_none_or(|job| is_time_to_store_heartbeat(job, report.at_ms));
            is_worth_storing.then_some(JobOp::Heartbeat { ticket, report })
        }
        (JobStanding::Unaccepted | JobStanding::Running, Some(has_succeeded)) => {
            let attempts = attempt_count(state, &ticket);
            let ending = decide_rerun_and_expiry(view, fire, attempts, has_succeeded, report.at_ms, defaults);
            Some(JobOp::Finish { ticket, report, ending })
        }
        (JobStanding::Ended { attempt, reason }, _) => {
            if !contradicts_job_end(&report, reason) {
                return Ok(None);
            }

            let attempt = AttemptKey { fire, number: attempt };
            let stored = read_late_report(attempt)?;
            should_store_late_report(&report, stored.as_ref()).then_some(JobOp::Late { key, attempt, report })
        }
    };

    Ok(op)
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
    let is_heartbeat_stored = stored.has_succeeded.is_none();
    let is_final_report = report.has_succeeded.is_some();
    is_heartbeat_stored && (is_final_report || is_next_heartbeat(stored.at_ms, report.at_ms))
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

/// Returns one operation for each running job that has missed its timeout or heartbeat deadline.
///
/// The operation normally ends the job. Shortly after a leader change it extends the deadline instead, because the job
/// may have had no leader to report to.
pub fn decide_overdue(view: &TaskView, watch: JobWatch, defaults: JobDefaults) -> Vec<JobOp> {
    let reachable_since_ms = watch.since_ms;
    let mut ops = Vec::new();

    for (live, running) in view.state.running_jobs() {
        let report_deadline_ms = live.at_ms();
        if report_deadline_ms > watch.now_ms {
            continue;
        }

        // `generation` and `expected_ms` make the operation void if the leader or the deadline changes meanwhile.
        let job = OverdueJob {
            key: view.task.id.key(),
            generation: watch.generation,
            fire: live.fire,
            expected_ms: report_deadline_ms,
        };

        let until_ms = final_deadline_ms(running, reachable_since_ms);
        if watch.now_ms < until_ms {
            ops.push(JobOp::Extend { job, until_ms });
            continue;
        }

        let reason = missed_limit(running, until_ms);
        let has_succeeded = false;
        ops.push(JobOp::TimeOut {
            job,
            reason,
            at_ms: watch.now_ms,
            ending: decide_rerun_and_expiry(view, live.fire, live.attempts, has_succeeded, watch.now_ms, defaults),
        });
    }

    ops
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
fn final_deadline_ms(job: &LongJob, since_ms: u64) -> u64 {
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
    let has_failures = !has_succeeded || !state.failed.is_empty();
    let kept_ms = retention_ms(definition.retention_ms, has_failures, defaults);

    Ending {
        attempts,
        retry_ms,
        expire_ms: at_ms.saturating_add(kept_ms),
    }
}

/// When to rerun a job that failed at `at_ms`. `None` if the task's retry policy allows no further attempt.
fn rerun_ms(view: &TaskView, fire: FireKey, attempts: u16, at_ms: u64, defaults: JobDefaults) -> Option<u64> {
    let TaskView { task, state } = view;
    let fixed_delay_ms = task.definition.schedule.fixed_delay_ms();
    let default_policy = defaults.retry.for_fixed_delay(fixed_delay_ms);
    let policy = task.definition.retry.unwrap_or(default_policy);

    // If the task's next run has to wait for this one, the policy needs to know when that run should start.
    let blocks_next_run = fixed_delay_ms.is_none() && is_next_run_queued_behind(state, fire);
    let waiting_run_start_ms = if blocks_next_run { state.next_start_ms() } else { None };
    let max_age_counts_from_ms = state.aging_since_ms(fire, policy.is_persistent(), at_ms);
    let tried = Tried {
        attempt: attempts,
        due_ms: max_age_counts_from_ms,
        next_from_ms: waiting_run_start_ms,
        success: &task.definition.callback.success,
    };

    let jitter_seed = jitter_seed(view, at_ms)?;

    // The policy treats a failed job like a request that got no response.
    let no_response = TargetAnswer::None { kind: NoAnswer::Other };
    match policy.decide(tried, &no_response, at_ms, jitter_seed) {
        AttemptResult::Retry { at_ms } => Some(at_ms),
        _ => None,
    }
}

/// A pseudo-random number that spreads out the retries of jobs that failed together.
fn jitter_seed(view: &TaskView, at_ms: u64) -> Option<u64> {
    // A task's key is a hash, so its first eight bytes are random enough.
    let key_bytes = view.task.id.key().0;
    Some(u64::from_be_bytes(*key_bytes.first_chunk()?) ^ at_ms)
}

/// Whether the task's next scheduled run has to wait for the run `fire`, because of `overlap: queue_one`.
fn is_next_run_queued_behind(state: &TaskState, fire: FireKey) -> bool {
    let queues_overlapping_runs = state.extract.is_queued;
    queues_overlapping_runs
        && fire.trigger == Trigger::Schedule
        && state.next_due_ms.is_some_and(|next_ms| next_ms > fire.due_ms)
}

fn retention_ms(own_ms: Option<u64>, has_failed: bool, defaults: JobDefaults) -> u64 {
    let least_ms = if has_failed { defaults.failed_retention_ms } else { 0 };
    own_ms.unwrap_or(defaults.retention_ms).max(least_ms)
}

/// Returns the operation that cancels the run `id`. Without an id, it cancels all running and retrying runs and the
/// rest of a backfill. `None` if no run matches.
pub fn decide_cancel(view: &TaskView, id: Option<FireId>, stamp: Stamp, defaults: JobDefaults) -> Option<JobOp> {
    let key = view.task.id.key();
    let state = &view.state;

    let mut selected_runs = Vec::new();
    for live in state.live.iter().filter(|live| can_cancel(live)) {
        let is_selected = match id {
            Some(id) => state.run(live.fire).id(key) == id,
            None => is_started_or_backfill(live),
        };
        if is_selected {
            selected_runs.push(live.fire);
        }
    }

    // A worker can resume its heartbeats after its job was ended as lost. Such a worker must be told to stop too.
    for worker in state.tracking.resumed_workers() {
        if id.is_none_or(|id| worker.run.id(key) == id) {
            selected_runs.push(worker.fire);
        }
    }

    if selected_runs.is_empty() {
        return None;
    }

    // If no other run is left, the task finishes. It then expires after its retention period.
    let has_failures = !state.failed.is_empty();
    let kept_ms = retention_ms(view.task.definition.retention_ms, has_failures, defaults);
    Some(JobOp::Cancel {
        key,
        revision: state.revision,
        fires: selected_runs,
        stamp,
        expire_ms: stamp.at_ms.saturating_add(kept_ms),
    })
}

fn is_started_or_backfill(live: &LiveFire) -> bool {
    let is_backfill = xcron_types::task::Trigger::from(live.fire.trigger) == xcron_types::task::Trigger::Backfill;
    is_backfill || matches!(live.phase, Phase::Running { .. } | Phase::Retrying { .. })
}

/// Whether a client may cancel `live`. An at-most-once attempt cannot be taken back once the log records that it is
/// being sent, and a call to `on_result` is not a run.
pub(crate) fn can_cancel(live: &LiveFire) -> bool {
    !live.is_claimed() && live.fire.trigger != Trigger::Result
}

#[cfg(test)]
mod tests;
