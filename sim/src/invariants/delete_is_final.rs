//! I5: after a delete was acknowledged, no attempt of the task begins. An attempt that has begun before cannot be stopped.
//! After a revival, only the new content is sent.

use crate::history::{Attempt, CallResult, Op, Violation};
use crate::invariants::facts::{Facts, Run, broken, describe_attempt, is_before, ms};

/// The invariant.
pub const NAME: &str = "I5 delete is final";

/// Checks every task with an acknowledged delete.
pub fn check(run: &Run<'_>) -> Vec<Violation> {
    let mut found = Vec::new();
    for facts in run.tasks.values() {
        let acked: Vec<&Op> = facts.deletes().filter(|op| op.result == CallResult::Done).collect();
        found.extend(facts.all_attempts().into_iter().filter_map(|attempt| {
            let forbids = |delete: &&&Op| attempt.at_us > delete.to_us && !is_of_revival(facts, delete, attempt);
            let delete = acked.iter().find(forbids)?;
            let what = format!(
                "the delete was acknowledged by node {} at {}, and then began {}",
                delete.node,
                ms(delete.to_us),
                describe_attempt(attempt)
            );
            Some(broken(NAME, facts.id, what))
        }));
    }
    found
}

/// Whether the attempt has a content that may have been written after the delete.
fn is_of_revival(facts: &Facts<'_>, delete: &Op, attempt: &Attempt) -> bool {
    let mut later = facts.updates().filter(|(op, _)| !is_before(op, delete));
    facts.may_be_revived(delete, attempt.at_us) && later.any(|(_, task)| task.body == attempt.body)
}
