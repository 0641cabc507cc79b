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
        }
        return Ok(task.is_some());
    };

    // An operation whose guard fails is outdated, and changes nothing.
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
        } if is_current(run) && state.claim.is_none() => {
            // A claim announces the only attempt of an at-most-once run, with the generation (term of office) of the
            // leader that makes it. A run that is no longer pending has no number, and gets no claim.
            let attempt = 1;
            let run_number = remove_pending_run(state, run, attempt, at_ms, next_due_ms);
            state.claim = run_number.map(|run_number| Claim {
                due_ms: run.due_ms,
                run_number,
                generation: run.generation,
                at_ms,
            });
        }
        _ => {}
    }
    Ok(false)
}

/// Records the result of an attempt: schedules a retry or ends the run, and finishes a task that has nothing left to do.
fn record_attempt(state: &mut State, run: &RunRef, report: &AttemptReport) {
    // Only a run that must be delivered at most once is claimed before its attempt.
    let is_at_most_once = state.claim.is_some_and(|claim| claim.due_ms == run.due_ms);

    // Removing the task's next run also advances its schedule to `next_due_ms`. A retry is added back below.
    let Some(run_number) = remove_pending_run(state, run, report.attempt, report.at_ms, report.next_due_ms) else {
        // The report is a duplicate, and is only counted.
        state.duplicate_reports += 1;
        return;
    };

    let outcome = |due_ms, attempts, verdict| Outcome {
        due_ms,
        count: 1,
        attempts,
        verdict,
        status: report.status,
        at_ms: report.at_ms,
    };
    match report.result {
        AttemptResult::Retry { at_ms } if !is_at_most_once => {
            let retrying = RetryingRun {
                due_ms: run.due_ms,
                run_number,
                attempts: report.attempt,
                retry_ms: at_ms,
            };
            let index = state.retrying.partition_point(|retry| retry.due_ms < run.due_ms);
            state.retrying.insert(index, retrying);
            if state.retrying.len() > RETRYING_RUNS_MAX {
                let oldest = state.retrying.remove(0);
                record_outcome(state, outcome(oldest.due_ms, oldest.attempts, Verdict::Failed));
            }
        }
        result => {
            let verdict = match result {
                AttemptResult::Delivered => Verdict::Delivered,
                // The callback may or may not have arrived, and is not sent again.
                AttemptResult::Unknown => Verdict::SkippedUnknown,
                AttemptResult::Retry { .. } | AttemptResult::Failed | AttemptResult::Stop => Verdict::Failed,
            };
            record_outcome(state, outcome(run.due_ms, report.attempt, verdict));
        }
    }

    if report.result == AttemptResult::Stop {
        cancel_all(state, report.at_ms);
    }
    if state.next_due_ms.is_none() && state.retrying.is_empty() && state.claim.is_none() {
        state.life = Life::Finished;
        state.expire_ms = Some(report.expire_ms);
    }
}

/// Removes a run from the task's claimed, retrying or next-due runs, and returns its run number. Returns `None` if this
/// attempt or a later one was already reported.
fn remove_pending_run(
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

    // Otherwise this must be a first attempt. After an outage, a run skips the missed due times from `oldest_due_ms` up
    // to its own `due_ms`. If it skips none, the two are equal.
    if state.next_due_ms != Some(run.oldest_due_ms) {
        return None;
    }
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
    Some(state.due_times_passed)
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
    // Each run becomes a pair of its due time and its number of attempts.
    let retrying = std::mem::take(&mut state.retrying)
        .into_iter()
        .map(|run| (run.due_ms, run.attempts));
    let claimed = state.claim.take().map(|claimed| (claimed.due_ms, 1));
    let next = state.next_due_ms.take().map(|due_ms| (due_ms, 0));
    state.due_times_passed += u64::from(next.is_some());

    for (due_ms, attempts) in retrying.chain(claimed).chain(next) {
        let cancelled = Outcome {
            due_ms,
            count: 1,
            attempts,
            verdict: Verdict::Cancelled,
            status: 0,
            at_ms,
        };
        record_outcome(state, cancelled);
    }
}
