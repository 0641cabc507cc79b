//! Validates alert rules, and converts them between their API and stored forms.

use std::collections::{BTreeMap, BTreeSet};

use crate::features::alerts::rule::{Conditions, Rule};
use crate::form::callback::check_name;
use crate::form::range::duration_within;
use crate::form::read::labels;
use xcron_types::alerts::{AlertConditions, AlertDefinition, AlertMatch, WhenFailed};
use xcron_types::json::{Bounded, Duration, Invalid, malformed, must_be};
use xcron_types::limits::{
    ALERT_CONDITION_MS_MAX, ALERT_DIGEST_MS_MAX, ALERT_DURATION_MS_MIN, RULE_CHANNELS_MAX, RULE_TASKS_MAX,
};

/// The refusal of a rule that newly asks for the cluster's problems, although none of its channels would get them.
pub const NO_INCIDENT_CHANNEL: &str = "the cluster's problems are sent as incidents, which no channel of this rule gets: \
                                       set `when.incidents` (--incidents), or remove `when.cluster`";

const SECOND_MS: u64 = 1_000;
const DEFAULT_DIGEST_MS: u64 = 60_000;

/// Validates an alert rule and converts it to its stored form, with `now_ms` as its creation time.
pub fn read_rule(given: AlertDefinition, now_ms: u64) -> Result<Rule, Invalid> {
    let selector = given.matches;
    if selector.tasks.is_some() && !selector.labels.is_empty() {
        return Err(malformed("`match` must have either `labels` or `tasks`, not both"));
    }

    let mut rule = Rule {
        labels: read_labels(selector.labels)?,
        tasks: read_task_ids(selector.tasks)?,
        digest_ms: read_digest_ms(given.digest)?,
        created_ms: now_ms,
        ..Rule::default()
    };

    if let Some(mut when) = given.when.filter(|when| when.ignore) {
        when.ignore = false;
        if when != AlertConditions::default() || !given.channels.is_empty() {
            return Err(malformed(
                "`when.ignore` sends nothing, so it takes no channel and no other condition",
            ));
        }
        return Ok(rule);
    }
    rule.channels = read_names("channels", given.channels, RULE_CHANNELS_MAX)?;
    rule.when = read_conditions(task_conditions_or_default(given.when))?;

    // Besides the conditions on tasks, the API's `when` can have the options `cluster` and `incidents`, which a rule
    // stores outside its own `when`.
    if let Some(when) = &given.when {
        set_options(&mut rule, when);
        rule.when.is_fallback = when.fallback;
    }
    Ok(rule)
}

/// Refuses a replacement that adds a condition and omits `failed`, because its author rarely means to end failure alerts.
pub fn refuse_condition_in_place_of_failures(rule: &Rule, old: &Conditions) -> Result<(), Invalid> {
    let new = &rule.when;
    let adds_condition = (new.skipped && !old.skipped)
        || (new.late_ms.is_some() && old.late_ms.is_none())
        || (new.running_longer_than_ms.is_some() && old.running_longer_than_ms.is_none())
        || (new.no_success_for_ms.is_some() && old.no_success_for_ms.is_none());

    if adds_condition && old.failed_after.is_some() && new.failed_after.is_none() {
        return Err(malformed(
            "this write adds a condition, but the rule would stop reporting failures: keep `when.failed`, or remove it \
             in a write of its own",
        ));
    }
    Ok(())
}

/// Validates `match.labels` by the same rules as a task's labels.
fn read_labels(given: BTreeMap<String, String>) -> Result<BTreeMap<String, String>, Invalid> {
    let valid_pairs = labels(Vec::from_iter(given))?;
    Ok(BTreeMap::from_iter(valid_pairs))
}

/// Validates `match.tasks`. The result is empty if that field is omitted.
fn read_task_ids(given: Option<Vec<String>>) -> Result<Vec<String>, Invalid> {
    match given {
        Some(ids) => read_names("match.tasks", ids, RULE_TASKS_MAX),
        None => Ok(Vec::new()),
    }
}

fn read_digest_ms(given: Option<Duration>) -> Result<u64, Invalid> {
    let digest_ms = duration_within("digest", given, SECOND_MS..=ALERT_DIGEST_MS_MAX)?;
    Ok(digest_ms.unwrap_or(DEFAULT_DIGEST_MS))
}

/// Copies the options `cluster` and `incidents` to the rule, where `when` sets them.
fn set_options(rule: &mut Rule, when: &AlertConditions) {
    rule.cluster = when.cluster;
    rule.incidents = when.incidents;
}

/// Returns a rule's `when` without `cluster`, `incidents` and `fallback`, which are options rather than conditions.
///
/// If `when` is omitted or has only those options, the rule reports failed and lost runs. An explicitly empty `when`
/// stays empty, so that validation rejects it.
fn task_conditions_or_default(when: Option<AlertConditions>) -> AlertConditions {
    let mut conditions = when.unwrap_or_default();
    let has_options = conditions.cluster.is_some() || conditions.incidents.is_some() || conditions.fallback;
    conditions.cluster = None;
    conditions.incidents = None;
    conditions.fallback = false;

    let has_only_options = has_options && conditions == AlertConditions::default();
    if when.is_none() || has_only_options {
        conditions.failed = Some(WhenFailed::default());
        conditions.lost = true;
    }
    conditions
}

/// Converts a stored rule to its API form, with its defaults filled in.
pub(crate) fn show_rule(rule: &Rule) -> AlertDefinition {
    let mut when = AlertConditions::default();
    when.failed = rule.when.failed_after.map(|after| WhenFailed {
        after: Some(Bounded(after.into())),
    });
    when.skipped = rule.when.skipped;
    when.late = rule.when.late_ms.map(Duration::from_millis);
    when.running_longer_than = rule.when.running_longer_than_ms.map(Duration::from_millis);
    when.no_success_for = rule.when.no_success_for_ms.map(Duration::from_millis);
    when.lost = rule.when.lost;
    when.overdue = rule.when.overdue;
    when.cluster = rule.cluster;
    when.incidents = rule.incidents;
    when.ignore = rule.ignores_tasks();
    when.fallback = rule.when.is_fallback;

    let tasks = if rule.tasks.is_empty() {
        None
    } else {
        Some(rule.tasks.clone())
    };

    let mut shown = AlertDefinition::default();
    shown.matches = AlertMatch {
        labels: rule.labels.clone(),
        tasks,
    };
    shown.channels.clone_from(&rule.channels);
    shown.when = Some(when);
    shown.digest = Some(Duration::from_millis(rule.digest_ms));
    shown
}

/// Like [`show_rule`], for an export. An operator imports that, so a team's rule must say that it leaves out the cluster.
pub(crate) fn export_rule(rule: &Rule) -> AlertDefinition {
    let mut exported = show_rule(rule);
    if rule.is_of_team {
        exported.when.get_or_insert_default().cluster.get_or_insert(false);
    }
    exported
}

/// Validates a list of 1 to `count_max` names, and returns it sorted and without duplicates.
fn read_names(field: &str, given: Vec<String>, count_max: usize) -> Result<Vec<String>, Invalid> {
    if !(1..=count_max).contains(&given.len()) {
        return Err(must_be(field, format_args!("a list of 1 to {count_max} names")));
    }
    for (index, name) in given.iter().enumerate() {
        check_name(&format!("{field}[{index}]"), name)?;
    }
    Ok(BTreeSet::from_iter(given).into_iter().collect())
}

/// Validates an alert rule's `when`, which must have at least one condition, and converts it to its stored form.
fn read_conditions(given: AlertConditions) -> Result<Conditions, Invalid> {
    if !enables_any_condition(given) {
        return Err(malformed(
            "`when` must have at least one of `failed`, `overdue`, `lost`, `skipped`, `late`, `running_longer_than` and `no_success_for`",
        ));
    }

    Ok(Conditions {
        failed_after: given.failed.map(failures_needed),
        skipped: given.skipped,
        lost: given.lost,
        overdue: given.overdue,
        late_ms: read_threshold_ms("when.late", given.late)?,
        running_longer_than_ms: read_threshold_ms("when.running_longer_than", given.running_longer_than)?,
        no_success_for_ms: read_threshold_ms("when.no_success_for", given.no_success_for)?,
        is_fallback: false,
    })
}

/// Whether `when` turns on at least one condition.
fn enables_any_condition(mut when: AlertConditions) -> bool {
    // `"overdue": false` is not the default value, but it turns nothing on.
    if when.overdue == Some(false) {
        when.overdue = None;
    }
    when != AlertConditions::default()
}

/// Validates the duration after which a condition such as `when.late` alerts.
fn read_threshold_ms(field: &str, given: Option<Duration>) -> Result<Option<u64>, Invalid> {
    duration_within(field, given, ALERT_DURATION_MS_MIN..=ALERT_CONDITION_MS_MAX)
}

/// The number of failures after which a rule alerts: `when.failed.after`, or 1 by default.
fn failures_needed(failed: WhenFailed) -> u32 {
    match failed.after {
        Some(Bounded(count)) => u32::try_from(count).unwrap_or(u32::MAX),
        None => 1,
    }
}
