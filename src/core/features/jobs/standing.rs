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
    pub fn of(state: &TaskState, ticket: &JobTicket) -> Self {
        let fire = ticket.fire;
        if let Some(known) = job_of_attempt(state, ticket.revision, fire, ticket.attempt) {
            return known;
        }
        // The run is still next if the task's next due time is the one that the ticket expected, or the run's own. The
        // latter happens if another leader has meanwhile skipped the due times before this run.
        let is_next = |due_ms| fire.trigger == Trigger::Schedule && [ticket.expected_ms, fire.due_ms].contains(&due_ms);
        let is_open = state.live.iter().any(|live| live.fire == fire) || state.next_due_ms.is_some_and(is_next);
        if is_open && state.life == Life::Pending && is_current(state, ticket.revision) {
            return Self::Unaccepted;
        }
        let outcome = state.outcomes.iter().rev().find(|outcome| outcome.fire == fire);
        outcome.map_or(Self::Unknown, |outcome| Self::Ended {
            attempt: outcome.attempts.max(ticket.attempt),
            reason: outcome.reason,
        })
    }
}

/// Whether runs started under `revision` are still valid: it is the task's current revision, or an earlier one with the
/// same schedule.
pub(crate) fn is_current(state: &TaskState, revision: u32) -> bool {
    (state.revision.saturating_sub(state.carried)..=state.revision).contains(&revision)
}

/// The state of the job that this attempt belongs to: [`JobStanding::Running`] or [`JobStanding::Ended`]. `None` if the
/// attempt belongs to no accepted job.
pub(crate) fn job_of_attempt(state: &TaskState, revision: u32, fire: FireKey, attempt: u16) -> Option<JobStanding> {
    if !state.is_running() && state.jobs.ended().is_empty() {
        return None;
    }
    // Compare revisions too, because a new schedule may have the same due time as an old one.
    let goes_on = is_current(state, revision);
    let is_of_fire = |ended: &&EndedJob| ended.fire == fire && is_current(state, ended.revision) == goes_on;
    let mut ended = state.jobs.ended().iter().filter(is_of_fire);
    let live = state.live.iter().find(|live| goes_on && live.fire == fire);
    let ended = match (ended.clone().find(|ended| attempt <= ended.attempt), live) {
        (Some(ended), _) => ended,
        (None, Some(live)) => return live.is_running().then_some(JobStanding::Running),
        (None, None) => {
            // If the run had further attempts after its last job, those were never accepted and do not belong to that
            // job.
            let is_final = |last: &&EndedJob| {
                let mut outcomes = state.outcomes.iter();
                !outcomes.any(|outcome| outcome.fire == fire && outcome.attempts > last.attempt)
            };
            ended.next_back().filter(is_final)?
        }
    };
    Some(JobStanding::Ended {
        attempt: ended.attempt,
        reason: ended.reason,
    })
}
