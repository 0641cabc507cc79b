//! A task that no client has created, or whose creates were all refused, is neither fired nor stored.

use std::collections::BTreeMap;

use crate::history::{Violation, task_id};
use crate::invariants::facts::{Facts, Run, broken, describe_attempt, is_apart, ms};

/// The invariant.
pub const NAME: &str = "only created tasks";

/// Checks every attempt and every stored row.
pub fn check(run: &Run<'_>) -> Vec<Violation> {
    let fired = run
        .tasks
        .values()
        .filter_map(|facts| Some(broken(NAME, facts.id, fired(facts)?)));
    let keys: BTreeMap<[u8; 16], &Facts<'_>> = run
        .tasks
        .values()
        .filter_map(|facts| Some((task_id(facts.id)?.key().0, facts)))
        .collect();
    let stored = run.stored.iter().filter_map(|(key, stored)| {
        let facts = keys.get(key);
        let is_unrecorded = stored.0.as_ref().is_some_and(|spec| is_apart(spec.id.id()));
        if is_unrecorded || facts.is_some_and(|facts| facts.births().next().is_some()) {
            return None;
        }
        Some(Violation {
            invariant: NAME,
            task: facts.map(|facts| facts.id.to_owned()),
            what: format!("stored, and no create of it was done or may have been: {stored:?}"),
        })
    });
    fired.chain(stored).collect()
}

fn fired(facts: &Facts<'_>) -> Option<String> {
    let first = facts.attempts.first()?;
    let Some(created_us) = facts.births().map(|op| op.from_us).min() else {
        return Some(format!(
            "no create of it was done or may have been: {}",
            describe_attempt(first)
        ));
    };
    let is_before = first.at_us < created_us;
    is_before.then(|| {
        format!(
            "before its first create was sent at {}: {}",
            ms(created_us),
            describe_attempt(first)
        )
    })
}
