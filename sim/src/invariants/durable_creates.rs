//! I11: a create that was acknowledged is stored at the end of the run, with its content. The retention is longer than any
//! run.

use xcron_core::task::{Delivery, Life, Schedule, Task as StoredTask};

use crate::history::runs::Completion;
use crate::history::{Call, CallResult, Op, Rules, Task, Violation, When};
use crate::invariants::facts::{Facts, Run, broken, ms};

/// The invariant.
pub const NAME: &str = "I11 durable creates";

/// Checks every task whose create or delete was acknowledged.
pub fn check(run: &Run<'_>) -> Vec<Violation> {
    if run.nodes.is_empty() {
        return Vec::new();
    }
    let lost = run
        .tasks
        .values()
        .filter_map(|facts| Some(broken(NAME, facts.id, lost(facts)?)));
    lost.collect()
}

fn lost(facts: &Facts<'_>) -> Option<String> {
    let delete = facts
        .deletes()
        .find(|op| op.result == CallResult::Done && !facts.may_be_revived(op, u64::MAX));
    let life = facts.stored.map(|(_, state)| state.life);
    if let Some(delete) = delete.filter(|_| life != Some(Life::Deleted)) {
        return Some(format!(
            "its delete was acknowledged at {}, and it is stored as {life:?}",
            ms(delete.to_us)
        ));
    }
    let rearmed = |(op, _): &(&Op, &Task)| op.result == CallResult::Done && matches!(op.call, Call::Rearm { .. });
    let (create, task) = facts.acked().or_else(|| facts.updates().find(rearmed))?;
    let what = match facts.stored {
        None => "nothing is stored of it".to_owned(),
        Some((_, state)) if state.life == Life::Deleted => {
            if facts.is_deleted_by(u64::MAX) {
                return None;
            }
            "it is stored as deleted, without a delete".to_owned()
        }
        Some((Some(spec), _)) if is_any_of(facts, spec, task) => return None,
        Some((spec, _)) => format!("another content is stored: {spec:?}"),
    };
    Some(format!(
        "its create was acknowledged by node {} at {}: {what}",
        create.node,
        ms(create.to_us)
    ))
}

/// Whether a stored task has a content that is possible: the last certain content if it was updated, otherwise any.
fn is_any_of(facts: &Facts<'_>, spec: &StoredTask, created: &Task) -> bool {
    if !facts.is_updated() {
        return is_of(spec, created);
    }
    match facts.certain() {
        Some((_, task)) => is_of(spec, task),
        None => facts.contents().into_iter().any(|task| is_of(spec, task)),
    }
}

/// Whether the stored task is the one that a client asked for.
pub fn is_of(spec: &StoredTask, task: &Task) -> bool {
    let definition = &spec.definition;
    let when = match (&definition.schedule, &task.when) {
        (Schedule::Once { at_ms }, When::Once(second)) => *at_ms == second * 1_000,
        (Schedule::After { after_ms }, When::After { secs, .. }) => *after_ms == secs * 1_000,
        (Schedule::Cron { expression, timezone }, When::Cron { line, zone }) => expression == line && timezone == zone,
        (Schedule::Every { interval_ms, .. }, When::Every { secs }) => *interval_ms == secs * 1_000,
        (Schedule::Any(parts), When::Mixed { .. }) => parts.len() == 2 && definition.bounds.exclude.len() == 1,
        _ => false,
    };
    let rules = Rules {
        overlap: definition.overlap,
        misfire: definition.misfire.policy,
        jitter_secs: definition.bounds.jitter_ms / 1_000,
        completion: definition.callback.completion().map(|completion| Completion {
            timeout_secs: completion.timeout_ms / 1_000,
            heartbeat_secs: completion.heartbeat_ms.map(|ms| ms / 1_000),
            may_rerun: completion.rerun,
        }),
        checks_body: definition.callback.success_if().is_some(),
        batch_max: definition.callback.batch_max(),
        is_watched: !definition.labels.is_empty(),
        is_persistent: definition.retry.is_some_and(|policy| policy.is_persistent()),
    };
    let is_once = definition.delivery == Delivery::AtMostOnce;
    when && rules == task.rules
        && spec.id.as_str() == task.id
        && definition.callback.url == task.url
        && definition.callback.body == task.body.as_bytes()
        && is_once == task.at_most_once
}
