//! Finds the long job that an attempt belongs to.
//!
//! Several attempts can belong to one job, because the leader sends the request again if a 202 is lost. All attempts of
//! a run up to the end of a job belong to that job. With `rerun`, later attempts start a new job.

use crate::op::job::JobTicket;
use crate::reason::Reason;
use crate::task::{EndedJob, FireKey, Life, LiveFire, TaskState, Trigger};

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
    /// Looks up how far the long job that `ticket` identifies has got.
    pub fn of(state: &TaskState, ticket: &JobTicket) -> Self {
        if let Some(running_or_ended) = job_of_attempt(state, ticket.revision, ticket.fire, ticket.attempt) {
            return running_or_ended;
        }

        // The task has no record of the job. If its run (`ticket.fire`) is unfinished, the receiver's HTTP 202, which
        // accepts the job, has not been recorded yet.
        if can_run_still_start_job(state, ticket) {
            return Self::Unaccepted;
        }

        // Otherwise the run is over, and its outcome may still be in the task's history.
        match state.outcomes.iter().rfind(|outcome| outcome.fire == ticket.fire) {
            Some(outcome) => Self::Ended {
                // `outcome.attempts` is too low if the run ended before the ticket's attempt was recorded.
                attempt: outcome.attempts.max(ticket.attempt),
                reason: outcome.reason,
            },
            None => Self::Unknown,
        }
    }

    /// Whether the job is running, or has started without the task having recorded that yet.
    pub(super) fn is_unfinished(self) -> bool {
        matches!(self, Self::Unaccepted | Self::Running)
    }

    fn ended(job: &EndedJob) -> Self {
        Self::Ended {
            attempt: job.attempt,
            reason: job.reason,
        }
    }
}

/// Whether the ticket's run has not ended, and its task is active and has kept its schedule.
fn can_run_still_start_job(state: &TaskState, ticket: &JobTicket) -> bool {
    let is_run_open = is_next_scheduled_run(state, ticket) || unfinished_run(state, ticket.fire).is_some();
    let is_task_active = state.life == Life::Pending;
    is_run_open && is_task_active && has_same_schedule(state, ticket.revision)
}

/// The task's entry for the run `fire`, if that run is stored and has no outcome yet.
pub(super) fn unfinished_run(state: &TaskState, fire: FireKey) -> Option<&LiveFire> {
    state.live.iter().find(|run| run.fire == fire)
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

/// Whether the task still has the schedule that it had in `revision`. Runs started under `revision` then stay valid.
pub(crate) fn has_same_schedule(state: &TaskState, revision: u32) -> bool {
    let edits_since_schedule_change = state.carried;
    let first_revision_of_schedule = state.revision.saturating_sub(edits_since_schedule_change);
    (first_revision_of_schedule..=state.revision).contains(&revision)
}

/// Finds the job that an attempt of the run `fire` belongs to, and returns whether it is running or has ended. `None`
/// if the attempt belongs to no accepted job.
///
/// A run has several jobs if it is rerun. Each ended job stores the number of its last attempt. For example, if two
/// jobs ended with attempts 2 and 5, then attempts 3 to 5 belong to the second.
pub(crate) fn job_of_attempt(state: &TaskState, revision: u32, fire: FireKey, attempt: u16) -> Option<JobStanding> {
    let has_any_job = state.is_running() || !state.jobs.ended().is_empty();
    if !has_any_job {
        return None;
    }

    if let Some(job) = ended_jobs_of_run(state, revision, fire).find(|job| attempt <= job.attempt) {
        return Some(JobStanding::ended(job));
    }

    // The attempt is newer than all ended jobs. If its run is unfinished, it belongs to the running job, if any.
    // The schedule must be the same as in `revision`, because a new schedule can have another run with the key `fire`.
    if has_same_schedule(state, revision)
        && let Some(run) = unfinished_run(state, fire)
    {
        return run.is_running().then_some(JobStanding::Running);
    }

    // The run is over. Say its last job ended with attempt 5, and this is attempt 6. If the run ended with that job,
    // then attempt 6 only sent the job's request again, and belongs to it.
    let last_job = ended_jobs_of_run(state, revision, fire).next_back()?;
    standing_if_run_ended_with(state, last_job)
}

/// The ended jobs of the run `fire`, which was sent under `revision` of the task. The oldest comes first.
fn ended_jobs_of_run(state: &TaskState, revision: u32, fire: FireKey) -> impl DoubleEndedIterator<Item = &EndedJob> {
    // After a schedule change, the old and the new schedule can both have a run at 10:00. Those runs have the same
    // `fire`, so their jobs must be told apart by schedule.
    let is_run_of_old_schedule = !has_same_schedule(state, revision);
    state.jobs.ended().iter().filter(move |job| {
        let is_job_of_old_schedule = !has_same_schedule(state, job.revision);
        job.fire == fire && is_job_of_old_schedule == is_run_of_old_schedule
    })
}

/// The standing of a finished run's `last_job`, if the run ended with that job. `None` if the run went on to further
/// attempts, none of which was accepted.
fn standing_if_run_ended_with(state: &TaskState, last_job: &EndedJob) -> Option<JobStanding> {
    let has_later_attempts = state
        .outcomes
        .iter()
        .any(|outcome| outcome.fire == last_job.fire && outcome.attempts > last_job.attempt);
    if has_later_attempts {
        return None;
    }

    Some(JobStanding::ended(last_job))
}
