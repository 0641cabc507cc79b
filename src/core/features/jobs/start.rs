//! Records a long job as running. Either the receiver's HTTP 202 or the job's first report starts the job, whichever
//! is recorded first.

use crate::apply::Tally;
use crate::apply::fire::{put_back, take};
use crate::features::jobs::{JobStanding, attempt_count};
use crate::op::job::JobTicket;
use crate::op::{FireRef, RecordAttempt, Skipped};
use crate::task::{JobTerms, LiveFire, LongJob, TaskState};

/// Records the long job that `ticket` identifies as running.
///
/// Returns whether this call has started the job. It has not if the job was started before, or if its run is over.
pub(super) fn mark_job_running(state: &mut TaskState, ticket: &JobTicket, at_ms: u64, metrics: &mut Tally) -> bool {
    let is_waiting_to_start = JobStanding::of(state, ticket) == JobStanding::Unaccepted;
    if !is_waiting_to_start {
        return false;
    }
    // Read the run's attempts while the run is still in the task.
    let attempts = attempt_count(state, ticket);

    // Take the run out of the task, to put it back below as running. If the run was not stored yet, this also moves the
    // schedule past it, and records any due times that are skipped on the way.
    let Some(mut run) = take_run(state, ticket, at_ms, metrics) else {
        // The run is over.
        return false;
    };
    let job = newly_accepted_job(ticket, at_ms);
    run.attempts = attempts;
    run.phase = job.phase();

    put_back(state, run);
    state.jobs.begin(job);
    true
}

/// The record of a job that was accepted at `accepted_ms`, and has not reported yet.
fn newly_accepted_job(ticket: &JobTicket, accepted_ms: u64) -> LongJob {
    LongJob {
        fire: ticket.fire,
        revision: ticket.revision,
        terms: ticket.terms,
        accepted_ms,
        heard_ms: None,
        progress: None,
        message: String::new(),
    }
}

/// Takes the ticket's run out of the task. `None` if the run is over.
///
/// A scheduled run is not stored until an attempt is recorded. In that case this creates the run, and advances the
/// schedule past it.
fn take_run(state: &mut TaskState, ticket: &JobTicket, at_ms: u64, metrics: &mut Tally) -> Option<LiveFire> {
    let mut run = run_of_ticket(ticket);
    drop_outdated_skips(&mut run, state);

    // The job's attempt may already be recorded as failed, so its real number could be rejected as a duplicate.
    let after_all_attempts = u16::MAX;
    take(state, &run, after_all_attempts, at_ms, metrics)
}

/// Converts a job's ticket to a reference to its run.
fn run_of_ticket(ticket: &JobTicket) -> FireRef {
    FireRef {
        key: ticket.key,
        // A report is valid under any leader, so nothing reads the leader's generation.
        generation: 0,
        revision: ticket.revision,
        fire: ticket.fire,
        expected_ms: ticket.expected_ms,
        skipped: ticket.skipped,
        next_due_ms: ticket.next_due_ms,
    }
}

/// Stops `run` from skipping due times that the task has passed since the run was sent.
///
/// For example, after an outage an hourly task is still due at 08:00 when the leader sends the run for 10:00. Recording
/// that run would skip 08:00 and 09:00. If the task is no longer due at 08:00, those skips are outdated.
fn drop_outdated_skips(run: &mut FireRef, state: &TaskState) {
    let task_due_when_sent_ms = run.expected_ms;
    if state.next_due_ms != Some(task_due_when_sent_ms) {
        run.skipped = Skipped::default();
        // With nothing to skip, the run expects the task to be due at the run's own time: 10:00 in the example.
        run.expected_ms = run.fire.due_ms;
    }
}

/// Builds the ticket for the job that a receiver has accepted, by responding to `attempt` with HTTP 202. The ticket
/// identifies the job, and has the data needed to record it as running.
pub(super) fn ticket_of_attempt(attempt: &RecordAttempt, time_limits: JobTerms) -> JobTicket {
    let attempted_run = &attempt.of;
    JobTicket {
        // Which task (`key`), run (`fire`) and attempt the job belongs to.
        key: attempted_run.key,
        revision: attempted_run.revision,
        fire: attempted_run.fire,
        attempt: attempt.attempt,

        // Starting the run moves the task's next due time from `expected_ms`, past the `skipped` ones, to
        // `next_due_ms`.
        expected_ms: attempted_run.expected_ms,
        skipped: attempted_run.skipped,
        next_due_ms: attempted_run.next_due_ms,

        terms: time_limits,

        // Starting a job needs neither the report URL's expiry nor `edits`, which serves to derive the run's id.
        expire_ms: 0,
        edits: 0,
    }
}
