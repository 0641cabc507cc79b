//! Finds the time of a logged operation without reading a clock.

use crate::op::Op;
use crate::op::tracking::TrackingOp;
use crate::task::TaskState;

/// When `op` happened. Replicas must not read a clock, so the time comes from the operation or from the task's state.
pub(super) fn operation_time_ms(op: &Op<'_>, state: &TaskState) -> u64 {
    match timestamp_ms(op) {
        // `op` has no time, or 0. It is applied already, so the latest activity of the task is that of `op`.
        None | Some(0) => latest_activity_ms(state),
        Some(at_ms) => at_ms,
    }
}

/// The time that the leader has written into `op`. `None` for operations whose time is read from the task's state.
fn timestamp_ms(op: &Op<'_>) -> Option<u64> {
    match op {
        Op::Period(op) => Some(op.stamp.at_ms),
        Op::Ledger(op) => Some(op.stamp.at_ms),
        Op::Resume(resume) => Some(resume.stamp.at_ms),
        Op::Tracking(op) => match **op {
            TrackingOp::Release { at_ms, .. } => Some(at_ms),
            TrackingOp::Report(ref report) => Some(report.at_ms),
            _ => None,
        },
        _ => None,
    }
}

/// The time of the task's newest outcome, attempt or client request. 0 if it has none.
fn latest_activity_ms(state: &TaskState) -> u64 {
    let outcome_ms = state.outcomes.last().map_or(0, |outcome| outcome.at_ms);
    let attempt_ms = state.attempts.last().map_or(0, |attempt| attempt.at_ms);
    let request_ms = state.idempotency_records.last().map_or(0, |request| request.at_ms);
    outcome_ms.max(attempt_ms).max(request_ms)
}
