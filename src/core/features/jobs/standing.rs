//! Finds the long job that an attempt belongs to.
//!
//! Several attempts can belong to one job, because the leader sends the request again if a 202 is lost. All attempts of
//! a run up to the end of a job belong to that job. With `rerun`, later attempts start a new job.

use crate::op::job::JobTicket;
use crate::reason::Reason;
use crate::task::{EndedJob, FireKey, Life, TaskState, Trigger};

/// The state of the long job that an attempt belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JobStanding {
    /// The run is unfinished, but neither a 202 nor a report has been recorded.
    Unaccepted,
    Running,
    Ended {
        /// The number of the attempt under which the job's reports are stored.
        attempt: u16,
        reason: Reason,
    },
    /// The task has no record of the job or its run.
    Unknown,
}

impl JobStanding {
    /// Looks up how far the long job that `ticket` identifies has got. The job is `Unaccepted` if its run is
    /// unfinished, but neither the receiver's HTTP 202 nor a report has been recorded yet.
    pub fn of(state: &TaskState, ticket: &JobTicket) -> Self {
        let fire = ticket.fire;
        if let Some(standing) = job_of_attempt(state, ticket.revision, fire, ticket.attempt) {
            return standing;
        }

        let is_unfinished = is_next_scheduled_run(state, ticket) || state.live.iter().any(|live| live.fire == fire);
        if is_unfinished && state.life == Life::Pending && is_current(state, ticket.revision) {
            return Self::Unaccepted;
        }

        match state.outcomes.iter().rfind(|outcome| outcome.fire == fire) {
            Some(outcome) => Self::Ended {
                attempt: outcome.attempts.max(ticket.attempt),
                reason: outcome.reason,
            },
            None => Self::Unknown,
        }
    }

    fn ended(job: &EndedJob) -> Self {
        Self::Ended {
            attempt: job.attempt,
            reason: job.reason,
        }
    }
}

/// Whether the ticket's run is the one that the task's schedule has next.
///
/// The run can be next under either of two due times. For example, after an outage an hourly task is still due at
/// 08:00 (`expected_ms`) when the leader sends the run for 10:00 (`fire.due_ms`). The task stays due at 08:00 until
/// that run is recorded, unless another leader skips ahead to 10:00.
fn is_next_scheduled_run(state: &TaskState, ticket: &JobTicket) -> bool {
    ticket.fire.trigger == Trigger::Schedule
        && (state.next_due_ms == Some(ticket.expected_ms) || state.next_due_ms == Some(ticket.fire.due_ms))
}

/// Whether runs started under `revision` are still valid: it is the task's current revision, or an earlier one with the
/// same schedule.
pub(crate) fn is_current(state: &TaskState, revision: u32) -> bool {
    (state.revision.saturating_sub(state.carried)..=state.revision).contains(&revision)
}

/// Finds the job that an attempt of the run `fire` belongs to, and returns whether it is running or has ended. `None`
/// if the attempt belongs to no accepted job.
///
/// A run has several jobs if it is rerun. Each ended job stores the number of its last attempt. For example, if two
/// jobs ended with attempts 2 and 5, then attempts 3 to 5 belong to the second.
pub(crate) fn job_of_attempt(state: &TaskState, revision: u32, fire: FireKey, attempt: u16) -> Option<JobStanding> {
    if !state.is_running() && state.jobs.ended().is_empty() {
        return None;
    }

    // After an edit, the old and the new schedule can each have a run with the same due time. An attempt matches only
    // jobs from its own side of the edit.
    let is_current_schedule = is_current(state, revision);
    let mut ended_jobs = state
        .jobs
        .ended()
        .iter()
        .filter(|job| job.fire == fire && is_current(state, job.revision) == is_current_schedule);
    if let Some(job) = ended_jobs.clone().find(|job| attempt <= job.attempt) {
        return Some(JobStanding::ended(job));
    }

    if is_current_schedule && let Some(live) = state.live.iter().find(|live| live.fire == fire) {
        return live.is_running().then_some(JobStanding::Running);
    }

    // The run is over, and the attempt came after its last job. It may have been a resend of that job's request.
    let last_job = ended_jobs.next_back()?;
    standing_after_last_job(state, last_job)
}

/// Classifies an attempt of a finished run whose number is beyond that of the run's last job. The attempt was a resend
/// of that job's request, unless the run went on to further attempts, none of which was accepted.
fn standing_after_last_job(state: &TaskState, last_job: &EndedJob) -> Option<JobStanding> {
    let has_later_attempts = state
        .outcomes
        .iter()
        .any(|outcome| outcome.fire == last_job.fire && outcome.attempts > last_job.attempt);
    if has_later_attempts {
        return None;
    }

    Some(JobStanding::ended(last_job))
}
