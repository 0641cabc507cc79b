//! Finds the alert rules that must alert for a task. The task's definition costs a read, so it is read only if a rule
//! may alert.

use std::sync::Arc;

use crate::apply::{Batch, View};
use crate::features::alerts::conditions::{self, Finding, UNKNOWN_CREATED_MS};
use crate::features::alerts::rule::Conditions;
use crate::features::alerts::rules::{GroupRule, RuleSet};
use crate::reason::Reason;
use crate::task::{Outcome, RuleId, Task, TaskState};
use xcron_types::id::TaskKey;

/// The conditions that a task meets, each with its rule.
pub(super) struct TaskFindings<Condition> {
    pub(super) task: Task,
    pub(super) findings: Vec<(RuleId, Condition)>,
}

/// The rules that must alert for a task.
pub(super) struct SelectedRules {
    pub(super) task: Task,
    pub(super) rule_ids: Vec<RuleId>,
}

impl<V: View> Batch<'_, V> {
    /// The task's current state in this batch. `None` if the task does not exist, or this batch has not read it.
    pub(super) fn state_if_loaded(&self, key: TaskKey) -> Option<&TaskState> {
        self.loaded_tasks.get(&key)?.state.as_ref()
    }

    /// Returns the task's definition, and the ids of those `rules` that `should_alert` accepts for the task. `None` if
    /// it accepts none, or if the task is not loaded.
    pub(super) fn select_alert_rules(
        &self,
        key: TaskKey,
        rules: &[Arc<GroupRule>],
        should_alert: impl Fn(&GroupRule, &TaskState) -> bool,
    ) -> Result<Option<SelectedRules>, V::Error> {
        let Some(state) = self.state_if_loaded(key) else {
            return Ok(None);
        };

        let selected = rules.iter().filter(|&rule| should_alert(rule, state));
        let rule_ids: Vec<RuleId> = selected.map(|rule| rule.id).collect();
        if rule_ids.is_empty() {
            return Ok(None);
        }

        let task = self.definition(key)?;
        Ok(task.map(|task| SelectedRules { task, rule_ids }))
    }

    /// Returns the task's definition, and the conditions that the task meets under each of `rules`, if any. `None` if
    /// the task is not loaded, or if a quick check shows that no rule can alert.
    ///
    /// `met_conditions` evaluates one rule, given the task's state and creation time.
    pub(super) fn evaluate_alert_rules<Condition>(
        &self,
        key: TaskKey,
        rules: &[Arc<GroupRule>],
        met_conditions: impl Fn(&GroupRule, &TaskState, u64) -> Vec<Condition>,
    ) -> Result<Option<TaskFindings<Condition>>, V::Error> {
        let Some(state) = self.state_if_loaded(key) else {
            return Ok(None);
        };

        // Most tasks raise no alert, so rule that out before paying for a read of the definition, which holds the
        // creation time. The quick check assumes that the task was created in 1970. That can only make the task look
        // later than it is, so no alert is missed.
        let Some(first_candidate) = first_rule_that_may_alert(rules, state, &met_conditions) else {
            return Ok(None);
        };
        let Some(task) = self.definition(key)? else {
            return Ok(None);
        };

        let mut findings = Vec::new();
        for rule in &rules[first_candidate..] {
            for finding in met_conditions(rule, state, task.created_ms) {
                findings.push((rule.id, finding));
            }
        }
        Ok(Some(TaskFindings { task, findings }))
    }
}

/// The index of the first rule that may alert for a task whose creation time has not been read yet.
///
/// The task is assumed to have existed since 1970. That can only make it look later than it is, so the result may be a
/// false alarm, but no alert is missed.
fn first_rule_that_may_alert<Condition>(
    rules: &[Arc<GroupRule>],
    state: &TaskState,
    met_conditions: &impl Fn(&GroupRule, &TaskState, u64) -> Vec<Condition>,
) -> Option<usize> {
    let may_alert = |rule: &Arc<GroupRule>| !met_conditions(rule, state, UNKNOWN_CREATED_MS).is_empty();
    rules.iter().position(may_alert)
}

/// A run's new outcome, with the facts that are needed to check it against alert rules.
pub(super) struct OutcomeCheck<'o> {
    pub(super) key: TaskKey,
    pub(super) outcome: &'o Outcome,
    pub(super) rules: &'o RuleSet,
    /// Whether the run is an SDK's retry of one of its failed timers.
    pub(super) is_sdk_timer_retry: bool,
    /// Whether the receiver has responded 410 Gone.
    pub(super) is_receiver_gone: bool,
}

impl OutcomeCheck<'_> {
    /// Returns what `rule` must report about the outcome, such as a failure or a recovery.
    pub(super) fn met_conditions(&self, rule: &GroupRule, state: &TaskState, task_created_ms: u64) -> Vec<Finding> {
        let alert_on = if self.rules.applies(rule, self.key, state) {
            // The rule's threshold of failures in a row has exceptions: a task's only failure may have to alert at
            // once.
            Conditions {
                failed_after: self.failures_needed_to_alert(rule, state),
                ..rule.when
            }
        } else {
            // Disable all conditions. If the rule alerted while it still matched, the recovery is reported anyway.
            Conditions::default()
        };

        let already_reported = state.alerted.by(rule.id);
        conditions::at_outcome(&alert_on, already_reported, state, self.outcome, task_created_ms)
    }

    /// How many failures in a row the task needs for `rule` to report this one. `None` means that it is not reported.
    fn failures_needed_to_alert(&self, rule: &GroupRule, state: &TaskState) -> Option<u32> {
        // An SDK retries a failed timer until it succeeds. One alert is enough for all those retries.
        if self.is_sdk_timer_retry && state.alerted.by(rule.id).is_some() {
            return None;
        }

        let configured = rule.when.failed_after?;
        if self.may_be_only_failure(state) {
            Some(1)
        } else {
            Some(configured)
        }
    }

    /// Whether further failures might never follow this one, so that a rule which waits for several would stay silent.
    fn may_be_only_failure(&self, state: &TaskState) -> bool {
        // HTTP 410 Gone ends a recurring task's schedule.
        let has_ended_schedule = self.is_receiver_gone && state.is_recurring();
        // A period, such as a day to process, was marked as missed or in doubt without an attempt.
        let is_unattempted_period = matches!(self.outcome.reason, Reason::Missed | Reason::Restored);
        has_ended_schedule || is_unattempted_period
    }
}
