//! I4: repeated attempts have the id of their fire. Their number is limited by the retry policy and the changes of the
//! leader. They never overlap on one node, even if the node has lost its leadership and got it back. Nor do different
//! runs, unless their task states `overlap: allow`.

use std::collections::{BTreeMap, BTreeSet};

use crate::history::ledger::PIPELINE;
use crate::history::{Attempt, Task, Violation};
use crate::invariants::facts::{Facts, Run, broken, describe_attempt, due, is_heard_2xx};

/// The invariant.
pub const NAME: &str = "I4 bounded repeats";

/// Checks the attempts of every task.
pub fn check(run: &Run<'_>) -> Vec<Violation> {
    let mut found = Vec::new();
    let mut names: BTreeMap<&str, &Attempt> = BTreeMap::new();
    for attempt in &run.history.attempts {
        let first = *names.entry(&attempt.fire_id).or_insert(attempt);
        // The id of a period belongs to its label, which is in the URL.
        let is_same = if PIPELINE.contains(&attempt.task.as_str()) {
            first.url.rsplit('/').next() == attempt.url.rsplit('/').next()
        } else {
            first.due_ms == attempt.due_ms
        };
        if first.task != attempt.task || !is_same {
            let what = format!(
                "two fires with one id {}: {} of {}, and {}",
                first.fire_id,
                describe_attempt(first),
                first.task,
                describe_attempt(attempt)
            );
            found.push(broken(NAME, &attempt.task, what));
        }
    }
    for facts in run.tasks.values() {
        for ((due_ms, _), attempts) in facts.fires() {
            let what = too_many(run, facts, &attempts).or_else(|| two_names(&attempts));
            found.extend(what.map(|what| broken(NAME, facts.id, format!("{}: {what}", due(due_ms)))));
        }
        let what = overlapping(run, facts).or_else(|| under_one_owner(run, facts));
        found.extend(what.map(|what| broken(NAME, facts.id, what)));
    }
    found
}

/// Each leader makes at most as many attempts as the policy allows.
fn too_many(run: &Run<'_>, facts: &Facts<'_>, attempts: &[&Attempt]) -> Option<String> {
    let owners: BTreeSet<u64> = attempts.iter().map(|attempt| attempt.generation).collect();
    let most = usize::from(facts.attempts_max(run.history)) * owners.len();
    (attempts.len() > most).then(|| {
        format!(
            "{} attempts in the generations {owners:?}, {most} are allowed; the last: {}",
            attempts.len(),
            describe_attempt(attempts[most])
        )
    })
}

fn two_names(attempts: &[&Attempt]) -> Option<String> {
    let first = attempts.first()?;
    let other = attempts.iter().find(|attempt| attempt.fire_id != first.fire_id)?;
    Some(format!(
        "two ids of one fire: {} and {}: {}",
        first.fire_id,
        other.fire_id,
        describe_attempt(other)
    ))
}

/// An attempt that one run of a node began before its previous attempt of the task had ended.
fn overlapping(run: &Run<'_>, facts: &Facts<'_>) -> Option<String> {
    let is_concurrent = facts.may_be_concurrent();
    let mut lasts: BTreeMap<(usize, u64, Option<&str>), &Attempt> = BTreeMap::new();
    facts.all_attempts().into_iter().find_map(|attempt| {
        let fire_id = is_concurrent.then_some(attempt.fire_id.as_str());
        let last = lasts.insert((attempt.node, attempt.run_of_node, fire_id), attempt)?;
        let what = || {
            format!(
                "attempts of one node overlap: {}, and {}",
                describe_attempt(last),
                describe_attempt(attempt)
            )
        };
        (attempt.at_us < run.end_of(last)).then(what)
    })
}

fn have_one_schedule(facts: &Facts<'_>, one: &Attempt, other: &Attempt) -> bool {
    let contents = [facts.contents_of(one), facts.contents_of(other)].concat();
    contents.windows(2).all(|pair| pair[0].has_schedule_of(pair[1]))
}

/// Whether a client has given the task another schedule in between, and then the old one again.
fn is_rescheduled(facts: &Facts<'_>, before: &Attempt, attempt: &Attempt) -> bool {
    let old = facts.contents_of(before);
    let is_other = |task: &Task| old.iter().any(|old| !task.has_schedule_of(old));
    let mut updates = facts.updates();
    updates.any(|(op, task)| is_other(task) && op.from_us < attempt.at_us && op.to_us >= before.at_us)
}

/// Compares the attempts of one generation. Returns the first fault.
fn under_one_owner(run: &Run<'_>, facts: &Facts<'_>) -> Option<String> {
    let mut fires: BTreeMap<(u64, u64), &Attempt> = BTreeMap::new();
    for attempt in &facts.attempts {
        let Some(before) = fires.insert((attempt.generation, attempt.due_ms), attempt) else {
            continue;
        };
        // An update that leaves the schedule as it is does not repeat a fire.
        if !have_one_schedule(facts, before, attempt) || is_rescheduled(facts, before, attempt) {
            continue;
        }
        // A revival may give the task the same due time again. `revivals.rs` checks that it then has a new id.
        if before.fire_id != attempt.fire_id && facts.revivals().any(|op| op.from_us < attempt.at_us) {
            continue;
        }
        // A leader that loses its group while it records an outcome cannot know whether the entry will be committed.
        if !run.is_fault_free(before.at_us, attempt.at_us) {
            continue;
        }
        if is_heard_2xx(before) {
            return Some(format!(
                "repeated by the same owner after 2xx: {}, then {}",
                describe_attempt(before),
                describe_attempt(attempt)
            ));
        }
        if attempt.attempt <= before.attempt {
            return Some(format!(
                "the number does not rise: {}, then {}",
                describe_attempt(before),
                describe_attempt(attempt)
            ));
        }
    }
    None
}
