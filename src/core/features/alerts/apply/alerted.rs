//! Maintains a task's record of which rules have alerted ([`TaskState::alerted`]). The record keeps a rule from
//! reporting a condition twice, and says which rules must report the task's recovery.

use crate::features::alerts::conditions;
use crate::features::alerts::message::EventKind;
use crate::features::alerts::rules::{GroupRule, RuleSet};
use crate::task::{AlertMarks, DurationCondition, Outcome, RuleId, TaskState, Verdict};
use xcron_types::id::TaskKey;

/// Updates the task's record of which rules have alerted, after `outcome` has raised the events in `raised`.
pub(super) fn update_alerted_rules(
    key: TaskKey,
    state: &mut TaskState,
    outcome: &Outcome,
    rules: &RuleSet,
    raised: &[(RuleId, EventKind)],
) {
    // A rule such as "alert after a day without a success" counts from the last success. Save that time, because a
    // series of failures pushes the success out of the task's short history. This is `None` if `outcome` is a success
    // itself, or if no rule needs the time.
    let last_success_ms = last_success_to_save(key, state, outcome, rules);

    state.alerted.edit(|record| {
        record.no_success_since_ms = last_success_ms;

        // Forget the rules that have been deleted.
        record.rules.retain(|rule, _| rules.get(*rule).is_some());
        forget_conditions_ended_by(outcome, record);

        // A rule stays on record from its first alert until it has reported the recovery.
        for (rule, kind) in raised {
            if *kind == EventKind::Recovered {
                record.rules.remove(rule);
            } else {
                // The entry lists the exceeded time limits that were reported. Even an empty one means "has alerted".
                record.rules.entry(*rule).or_default();
            }
        }
    });
}

/// The time of the task's last success, if a rule such as "alert after a day without a success" will need it.
///
/// A task keeps only its latest outcomes, so a series of failures would push that success out. `None` if `outcome` is
/// a success itself, or if no rule needs the time.
fn last_success_to_save(key: TaskKey, state: &TaskState, outcome: &Outcome, rules: &RuleSet) -> Option<u64> {
    if is_success_of_task(outcome) || !has_no_success_limit(key, state, rules) {
        return None;
    }
    Some(conditions::no_success_since_ms(state))
}

fn is_success_of_task(outcome: &Outcome) -> bool {
    outcome.verdict == Verdict::Delivered && !outcome.fire.has_own_body()
}

/// Removes the reported conditions that `outcome` has ended from each rule's list in `record`.
fn forget_conditions_ended_by(outcome: &Outcome, record: &mut AlertMarks) {
    let has_ended = |condition: &DurationCondition| match condition {
        // A run that has an outcome is no longer late or running.
        DurationCondition::Late(run) | DurationCondition::Running(run) => *run == outcome.fire,
        DurationCondition::NoSuccess => is_success_of_task(outcome),
    };
    for reported in record.rules.values_mut() {
        reported.retain(|condition| !has_ended(condition));
    }
}

/// Whether any rule limits how long this task may go without a success. Such limits apply only to recurring tasks.
fn has_no_success_limit(key: TaskKey, state: &TaskState, rules: &RuleSet) -> bool {
    let sets_limit = |rule: &GroupRule| rule.when.no_success_for_ms.is_some() && rule.matches(key, state);
    state.is_recurring() && rules.rules.iter().any(|rule| sets_limit(rule))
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
pub(super) fn mark_reported(state: &mut TaskState, rule: RuleId, condition: DurationCondition) {
    // Forget the runs that are no longer pending, for example because a client moved the due time.
    let mut reported = state.alerted.by(rule).unwrap_or_default().to_vec();
    reported.retain(|earlier| earlier.fire().is_none_or(|fire| conditions::is_open(state, fire)));
    reported.push(condition);

    state.alerted.edit(|marks| {
        marks.rules.insert(rule, reported);
    });
}
