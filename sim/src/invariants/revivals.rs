//! I38: a revived task uses no `webhook-id` from before its delete, even for the same due time.

use crate::history::{Attempt, CallResult, Violation};
use crate::invariants::facts::{Facts, Run, broken, describe_attempt, ms};

/// The invariant.
pub const NAME: &str = "I38 new ids after a revival";

/// Checks every task that may have been revived.
pub fn check(run: &Run<'_>) -> Vec<Violation> {
    let revived = run.tasks.values().filter(|facts| facts.revivals().next().is_some());
    let wrong = revived.filter_map(|facts| Some(broken(NAME, facts.id, repeated(facts)?)));
    wrong.collect()
}

fn repeated(facts: &Facts<'_>) -> Option<String> {
    let attempts = facts.all_attempts();
    let mut deletes = facts.deletes().filter(|op| op.result == CallResult::Done);
    deletes.find_map(|delete| {
        let (before, after) = attempts.split_at(attempts.partition_point(|attempt| attempt.at_us < delete.from_us));
        let mut after = after.iter().filter(|attempt| attempt.at_us > delete.to_us);
        after.find_map(|new| {
            let old = before.iter().find(|old: &&&Attempt| old.fire_id == new.fire_id)?;
            Some(format!(
                "one id before and after the delete at {}: {}, and {}",
                ms(delete.to_us),
                describe_attempt(old),
                describe_attempt(new)
            ))
        })
    })
}
