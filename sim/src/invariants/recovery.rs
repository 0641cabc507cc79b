//! I46: once a receiver works again, its persistent runs succeed within a minute. The index through which leaders find
//! those runs matches the tasks.

use std::collections::BTreeSet;

use crate::history::{Call, Violation};
use crate::invariants::facts::{Facts, Run, broken, describe_attempt, is_heard_2xx, ms};
use crate::invariants::view::GroupView;
use crate::targets::Behaviour;
use xcron_core::auxiliary::AuxKind;
use xcron_core::features::recovery::index_keys;

/// The invariant.
pub const NAME: &str = "I46 bounded recovery";

const RECOVERY_US: u64 = 60_000_000;

/// Checks every persistent task, and every replica's index.
pub fn check(run: &Run<'_>) -> Vec<Violation> {
    let mut violations = Vec::new();
    for facts in run.tasks.values() {
        violations.extend(late_run(run, facts).map(|what| broken(NAME, facts.id, what)));
    }

    for (node, view) in run.replicas() {
        if !has_exact_index(view) {
            violations.push(Violation {
                invariant: NAME,
                task: None,
                what: format!(
                    "node {node}, group {}: the index of parked runs differs from the tasks",
                    view.group
                ),
            });
        }
    }
    violations
}

/// Describes a run that had failed before the last fault ended, and has not succeeded a minute later.
fn late_run(run: &Run<'_>, facts: &Facts<'_>) -> Option<String> {
    let (_, task) = facts.certain()?;
    let repaired_us = run.history.healed_us;
    let deadline_us = repaired_us + RECOVERY_US;

    // An at-most-once run may end without a success if its leader fails.
    let can_succeed = Behaviour::of(&task.url) == Behaviour::Ok && !task.at_most_once;
    let was_paused = facts.asked(|call| matches!(call, Call::Pause(_))).next().is_some();
    let is_wanted = !was_paused && !facts.is_deleted_by(deadline_us) && !facts.is_stopped_by(deadline_us);
    if !task.rules.is_persistent || !can_succeed || !is_wanted || run.history.ended_us < deadline_us {
        return None;
    }

    for attempts in facts.fires().into_values() {
        let has_succeeded = attempts
            .iter()
            .any(|attempt| is_heard_2xx(attempt) && attempt.at_us <= deadline_us);
        if attempts[0].at_us < repaired_us && !has_succeeded {
            let last = describe_attempt(attempts.last()?);
            return Some(format!(
                "no success within a minute of the repair at {}; the last: {last}",
                ms(repaired_us)
            ));
        }
    }
    None
}

fn has_exact_index(view: &GroupView) -> bool {
    let parked = view.tasks.values().flat_map(|(_, state)| &state.tracking.parked);
    let expected: BTreeSet<_> = parked.flat_map(index_keys).collect();
    let stored = view
        .auxiliary
        .keys()
        .filter(|key| key.kind == AuxKind::Tracking && key.order.starts_with(b"parked"));
    expected.iter().eq(stored)
}
