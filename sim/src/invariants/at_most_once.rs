//! I24: a fire of an at-most-once task has at most one attempt that has begun, under every fault. An attempt that sent no
//! byte, because it had no connection, has not begun.

use std::collections::BTreeMap;

use crate::history::{Attempt, Violation};
use crate::invariants::facts::{Facts, Run, broken, describe_attempt};

/// The invariant.
pub const NAME: &str = "I24 at most once";

/// Checks the fires of every task.
pub fn check(run: &Run<'_>) -> Vec<Violation> {
    let wrong = run
        .tasks
        .values()
        .filter_map(|facts| Some(broken(NAME, facts.id, repeated(facts)?)));
    wrong.collect()
}

fn repeated(facts: &Facts<'_>) -> Option<String> {
    let mut firsts: BTreeMap<&str, &Attempt> = BTreeMap::new();
    let is_once = |attempt: &&&Attempt| {
        let contents = facts.contents_of(attempt);
        attempt.is_sent && !contents.is_empty() && contents.iter().all(|task| task.at_most_once)
    };
    // The promise holds even if an update makes the task at least once afterwards.
    facts
        .attempts
        .iter()
        .filter(|attempt| attempt.is_sent)
        .find_map(|attempt| {
            let first = if is_once(&attempt) {
                firsts.insert(&attempt.fire_id, attempt)?
            } else {
                firsts.get(&*attempt.fire_id)?
            };
            Some(format!(
                "a second attempt: {}, then {}",
                describe_attempt(first),
                describe_attempt(attempt)
            ))
        })
}
