//! I6: an update is atomic and final. No attempt mixes two contents. After an update was acknowledged, no attempt with an
//! earlier content begins. One that has begun before cannot be stopped.

use crate::history::{Attempt, CallResult, Op, Task, Violation, When};
use crate::invariants::facts::{Facts, Run, broken, describe_attempt, ms, wall_ms};

/// The invariant.
pub const NAME: &str = "I6 update is atomic";

/// Checks the attempts of every task that may have been updated.
pub fn check(run: &Run<'_>) -> Vec<Violation> {
    let mut found = Vec::new();
    for facts in run.tasks.values().filter(|facts| facts.is_updated()) {
        let wrong = facts.attempts.iter().find_map(|attempt| {
            let what = mixed(run, facts, attempt).or_else(|| late(facts, attempt))?;
            Some(broken(NAME, facts.id, format!("{what}: {}", describe_attempt(attempt))))
        });
        found.extend(wrong);
        let late = facts.replays.iter().find_map(|attempt| {
            let what = late(facts, attempt)?;
            Some(broken(NAME, facts.id, format!("{what}: {}", describe_attempt(attempt))))
        });
        found.extend(late);
    }
    found
}

/// An attempt that fits no content that a client has sent.
fn mixed(run: &Run<'_>, facts: &Facts<'_>, attempt: &Attempt) -> Option<String> {
    let contents = facts.contents_of(attempt);
    // A job or a claimed fire outlasts its schedule, and so does its next attempt.
    let may_outlast = |task: &Task| (task.rules.completion.is_some() || task.at_most_once) && !contents.is_empty();
    let earlier = writes(facts)
        .filter(|(op, task)| op.from_us < attempt.at_us && may_outlast(task))
        .map(|(_, task)| task);
    if contents
        .iter()
        .copied()
        .chain(earlier)
        .any(|task| is_due(run, facts, task, attempt))
    {
        return None;
    }
    Some(format!(
        "no client has sent a task with this due time, url {} and body {}; similar ones: {contents:?}",
        attempt.url, attempt.body
    ))
}

fn is_due(run: &Run<'_>, facts: &Facts<'_>, task: &Task, attempt: &Attempt) -> bool {
    if let When::Once(second) = task.when {
        return attempt.due_ms == second * 1_000;
    }
    if let When::After { .. } = task.when {
        // `restarts.rs` checks its due times.
        return true;
    }
    // Open fires go on with the new content if its schedule has their due time too.
    let asked = writes(facts);
    let asked_us = asked.map(|(op, _)| op.from_us).min().unwrap_or(0);
    // The content was accepted after the request was sent, by a clock that may be slow.
    let earliest_ms = wall_ms(asked_us).saturating_sub(run.history.skew_ms_max + 1);
    let dues = task
        .when
        .schedule()
        .map(|schedule| schedule.dues(earliest_ms, attempt.due_ms));
    dues.is_some_and(|dues| dues.last() == Some(&attempt.due_ms))
}

/// An update was acknowledged before the attempt began, and it certainly follows the content of the attempt.
fn late(facts: &Facts<'_>, attempt: &Attempt) -> Option<String> {
    let contents = facts.contents_of(attempt);
    let mut acked = facts
        .updates()
        .filter(|(op, task)| op.result == CallResult::Done && op.to_us < attempt.at_us && !contents.contains(task));
    let (update, _) = acked.find(|(update, _)| {
        let mut asked = writes(facts).filter(|(_, task)| contents.contains(task));
        asked.all(|(op, _)| is_before(op, update))
    })?;
    Some(format!(
        "an update was acknowledged by node {} at {}, and then an attempt of an earlier content began",
        update.node,
        ms(update.to_us)
    ))
}

/// Whether a create or update was certainly applied before this update, if at all. A create always was, because the update
/// found the task.
fn is_before(op: &Op, update: &Op) -> bool {
    matches!(op.call, crate::history::Call::Create(_)) || (op.result == CallResult::Done && op.to_us <= update.from_us)
}

fn writes<'a>(facts: &Facts<'a>) -> impl Iterator<Item = (&'a Op, &'a Task)> {
    facts.creates().chain(facts.updates())
}
