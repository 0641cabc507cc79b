//! Maintains a task's record of which rules have alerted ([`TaskState::alerted`]). The record keeps a rule from
//! reporting a condition twice, and says which rules must report the task's recovery.

use crate::features::alerts::conditions;
use crate::features::alerts::message::EventKind;
use crate::features::alerts::rules::{GroupRule, RuleSet};
use crate::task::{Lasting, Outcome, RuleId, TaskState, Verdict};
use xcron_types::id::TaskKey;

/// Updates the task's record of which rules have alerted, after `outcome` has raised the events in `raised`.
///
/// For each such rule, the record lists the ongoing conditions ([`Lasting`]) that it has reported, such as a late run,
/// so that none is reported twice.
pub(super) fn update_alerted_rules(
    key: TaskKey,
    state: &mut TaskState,
    outcome: &Outcome,
    rules: &RuleSet,
    raised: &[(RuleId, EventKind)],
) {
    let is_success = outcome.verdict == Verdict::Delivered;

    // The state keeps only recent outcomes, so save the time of the last success before that outcome is dropped.
    let no_success_since_ms = if !is_success && has_no_success_limit(key, state, rules) {
        Some(conditions::no_success_since_ms(state))
    } else {
        None
    };

    state.alerted.edit(|record| {
        record.no_success_since_ms = no_success_since_ms;

        // Forget deleted rules, and the conditions that this outcome ends.
        record.rules.retain(|rule, _| rules.get(*rule).is_some());
        for reported in record.rules.values_mut() {
            reported.retain(|condition| match condition {
                Lasting::Late(fire) | Lasting::Running(fire) => *fire != outcome.fire,
                Lasting::NoSuccess => !is_success,
            });
        }

        // A rule stays on record from its first alert until it has reported the recovery.
        for (rule, kind) in raised {
            if *kind == EventKind::Recovered {
                record.rules.remove(rule);
            } else {
                record.rules.entry(*rule).or_default();
            }
        }
    });
}

/// Whether any rule limits how long this task may go without a success. Such limits apply only to recurring tasks.
fn has_no_success_limit(key: TaskKey, state: &TaskState, rules: &RuleSet) -> bool {
    let sets_limit = |rule: &GroupRule| rule.when.no_success_for_ms.is_some() && rule.matches(key, state);
    state.is_recurring() && rules.rules.iter().any(sets_limit)
}

/// Records that `rules` have alerted for this task. The conditions that they have reported before stay on record.
pub(super) fn mark_alerted(state: &mut TaskState, rules: impl Iterator<Item = RuleId>) {
    state.alerted.edit(|record| {
        for rule in rules {
            record.rules.entry(rule).or_default();
        }
    });
}

/// Forgets the rules that have alerted for this task, except those that reported a time-based condition, such as a late
/// run. Those have yet to report the recovery.
pub(super) fn forget_failure_alerts(state: &mut TaskState) {
    state
        .alerted
        .edit(|record| record.rules.retain(|_, time_based| !time_based.is_empty()));
}

/// Records that `rule` has reported `condition`, so that it does not report it again.
pub(super) fn mark_reported(state: &mut TaskState, rule: RuleId, condition: Lasting) {
    // Forget the runs that are no longer pending, for example because a client moved the due time.
    let mut reported = state.alerted.by(rule).unwrap_or_default().to_vec();
    reported.retain(|earlier| earlier.fire().is_none_or(|fire| conditions::is_open(state, fire)));
    reported.push(condition);

    state.alerted.edit(|marks| {
        marks.rules.insert(rule, reported);
    });
}
