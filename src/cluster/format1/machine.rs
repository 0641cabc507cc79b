//! Applies the log operations of data format 1 to a task. Do not change this logic: the result must equal what the
//! release that used format 1 computes.

use crate::format1::records::{
    AttemptReport, AttemptResult, Claim, Op, Outcome, RetryingRun, Rows, RunRef, Spec, State, Verdict,
};
use xcron_core::stored::RecordError;
use xcron_core::task::Life;
use xcron_types::id::TaskKey;

const RETRYING_RUNS_MAX: usize = 8;
const OUTCOMES_KEPT: usize = 8;

/// Returns the key of the task that `op` may change. `None` if `op` concerns no task, or if it claims or reports a run
/// under another leader generation than `generation` (a counter that increases with each new leader).
pub(super) fn task_of(op: &Op<'_>, generation: u64) -> Option<TaskKey> {
    match op {
        Op::Lead(_) => None,
        Op::Create { key, .. } | Op::Delete { key, .. } | Op::Expire { key, .. } | Op::Update { key, .. } => Some(*key),
        Op::Settle(run, _) | Op::Claim { of: run, .. } => (run.generation == generation).then_some(run.key),
    }
}

/// Whether an operation has stored a new definition for its task.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum NewDefinition {
    Stored,
    NotStored,
}

/// Applies an operation to its task, which is `None` while the task does not exist. Does nothing if the task has
/// changed so that the operation no longer applies.
///
/// Returns whether the operation has stored a new definition for the task.
pub(super) fn apply(op: &Op<'_>, task: &mut Option<Rows>) -> Result<NewDefinition, RecordError> {
    if !is_applicable(op, task.as_ref()) {
        return Ok(NewDefinition::NotStored);
    }

    match (op, task.as_mut()) {
        (Op::Create { spec, due_ms, .. }, _) => *task = Some(new_task(spec, *due_ms)?),
        (Op::Expire { .. }, _) => *task = None,
        (_, Some(existing_task)) => modify(op, existing_task)?,
        // `is_applicable` has ruled out any other operation on a missing task.
        (_, None) => {}
    }

    Ok(match op {
        Op::Create { .. } | Op::Update { .. } => NewDefinition::Stored,
        _ => NewDefinition::NotStored,
    })
}

/// Whether an operation applies to its task as it is now. The task may have changed since the operation was proposed.
fn is_applicable(op: &Op<'_>, task: Option<&Rows>) -> bool {
    let Some(Rows { state, .. }) = task else {
        return matches!(op, Op::Create { .. });
    };

    let is_deleted = state.life == Life::Deleted;
    let is_current = |run: &RunRef| state.life == Life::Pending && state.revision == run.revision;
    match op {
        Op::Update { revision, .. } => !is_deleted && state.revision.checked_add(1) == Some(*revision),
        Op::Delete { .. } => !is_deleted,
        Op::Expire { at_ms, .. } => state.expire_ms.is_some_and(|expire_ms| expire_ms <= *at_ms),
        Op::Settle(run, _) => is_current(run),
        // A claim announces the only attempt of an at-most-once run. A task can have only one claim at a time.
        Op::Claim { of: run, .. } => is_current(run) && state.claim.is_none(),
        // `Create` is too late, because the task already exists. `Lead` records a new leader, and concerns no task.
        Op::Create { .. } | Op::Lead(_) => false,
    }
}

fn new_task(encoded_definition: &[u8], due_ms: u64) -> Result<Rows, RecordError> {
    Ok(Rows {
        spec: Some(Spec::decode(encoded_definition)?),
        state: State::new(due_ms),
    })
}

/// Applies an operation that changes an existing task in place. `task.spec` is the task's definition.
fn modify(op: &Op<'_>, task: &mut Rows) -> Result<(), RecordError> {
    let state = &mut task.state;
    match op {
        Op::Update {
            spec,
            due_ms,
            revision,
            at_ms,
            ..
        } => {
            cancel_all(state, *at_ms);
            start_revision(state, *revision, *due_ms);
            task.spec = Some(Spec::decode(spec)?);
        }
        Op::Delete { at_ms, expire_ms, .. } => {
            cancel_all(state, *at_ms);
            state.life = Life::Deleted;
            state.expire_ms = Some(*expire_ms);
            task.spec = None;
        }
        // `Settle` reports the result of one attempt to deliver a run.
        Op::Settle(run, report) => record_attempt(state, run, report),
        Op::Claim {
            of: run,
            at_ms,
            next_due_ms,
        } => record_claim(state, run, *at_ms, *next_due_ms),
        // These operations do not change a task in place.
        Op::Create { .. } | Op::Expire { .. } | Op::Lead(_) => {}
    }
    Ok(())
}

/// Makes the task pending under a new `revision` of its definition, with its next run at `due_ms`.
fn start_revision(state: &mut State, revision: u32, due_ms: u64) {
    state.revision = revision;
    state.life = Life::Pending;
    state.next_due_ms = Some(due_ms);
    state.expire_ms = None;
}

/// Records that the leader is about to make the only attempt of an at-most-once run. Records no claim if the run is no
/// longer pending.
fn record_claim(state: &mut State, run: &RunRef, at_ms: u64, next_due_ms: Option<u64>) {
    let attempt = 1;
    let run_number = take_pending_run(state, run, attempt, at_ms, next_due_ms);
    state.claim = run_number.map(|run_number| Claim {
        due_ms: run.due_ms,
        run_number,
        generation: run.generation,
        at_ms,
    });
}

/// Records the result of an attempt: schedules a retry or ends the run, and finishes a task that has nothing left to do.
fn record_attempt(state: &mut State, run: &RunRef, report: &AttemptReport) {
    // A claim is logged before the attempt of an at-most-once run, and of no other run. Such a run is never retried.
    let is_at_most_once = state.claim.is_some_and(|claim| claim.due_ms == run.due_ms);

    // Take the run out of the task's state. This clears its claim, or removes its retry, or advances the schedule to
    // `report.next_due_ms`. The run is put back below if it needs a retry.
    let Some(run_number) = take_pending_run(state, run, report.attempt, report.at_ms, report.next_due_ms) else {
        // The report is a duplicate, and is only counted.
        state.duplicate_reports += 1;
        return;
    };

    if let AttemptResult::Retry { at_ms: retry_ms } = report.result
        && !is_at_most_once
    {
        let retry = RetryingRun {
            due_ms: run.due_ms,
            run_number,
            attempts: report.attempt,
            retry_ms,
        };
        schedule_retry(state, retry, report);
    } else {
        let verdict = final_verdict(report.result);
        record_run_end(state, run.due_ms, report.attempt, verdict, report);
    }

    // `Stop` ends the whole task, and not only this run.
    if report.result == AttemptResult::Stop {
        cancel_all(state, report.at_ms);
    }

    let has_nothing_left = state.next_due_ms.is_none() && state.retrying.is_empty() && state.claim.is_none();
    if has_nothing_left {
        state.life = Life::Finished;
        state.expire_ms = Some(report.expire_ms);
    }
}

/// Adds a run to the task's retrying runs, which are sorted by due time. If there are too many, the oldest one fails
/// with the time and HTTP status of `report`.
fn schedule_retry(state: &mut State, retry: RetryingRun, report: &AttemptReport) {
    let index = state.retrying.partition_point(|other| other.due_ms < retry.due_ms);
    state.retrying.insert(index, retry);

    if state.retrying.len() > RETRYING_RUNS_MAX {
        let oldest = state.retrying.remove(0);
        record_run_end(state, oldest.due_ms, oldest.attempts, Verdict::Failed, report);
    }
}

/// Returns the verdict for a run whose last attempt had this `result`.
fn final_verdict(result: AttemptResult) -> Verdict {
    match result {
        AttemptResult::Delivered => Verdict::Delivered,
        // The callback may or may not have arrived, and is not sent again.
        AttemptResult::Unknown => Verdict::SkippedUnknown,
        AttemptResult::Retry { .. } | AttemptResult::Failed | AttemptResult::Stop => Verdict::Failed,
    }
}

/// Records the outcome of the run that was due at `due_ms`, with the time and HTTP status of `report`.
fn record_run_end(state: &mut State, due_ms: u64, attempts: u16, verdict: Verdict, report: &AttemptReport) {
    let outcome = Outcome {
        due_ms,
        count: 1,
        attempts,
        verdict,
        status: report.status,
        at_ms: report.at_ms,
    };
    record_outcome(state, outcome);
}

/// Removes a run from the task's state, and returns its run number. Returns `None` if this attempt or a later one was
/// already reported.
///
/// The run is in one of three places: claimed for its only attempt, waiting for a retry, or next in the schedule. In
/// the last case, the schedule advances to `following_due_ms`, and any missed due times are recorded as skipped at
/// `at_ms`.
fn take_pending_run(
    state: &mut State,
    run: &RunRef,
    attempt: u16,
    at_ms: u64,
    following_due_ms: Option<u64>,
) -> Option<u64> {
    if let Some(claim) = state.claim.take_if(|claim| claim.due_ms == run.due_ms) {
        return Some(claim.run_number);
    }

    if let Some(index) = state.retrying.iter().position(|retry| retry.due_ms == run.due_ms) {
        if attempt <= state.retrying[index].attempts {
            return None;
        }
        return Some(state.retrying.remove(index).run_number);
    }

    // One run can cover several missed due times. If 9:00 was missed and the run is for 10:00, then `due_ms` is 10:00,
    // while `oldest_due_ms` and the task's schedule are still at 9:00.
    let is_next_in_schedule = state.next_due_ms == Some(run.oldest_due_ms);
    if !is_next_in_schedule {
        return None;
    }
    Some(advance_schedule(state, run, at_ms, following_due_ms))
}

/// Advances the task's schedule past `run` to `next_due_ms`, and returns the run's number.
///
/// After an outage, a run skips the due times that were missed before it. They are recorded as one outcome, with the
/// time `at_ms`.
fn advance_schedule(state: &mut State, run: &RunRef, at_ms: u64, next_due_ms: Option<u64>) -> u64 {
    if run.skipped > 0 {
        let skipped = Outcome {
            due_ms: run.oldest_due_ms,
            count: run.skipped,
            attempts: 0,
            verdict: Verdict::SkippedMisfire,
            // There is no HTTP status.
            status: 0,
            at_ms,
        };
        record_outcome(state, skipped);
    }

    // A run's number is the count of due times so far, including the skipped ones.
    state.due_times_passed += run.skipped + 1;
    state.next_due_ms = next_due_ms;
    state.due_times_passed
}

fn record_outcome(state: &mut State, outcome: Outcome) {
    *state.counts.of(outcome.verdict.to_current_format()) += outcome.count;
    state.outcomes.push(outcome);
    if state.outcomes.len() > OUTCOMES_KEPT {
        state.outcomes.remove(0);
    }
}

/// Records the task's retrying runs, its claimed run and its next due time as cancelled.
fn cancel_all(state: &mut State, at_ms: u64) {
    let cancelled = |due_ms, attempts| Outcome {
        due_ms,
        count: 1,
        attempts,
        verdict: Verdict::Cancelled,
        // There is no HTTP status.
        status: 0,
        at_ms,
    };

    for run in std::mem::take(&mut state.retrying) {
        record_outcome(state, cancelled(run.due_ms, run.attempts));
    }
    if let Some(claim) = state.claim.take() {
        // A claim is logged just before an at-most-once attempt. Count that attempt, because it may have been sent.
        record_outcome(state, cancelled(claim.due_ms, 1));
    }
    if let Some(due_ms) = state.next_due_ms.take() {
        // The cancelled due time uses up a run number, even if it is still in the future.
        state.due_times_passed += 1;
        record_outcome(state, cancelled(due_ms, 0));
    }
}
