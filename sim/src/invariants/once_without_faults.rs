//! I3: without a fault nearby, a fire has one attempt, and a further one only after a failed one.

use crate::history::{Answered, Attempt, Violation, true_us};
use crate::invariants::facts::{Facts, Run, broken, describe_attempt, due, is_heard_2xx};

/// The invariant.
pub const NAME: &str = "I3 once without faults";

/// How long after a fault it may still affect a fire.
const SETTLE_US: u64 = 5_000_000;

/// Checks every fire without a fault nearby.
pub fn check(run: &Run<'_>) -> Vec<Violation> {
    let mut found = Vec::new();
    for facts in run.tasks.values() {
        for ((due_ms, _), attempts) in facts.fires() {
            let from_us = true_us(due_ms).min(attempts[0].at_us).saturating_sub(SETTLE_US);
            let to_us = attempts.iter().map(|attempt| run.end_of(attempt)).max();
            if !run.is_fault_free(from_us, to_us.unwrap_or(from_us)) {
                continue;
            }

            let attempts = without_abandoned(&attempts);
            let may_begin_later = facts.is_updated() || follows_unsent_claim(facts, attempts[0]);
            let what =
                wrong(&attempts, may_begin_later).map(|what| format!("{}, without a fault: {what}", due(due_ms)));
            found.extend(what.map(|what| broken(NAME, facts.id, what)));
        }
    }
    found
}

/// Leaves out an attempt that was still connecting when its leadership was transferred. It sends nothing, so the
/// successor makes it again under the same number.
fn without_abandoned<'a>(attempts: &[&'a Attempt]) -> Vec<&'a Attempt> {
    let is_abandoned = |unsent: &Attempt| {
        let is_repeat = |other: &&Attempt| other.attempt == unsent.attempt && other.generation > unsent.generation;
        unsent.answered == Answered::Lost && attempts.iter().any(is_repeat)
    };
    attempts
        .iter()
        .copied()
        .filter(|attempt| !is_abandoned(attempt))
        .collect()
}

/// Whether the previous leader may have claimed an at-most-once attempt and withdrawn it, which uses up its number.
fn follows_unsent_claim(facts: &Facts<'_>, first: &Attempt) -> bool {
    let is_at_most_once = facts.contents().iter().any(|task| task.at_most_once);
    let earlier = facts.attempts.iter().filter(|attempt| attempt.at_us < first.at_us);
    let previous = earlier.max_by_key(|attempt| attempt.at_us);
    let has_new_leader = previous.is_some_and(|attempt| attempt.generation < first.generation);
    is_at_most_once && has_new_leader && first.attempt == 2
}

/// `may_begin_later`: the first numbers may have gone to another content, or to a withdrawn claim.
fn wrong(attempts: &[&Attempt], may_begin_later: bool) -> Option<String> {
    if attempts[0].attempt != 1 && !may_begin_later {
        return Some(format!("the first is not number 1: {}", describe_attempt(attempts[0])));
    }
    attempts.windows(2).find_map(|pair| {
        let both = || format!("{}, then {}", describe_attempt(pair[0]), describe_attempt(pair[1]));
        if is_heard_2xx(pair[0]) {
            Some(format!("repeated after 2xx: {}", both()))
        } else if pair[1].attempt != pair[0].attempt + 1 {
            Some(format!("numbers are not in a row: {}", both()))
        } else {
            None
        }
    })
}
