//! I36: what a delete says in `fired` is true. After `no`, no request of the fire has left or ever does, whatever the faults. After
//! `yes`, one has been answered. A repeated delete says the same.

use crate::history::runs::{Deletion, Fired};
use crate::history::{Attempt, CallResult, Op, Task, Violation, When};
use crate::invariants::facts::{Facts, Run, broken, describe_attempt, is_before, ms, wall_ms};

/// The invariant.
pub const NAME: &str = "I36 fired is true";

/// Checks every acknowledged delete.
pub fn check(run: &Run<'_>) -> Vec<Violation> {
    let wrong = run.history.runs.deletions.iter().filter_map(|deletion| {
        let facts = run.tasks.get(deletion.task.as_str())?;
        let what = match deletion.fired {
            Some(Fired::No) => sent(run, facts, deletion),
            Some(Fired::Yes) => unanswered(run, facts, deletion),
            Some(Fired::Maybe) => None,
            None => Some("it must say who has won".to_owned()),
        };
        let what = what.or_else(|| contradicted(run, facts, deletion))?;
        let (from, to, fired) = (ms(deletion.from_us), ms(deletion.to_us), deletion.fired);
        Some(broken(
            NAME,
            facts.id,
            format!("the delete at {from}..{to} said {fired:?}: {what}"),
        ))
    });
    wrong.collect()
}

/// The writes of which one was the last before the delete.
fn last_writes<'a>(facts: &Facts<'a>, deletion: &Deletion) -> Vec<(&'a Op, &'a Task)> {
    let is_done = |op: &Op| op.result == CallResult::Done && op.to_us <= deletion.from_us;
    let is_replaced = |op: &Op| facts.updates().any(|(later, _)| is_done(later) && is_before(op, later));
    let writes = facts.creates().chain(facts.updates());
    writes
        .filter(|(op, _)| op.from_us < deletion.to_us && !is_replaced(op))
        .collect()
}

/// A request of the fire that the delete is about, whichever write it has found.
fn sent(run: &Run<'_>, facts: &Facts<'_>, deletion: &Deletion) -> Option<String> {
    let mut found = None;
    for (op, task) in last_writes(facts, deletion) {
        let is_its = |attempt: &&&Attempt| attempt.is_sent && is_of_latest(run, facts, deletion, (op, task), attempt);
        found = Some(facts.attempts.iter().find(is_its)?);
    }
    Some(format!("a receiver has seen {}", describe_attempt(found?)))
}

/// Whether the attempt certainly belongs to the latest due time of this write, or to a later one.
fn is_of_latest(
    run: &Run<'_>,
    facts: &Facts<'_>,
    deletion: &Deletion,
    (op, task): (&Op, &Task),
    attempt: &Attempt,
) -> bool {
    let skew_ms = run.history.skew_ms_max + 1;
    let is_latest = match task.when {
        // The same update arms a finished task again.
        When::Once(_) => facts.updates().filter(|(_, other)| *other == task).count() <= 1,
        // All restarts have the same content, so only the times tell their fires apart.
        When::After { secs, .. } => {
            let is_revived = |revival: &Op| revival.from_us >= deletion.to_us && revival.from_us <= attempt.at_us;
            op.result == CallResult::Done
                && attempt.due_ms > wall_ms(op.from_us) + secs * 1_000 + skew_ms
                && !facts.revivals().any(is_revived)
        }
        When::Cron { .. } | When::Every { .. } | When::Mixed { .. } => task.when.schedule().is_some_and(|schedule| {
            let later = schedule.dues(attempt.due_ms, wall_ms(deletion.to_us) + skew_ms);
            later.iter().all(|due_ms| *due_ms <= attempt.due_ms)
        }),
    };
    is_latest && attempt.body == task.body
}

fn unanswered(run: &Run<'_>, facts: &Facts<'_>, deletion: &Deletion) -> Option<String> {
    // A revived task has nothing to do with the fires before its delete. After a delete that was lost, the same call is an update.
    let writes = last_writes(facts, deletion);
    let is_earlier =
        |other: &&Deletion| other.task == deletion.task && writes.iter().all(|(op, _)| other.to_us <= op.from_us);
    let earlier = run.history.runs.deletions.iter().filter(is_earlier);
    let deleted_us = earlier
        .map(|other| other.to_us)
        .max()
        .filter(|_| facts.revivals().next().is_some());
    let is_current = |attempt: &Attempt| {
        deleted_us.is_none_or(|deleted_us| {
            let mut since = facts.creates().chain(facts.updates());
            since.any(|(op, task)| (deleted_us..deletion.to_us).contains(&op.from_us) && task.body == attempt.body)
        })
    };
    let is_answered = |attempt: &Attempt| {
        attempt.answered.is_heard() && run.end_of(attempt) <= deletion.to_us
            || (facts.reports_of(attempt)).any(|(report, _)| report.from_us <= deletion.to_us)
    };
    let mut attempts = facts.all_attempts().into_iter();
    (!attempts.any(|attempt| is_current(attempt) && is_answered(attempt)))
        .then(|| "no receiver had answered".to_owned())
}

/// An earlier delete of the same task has said something else.
fn contradicted(run: &Run<'_>, facts: &Facts<'_>, deletion: &Deletion) -> Option<String> {
    let mut earlier = run.history.runs.deletions.iter();
    let other = earlier.find(|other| {
        let is_over = |op: &Op| op.result == CallResult::Done && op.to_us <= other.from_us.min(deletion.from_us);
        other.task == deletion.task
            && other.to_us <= deletion.to_us
            && other.fired != deletion.fired
            && facts.revivals().all(|op| is_over(op) || op.from_us >= deletion.to_us)
    })?;
    Some(format!(
        "the one that ended at {} said {:?}",
        ms(other.to_us),
        other.fired
    ))
}
