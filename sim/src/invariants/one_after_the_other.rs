//! I31: if a task says that its fires do not overlap, no fire of its schedule begins while an earlier one is still attempted.
//! An owed run that waits for a retry holds back no other, so only its first attempt counts.

use xcron_core::task::{MisfirePolicy, Overlap};

use crate::history::{Attempt, Violation};
use crate::invariants::facts::{Facts, Run, broken, describe_attempt};

/// The invariant.
pub const NAME: &str = "I31 one after the other";

/// Checks every task with one content.
pub fn check(run: &Run<'_>) -> Vec<Violation> {
    let wrong = run
        .tasks
        .values()
        .filter_map(|facts| Some(broken(NAME, facts.id, overlapping(facts)?)));
    wrong.collect()
}

fn overlapping(facts: &Facts<'_>) -> Option<String> {
    let contents = facts.contents();
    if facts.is_updated() || contents.is_empty() || contents.iter().any(|task| task.rules.overlap == Overlap::Allow) {
        return None;
    }
    let is_owed = contents.iter().any(|task| task.rules.misfire == MisfirePolicy::All);
    let fires = facts.fires();
    let mut before: Option<&Vec<&Attempt>> = None;
    for attempts in fires.values() {
        let Some(first) = attempts.iter().find(|attempt| attempt.is_sent) else {
            continue;
        };
        // A leader that was replaced may still send, and the next one does not know of an attempt without a report: it begins again.
        let overlaps = |early: &&&Attempt| {
            let holds_back = early.is_sent && (early.attempt == 1 || !is_owed);
            holds_back && early.at_us > first.at_us && early.generation == first.generation
        };
        if let Some(early) = before.and_then(|before| before.iter().find(overlaps)) {
            return Some(format!(
                "{}, and then {}",
                describe_attempt(first),
                describe_attempt(early)
            ));
        }
        before = Some(attempts);
    }
    None
}
