//! Notes in the health report what no alert rule covers, because nobody would hear of trouble there.

use std::collections::BTreeSet;

use xcron_core::directory::Directory;
use xcron_core::features::alerts::coverage::{has_fallback_rule, has_incident_channel};
use xcron_core::features::overdue::item::command;
use xcron_core::flow::parts_of;
use xcron_types::health::{FindingKind, HealthFinding};

/// Notes each of the `namespaces` that has no rule at all, unless the operator's rule reports its work.
pub(super) fn namespaces_without_rules(directory: &Directory, namespaces: &BTreeSet<String>) -> Vec<HealthFinding> {
    if has_fallback_rule(directory, FindingKind::OpenFailures) {
        return Vec::new();
    }

    let without_rule = namespaces
        .iter()
        .filter(|name| directory.rules_of(name).next().is_none());
    let message = "There is no alert rule, so nobody is told about failed or overdue work";
    without_rule
        .map(|name| missing_rule_finding(name, message.to_owned()))
        .collect()
}

/// Returns a finding for each namespace with overdue work that no alert rule reports.
pub(super) fn unreported_overdue_work(directory: &Directory, findings: &[HealthFinding]) -> Vec<HealthFinding> {
    // If there are no rules at all, the health report already says so for each namespace.
    if directory.rules.is_empty() || has_fallback_rule(directory, FindingKind::Overdue) {
        return Vec::new();
    }

    let mut gaps: Vec<HealthFinding> = Vec::new();
    for overdue in findings.iter().filter(|finding| finding.kind == FindingKind::Overdue) {
        let Some(namespace) = &overdue.namespace else { continue };
        if is_reported_by_a_rule(directory, namespace, overdue) {
            continue;
        }

        let is_first_in_namespace = gaps.iter().all(|gap| gap.namespace != overdue.namespace);
        if is_first_in_namespace {
            gaps.push(unreported_work_finding(namespace, overdue));
        }
    }
    gaps
}

/// Builds the finding that no alert rule of `namespace` reports the work in the `overdue` finding.
fn unreported_work_finding(namespace: &str, overdue: &HealthFinding) -> HealthFinding {
    // An overdue finding without a task summarises the tasks that the report does not list one by one.
    let tasks = overdue.task.as_deref().unwrap_or("further tasks");
    let message = format!("No alert rule of namespace {namespace} reports the overdue work of {tasks}");

    let mut finding = missing_rule_finding(namespace, message);
    finding.task.clone_from(&overdue.task);
    finding.cause = Some("overdue".to_owned());
    finding
}

/// Whether one of the namespace's alert rules both matches the task of the `overdue` finding and reports overdue work.
fn is_reported_by_a_rule(directory: &Directory, namespace: &str, overdue: &HealthFinding) -> bool {
    directory.rules_of(namespace).any(|(name, rule)| {
        let matches_task = overdue.alert_rules.iter().any(|matching| matching == name);
        matches_task && (rule.when.reports_overdue() || rule.ignores_tasks())
    })
}

/// Returns a note if no alert rule sends the cluster's problems to a channel. Returns `None` if there are no rules at
/// all, because the report then says so for each namespace.
pub(super) fn unmonitored_cluster(directory: &Directory) -> Option<HealthFinding> {
    // The cluster's problems are sent as incidents, so a channel that gets only digests of events does not count.
    let is_covered = directory.rules.iter().any(|(key, rule)| {
        let (namespace, _) = parts_of(key);
        rule.covers_cluster(namespace) && has_incident_channel(directory, namespace, rule)
    });
    if is_covered || directory.rules.is_empty() {
        return None;
    }

    let message =
        "No alert rule covers the cluster, so nobody is told about a dead node, a full disk or a failed backup";
    let mut finding = HealthFinding::new(FindingKind::NoAlertRule, None, message);
    finding.cause = Some("cluster".to_owned());
    finding.command = Some("xcron alert set cluster --cluster --incidents --channel NAME".to_owned());
    Some(finding)
}

fn missing_rule_finding(namespace: &str, message: String) -> HealthFinding {
    let mut finding = HealthFinding::new(FindingKind::NoAlertRule, Some(namespace), message);
    finding.command = Some(command(namespace, "alert set", "all", " --channel NAME"));
    finding
}
