//! I9: `run_count` never decreases, except by a revival. It counts no fire without a 2xx answer, and it counts every 2xx answer without a fault
//! nearby.
//!
//! If a leader crashes before it has recorded a 2xx, the fire may be repeated, or skipped for a periodic task. So only fires
//! without a fault nearby must be counted.
//!
//! A long job counts once it has reported its success. `one_outcome.rs` checks that it then does.

use std::collections::BTreeSet;

use xcron_core::task::{Outcome, TaskState, Trigger, Verdict};

use crate::history::runs::Status;
use crate::history::{Answered, Attempt, CallResult, Op, Violation};
use crate::invariants::facts::{Facts, Run, broken, is_heard_2xx, ms};

/// The invariant.
pub const NAME: &str = "I9 run count";

/// Time until an outcome is certainly recorded, and until a fault has no more effect.
const SETTLE_US: u64 = 5_000_000;

/// Checks every task.
pub fn check(run: &Run<'_>) -> Vec<Violation> {
    let mut found = Vec::new();
    for facts in run.tasks.values() {
        let queries = queries(facts);
        let shown = queries.iter().find_map(|(op, count)| {
            let what = falls(facts, op, *count, &queries).or_else(|| bounds(run, facts, *count, op.from_us, op.to_us));
            Some(format!(
                "a query at {}..{} showed {count}: {}",
                ms(op.from_us),
                ms(op.to_us),
                what?
            ))
        });
        let stored = facts.stored.and_then(|(_, state)| {
            let ended_us = run.history.ended_us;
            let kept = if facts.is_updated() { None } else { outcomes(state) };
            let what = kept.or_else(|| bounds(run, facts, state.counts.delivered, ended_us, ended_us));
            Some(format!("at the end {} are stored: {}", state.counts.delivered, what?))
        });
        found.extend(shown.into_iter().chain(stored).map(|what| broken(NAME, facts.id, what)));
    }
    found
}

fn queries<'a>(facts: &Facts<'a>) -> Vec<(&'a Op, u64)> {
    let shown = facts.ops.iter().filter_map(|op| match &op.result {
        CallResult::Shown(shown) => Some((*op, shown.run_count)),
        CallResult::Done | CallResult::Refused(_) | CallResult::Unknown => None,
    });
    shown.collect()
}

/// Whether a revival may have set the count to 0 between these times.
fn may_start_anew(facts: &Facts<'_>, from_us: u64, to_us: u64) -> bool {
    let is_between = |op: &Op| op.from_us <= to_us && (op.result == CallResult::Unknown || op.to_us >= from_us);
    facts.deletes().any(|op| op.from_us <= to_us) && facts.revivals().any(is_between)
}

/// An earlier query has shown a larger count.
fn falls(facts: &Facts<'_>, op: &Op, count: u64, queries: &[(&Op, u64)]) -> Option<String> {
    let is_earlier = |earlier: &Op| earlier.to_us <= op.from_us && !may_start_anew(facts, earlier.from_us, op.to_us);
    let mut earlier = queries.iter().filter(|(earlier, _)| is_earlier(earlier));
    let (earlier, more) = earlier.find(|(_, earlier)| *earlier > count)?;
    Some(format!(
        "one at {}..{} had shown {more}",
        ms(earlier.from_us),
        ms(earlier.to_us)
    ))
}

/// Compares a count, seen between two times, with the 2xx answers of the targets.
fn bounds(run: &Run<'_>, facts: &Facts<'_>, count: u64, from_us: u64, to_us: u64) -> Option<String> {
    let reported = facts.attempts.iter();
    let reported = reported.filter(|attempt| facts.has_reported(attempt, Status::Succeeded, to_us));
    let mut taken: BTreeSet<_> = reported.map(|attempt| (attempt.due_ms, &attempt.body)).collect();
    let mut certain = BTreeSet::new();
    for attempt in facts.attempts.iter().filter(|attempt| is_heard_2xx(attempt)) {
        let end_us = run.end_of(attempt);
        if end_us <= to_us {
            taken.insert((attempt.due_ms, &attempt.body));
        }
        let settled_us = end_us.saturating_add(SETTLE_US);
        let is_certain = settled_us <= from_us
            && run.is_fault_free(attempt.at_us.saturating_sub(SETTLE_US), settled_us)
            && !facts.is_deleted_by(settled_us)
            && !facts.is_stopped_by(settled_us)
            && !has_job_failed_first(facts, attempt, settled_us)
            && !may_start_anew(facts, attempt.at_us, to_us)
            && !facts.is_replaced(attempt.at_us, settled_us)
            && (facts.completion().is_none() || !facts.is_cancelled_between(attempt.decided_us, settled_us));
        if is_certain {
            certain.insert((attempt.due_ms, &attempt.body));
        }
    }
    if count > taken.len() as u64 {
        return Some(format!("nodes had received 2xx only for the due times {taken:?}"));
    }
    if count < certain.len() as u64 {
        return Some(format!(
            "nodes had received 2xx without a fault for the due times {certain:?}"
        ));
    }
    None
}

/// Whether the job of an earlier attempt, whose acceptance was lost, has ended the run with its report of a failure.
fn has_job_failed_first(facts: &Facts<'_>, attempt: &Attempt, us: u64) -> bool {
    let is_unheard =
        |earlier: &&&Attempt| earlier.fire_id == attempt.fire_id && earlier.answered == Answered::Unheard(202);
    let mut unheard = facts.attempts.iter().filter(is_unheard);
    unheard.any(|earlier| facts.has_reported(earlier, Status::Failed, us))
}

/// The stored outcomes match the count. Few outcomes are all stored.
fn outcomes(state: &TaskState) -> Option<String> {
    let is_delivered = |outcome: &&&Outcome| outcome.verdict == Verdict::Delivered;
    let scheduled = state
        .outcomes
        .iter()
        .filter(|outcome| outcome.fire.trigger == Trigger::Schedule);
    let scheduled: Vec<&Outcome> = scheduled.collect();
    let kept = scheduled.iter().filter(is_delivered).count() as u64;
    let dues: BTreeSet<u64> = scheduled.iter().map(|outcome| outcome.fire.due_ms).collect();
    let all: u64 = scheduled.iter().map(|outcome| outcome.count).sum();
    let is_whole = all == state.counts.total();
    let is_right = kept <= state.counts.delivered
        && (!is_whole || kept == state.counts.delivered)
        && dues.len() == scheduled.len();
    (!is_right).then(|| format!("which disagrees with the outcomes kept: {:?}", state.outcomes))
}
