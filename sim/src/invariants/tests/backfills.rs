//! Backfills that were acknowledged, but never ran their due time.

use super::{Sample, attempt, cron, good, op, wall};
use crate::history::{Call, CallResult};
use crate::invariants::replays;

/// The position of the schedule's attempt for 60 s among the attempts of the good run.
const SCHEDULED: usize = 3;

/// The good run, with a backfill of the due time at 60 s that makes no attempt.
fn with_backfill_at(requested_ms: u64) -> Sample {
    let backfill = Call::Backfill {
        id: "cron".into(),
        from: wall(59_000) / 1_000,
        to: wall(61_000) / 1_000,
    };
    let request = op(requested_ms, requested_ms + 100, backfill, CallResult::Done);

    let mut run = good();
    run.history.ops.push(request);
    run
}

#[test]
fn a_lost_backfill_is_found() {
    assert!(with_backfill_at(70_000).breaks().contains(&replays::NAME));
}

#[test]
fn a_backfill_may_leave_a_due_time_to_a_late_schedule() {
    let mut run = with_backfill_at(70_000);
    run.history.attempts[SCHEDULED] = attempt(71_000, &cron("cron"), 60_000, 1, 1, 200);

    assert!(!run.breaks().contains(&replays::NAME));
}

#[test]
fn an_old_attempt_whose_node_crashed_does_not_excuse_a_lost_backfill() {
    let mut run = with_backfill_at(125_000);
    run.history.attempts[SCHEDULED].ended_us = None;

    assert!(run.breaks().contains(&replays::NAME));
}
