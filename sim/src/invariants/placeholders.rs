//! I43: all attempts of a run have the same values, and `last_success` leaves no gap: it is the task's start, or the due time of
//! a run that the target has taken.

use std::collections::BTreeMap;

use serde_json::Value;
use xcron_types::instant::instant_ms;

use crate::history::calendars::{PREFIX, WINDOWS};
use crate::history::{Attempt, Violation, task_id};
use crate::invariants::facts::{Run, broken, describe_attempt, is_heard_2xx};

/// The invariant.
pub const NAME: &str = "I43 placeholders";

/// Checks the attempts of the tasks that have placeholders.
pub fn check(run: &Run<'_>) -> Vec<Violation> {
    let attempts = run
        .history
        .attempts
        .iter()
        .filter(|attempt| attempt.task.starts_with(PREFIX) && attempt.is_sent);
    let mut firsts: BTreeMap<&str, &Attempt> = BTreeMap::new();
    let wrong = attempts.filter_map(|attempt| {
        let first = firsts.entry(&attempt.fire_id).or_insert(attempt);
        let differs = (first.body != attempt.body).then(|| format!("its first attempt had {}", first.body));
        let what = differs.or_else(|| gap(run, attempt))?;
        Some(broken(
            NAME,
            &attempt.task,
            format!("{what}: {} in {}", attempt.body, describe_attempt(attempt)),
        ))
    });
    wrong.collect()
}

fn gap(run: &Run<'_>, attempt: &Attempt) -> Option<String> {
    let (spec, _) = run
        .stored
        .get(&task_id(WINDOWS)?.key().0)
        .filter(|_| attempt.task == WINDOWS)?;
    let body: Value = serde_json::from_str(&attempt.body).unwrap_or_default();
    let Some(from_ms) = body["from"]
        .as_str()
        .and_then(instant_ms)
        .filter(|from_ms| *from_ms < attempt.due_ms)
    else {
        return Some("the window has no start before its end".to_owned());
    };
    let mut earlier = run
        .history
        .attempts
        .iter()
        .filter(|other| other.task == WINDOWS && other.at_us < attempt.at_us);
    let is_covered =
        from_ms <= spec.as_ref()?.created_ms || earlier.any(|other| other.due_ms == from_ms && is_heard_2xx(other));
    (!is_covered).then(|| "no delivered run ends where this window begins".to_owned())
}
