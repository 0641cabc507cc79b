//! Validates alert rules, and converts them between their API and stored forms.

use std::collections::BTreeSet;

use crate::features::alerts::rule::{Conditions, Rule, RuleOption};
use crate::form::callback::check_name;
use crate::form::range::duration_within;
use crate::form::read::labels;
use xcron_types::alerts::{AlertConditions, AlertDefinition, AlertMatch, AlertRuleDefinition, AlertWhen, WhenFailed};
use xcron_types::json::{Bounded, Duration, Invalid, malformed, must_be};
use xcron_types::limits::{
    ALERT_CONDITION_MS_MAX, ALERT_DIGEST_MS_MAX, ALERT_DURATION_MS_MIN, RULE_CHANNELS_MAX, RULE_TASKS_MAX,
};

mod compat;

pub use compat::read;

const SECOND_MS: u64 = 1_000;
const DIGEST_MS: u64 = 60_000;

/// Validates an alert rule and converts it to its stored form, with `now_ms` as its creation time.
pub fn read_rule(given: AlertRuleDefinition, now_ms: u64) -> Result<Rule, Invalid> {
    let AlertMatch {
        labels: match_labels,
        tasks,
    } = given.matches;
    if tasks.is_some() && !match_labels.is_empty() {
        return Err(malformed("`match` must have either `labels` or `tasks`, not both"));
    }
    let tasks = tasks.map(|ids| names("match.tasks", ids, RULE_TASKS_MAX));

    // The API has `cluster` and `incidents` in `when`, but they are not conditions on tasks, and are stored apart.
    let mut conditions = given.when.unwrap_or_default();
    let options = [
        (RuleOption::Cluster, conditions.cluster.take()),
        (RuleOption::Incidents, conditions.incidents.take()),
    ];

    // By default, a rule reports failed and lost runs. An explicitly empty `when` is refused by `read_conditions`.
    let has_only_options = conditions == AlertConditions::default() && options.iter().any(|(_, value)| value.is_some());
    if given.when.is_none() || has_only_options {
        conditions.failed = Some(WhenFailed::default());
        conditions.lost = true;
    }

    let mut rule = Rule {
        labels: labels(match_labels.into_iter().collect())?.into_iter().collect(),
        tasks: tasks.transpose()?.unwrap_or_default(),
        channels: names("channels", given.channels, RULE_CHANNELS_MAX)?,
        when: read_conditions(conditions)?,
        digest_ms: duration_within("digest", given.digest, SECOND_MS..=ALERT_DIGEST_MS_MAX)?.unwrap_or(DIGEST_MS),
        created_ms: now_ms,
        revision: 0,
    };
    for (option, value) in options {
        if let Some(value) = value {
            rule.set_option(option, value);
        }
    }
    Ok(rule)
}

pub fn show_rule(rule: &Rule) -> AlertRuleDefinition {
    let mut shown: AlertRuleDefinition = show(rule).convert();
    let when = shown.when.get_or_insert_default();
    when.lost = rule.when.lost;
    when.overdue = rule.when.overdue;
    when.cluster = rule.option(RuleOption::Cluster);
    when.incidents = rule.option(RuleOption::Incidents);
    shown
}

/// Converts a rule to the older API type, which lacks the conditions that were added after release 0.2.0.
pub fn show(rule: &Rule) -> AlertDefinition {
    let when = rule.when;
    let labels = rule.task_labels().map(|(name, value)| (name.clone(), value.clone()));
    let tasks = if rule.tasks.is_empty() {
        None
    } else {
        Some(rule.tasks.clone())
    };

    AlertDefinition {
        matches: AlertMatch {
            labels: labels.collect(),
            tasks,
        },
        channels: rule.channels.clone(),
        when: Some(AlertWhen {
            failed: when.failed_after.map(|after| WhenFailed {
                after: Some(Bounded(after.into())),
            }),
            skipped: when.skipped,
            late: when.late_ms.map(Duration::from_millis),
            running_longer_than: when.running_longer_than_ms.map(Duration::from_millis),
            no_success_for: when.no_success_for_ms.map(Duration::from_millis),
        }),
        digest: Some(Duration::from_millis(rule.digest_ms)),
    }
}

/// Validates a list of 1 to `count_max` names, and returns it sorted and without duplicates.
fn names(field: &str, given: Vec<String>, count_max: usize) -> Result<Vec<String>, Invalid> {
    if !(1..=count_max).contains(&given.len()) {
        return Err(must_be(field, format_args!("a list of 1 to {count_max} names")));
    }
    for (index, name) in given.iter().enumerate() {
        check_name(&format!("{field}[{index}]"), name)?;
    }
    Ok(BTreeSet::from_iter(given).into_iter().collect())
}

/// Validates an alert rule's `when`, which must have at least one condition, and converts it to its stored form.
fn read_conditions(mut given: AlertConditions) -> Result<Conditions, Invalid> {
    // `overdue` defaults to whether failures are reported, and is stored only if it differs from that.
    given.overdue = given.overdue.filter(|overdue| *overdue != given.failed.is_some());
    if given == AlertConditions::default() {
        return Err(malformed(
            "`when` must have at least one of `failed`, `overdue`, `lost`, `skipped`, `late`, `running_longer_than` and `no_success_for`",
        ));
    }

    let threshold_ms =
        |field: &str, given| duration_within(field, given, ALERT_DURATION_MS_MIN..=ALERT_CONDITION_MS_MAX);
    let failures_needed = |failed: WhenFailed| failed.after.map_or(1, |after| after.0.try_into().unwrap_or(u32::MAX));
    Ok(Conditions {
        failed_after: given.failed.map(failures_needed),
        skipped: given.skipped,
        lost: given.lost,
        overdue: given.overdue,
        late_ms: threshold_ms("when.late", given.late)?,
        running_longer_than_ms: threshold_ms("when.running_longer_than", given.running_longer_than)?,
        no_success_for_ms: threshold_ms("when.no_success_for", given.no_success_for)?,
    })
}
