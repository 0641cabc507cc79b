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

/// Applies an operation to its task. Returns whether it has stored a new task definition (`Spec`).
///
/// `task` is `None` while the task does not exist, and only `Create` has an effect then.
pub(super) fn apply(op: &Op<'_>, task: &mut Option<Rows>) -> Result<bool, RecordError> {
    let Some(Rows {
        spec: stored_spec,
        state,
    }) = task
    else {
        if let Op::Create { spec, due_ms, .. } = *op {
            *task = Some(Rows {
                spec: Some(Spec::decode(spec)?),
                state: State::new(due_ms),
            });
            return Ok(true);
        }
        return Ok(false);
    };

    let is_current = |run: &RunRef| state.life == Life::Pending && state.revision == run.revision;
    match *op {
        Op::Update {
            spec,
            due_ms,
            revision,
            at_ms,
            ..
        } if state.life != Life::Deleted && state.revision.checked_add(1) == Some(revision) => {
            cancel_all(state, at_ms);
            state.revision = revision;
            state.life = Life::Pending;
            state.next_due_ms = Some(due_ms);
            state.expire_ms = None;
            *stored_spec = Some(Spec::decode(spec)?);
            return Ok(true);
        }
        Op::Delete { at_ms, expire_ms, .. } if state.life != Life::Deleted => {
            cancel_all(state, at_ms);
            state.life = Life::Deleted;
            state.expire_ms = Some(expire_ms);
            *stored_spec = None;
        }
        Op::Expire { at_ms, .. } if state.expire_ms.is_some_and(|expire_ms| expire_ms <= at_ms) => *task = None,
        // `Settle` reports the result of one attempt to deliver a run.
        Op::Settle(ref run, ref report) if is_current(run) => record_attempt(state, run, report),
        Op::Claim {
            of: ref run,
            at_ms,
            next_due_ms,
        } if is_current(run) && state.claim.is_none() => record_claim(state, run, at_ms, next_due_ms),
        // The task already exists, or has changed since the operation was proposed.
        _ => {}
    }
    Ok(false)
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
    // Only a run that must be delivered at most once is claimed before its attempt.
    let is_at_most_once = state.claim.is_some_and(|claim| claim.due_ms == run.due_ms);

    // Take the run out of the task's state. It is put back below if it needs a retry.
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
/// The run is either claimed, or retrying, or the next one in the schedule. In the last case, the schedule advances to
/// `next_due_ms`.
fn take_pending_run(
    state: &mut State,
    run: &RunRef,
    attempt: u16,
    at_ms: u64,
    next_due_ms: Option<u64>,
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

    // `oldest_due_ms` was the task's next due time when the run started.
    let is_next_in_schedule = state.next_due_ms == Some(run.oldest_due_ms);
    if !is_next_in_schedule {
        return None;
    }
    Some(advance_schedule(state, run, at_ms, next_due_ms))
}

/// Advances the task's schedule past `run` to `next_due_ms`, and returns the run's number.
///
/// After an outage, a run skips the due times that were missed before it. They are recorded as one outcome.
fn advance_schedule(state: &mut State, run: &RunRef, at_ms: u64, next_due_ms: Option<u64>) -> u64 {
    if run.skipped > 0 {
        let skipped = Outcome {
            due_ms: run.oldest_due_ms,
            count: run.skipped,
            attempts: 0,
            verdict: Verdict::SkippedMisfire,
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
        status: 0,
        at_ms,
    };

    for run in std::mem::take(&mut state.retrying) {
        record_outcome(state, cancelled(run.due_ms, run.attempts));
    }
    if let Some(claim) = state.claim.take() {
        // A claim counts as one attempt, because the callback may have been sent.
        record_outcome(state, cancelled(claim.due_ms, 1));
    }
    if let Some(due_ms) = state.next_due_ms.take() {
        state.due_times_passed += 1;
        record_outcome(state, cancelled(due_ms, 0));
    }
}
