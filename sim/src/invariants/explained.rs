//! I32: `explain` tells what is stored of a task: its next due time, its open fires, and its latest outcomes.
//!
//! Other invariants compare these with the slow judge of schedules (I10), and with what the targets saw (I9, I23).

use xcron_core::explain::explain;
use xcron_core::task::{Outcome, Task as StoredTask, TaskState, TaskView, Verdict};
use xcron_types::instant::rfc3339_ms;
use xcron_types::language::Language;

use crate::history::Violation;
use crate::invariants::facts::{Run, broken, wall_ms};

/// The invariant.
pub const NAME: &str = "I32 explained";

/// Latest outcomes that are told.
const OUTCOMES: usize = 3;

/// Checks every task that was not deleted.
pub fn check(run: &Run<'_>) -> Vec<Violation> {
    let now_ms = wall_ms(run.history.ended_us);
    let wrong = run.stored.values().filter_map(|(spec, state)| {
        let spec = spec.as_ref()?;
        Some(broken(NAME, spec.id.id(), wrong(spec, state, now_ms)?))
    });
    wrong.collect()
}

fn wrong(task: &StoredTask, state: &TaskState, now_ms: u64) -> Option<String> {
    let view = TaskView {
        task: task.clone(),
        state: state.clone(),
    };
    let told = explain(&view, now_ms, Language::English);
    let has = |parts: &[&str]| told.iter().any(|line| parts.iter().all(|part| line.contains(part)));
    let next = state.next_due_ms.filter(|due_ms| *due_ms > now_ms).map(rfc3339_ms);
    // During a run of a fixed delay, the next due time is not known yet.
    let is_provisional = task.definition.schedule.fixed_delay_ms().is_some() && state.first_in_line().is_some();
    let next = if is_provisional {
        next.filter(|_| !has(&["when the current run ends"]))
    } else {
        next.filter(|next| !has(&["next run is at", next]))
    };
    let live = state.live.iter().map(|live| rfc3339_ms(live.fire.due_ms));
    let missing = next.or_else(|| live.into_iter().find(|due| !has(&[due])));
    if let Some(due) = missing {
        return Some(format!("nothing is told of {due}: {told:?}"));
    }
    let mut outcomes = state.outcomes.iter().rev().take(OUTCOMES);
    let outcome = outcomes.find(|outcome| !has(&[&rfc3339_ms(outcome.fire.due_ms), word(outcome)]))?;
    Some(format!("{outcome:?} is not told: {told:?}"))
}

fn word(outcome: &Outcome) -> &'static str {
    match outcome.verdict {
        Verdict::Delivered => "succeeded at",
        Verdict::Failed => "failed at",
        Verdict::Skipped if outcome.attempts > 0 => "not sent again",
        Verdict::Skipped => "skipped",
        Verdict::Cancelled => "cancelled",
    }
}
