//! Decides whether a namespace's own alert rules report a finding. The operator's rule reports all other findings.

use crate::directory::Directory;
use crate::features::alerts::loss::Loss;
use crate::features::alerts::rule::Rule;
use crate::flow::parts_of;
use xcron_types::health::{FindingKind, HealthFinding};
use xcron_types::tokens::Scope;

/// A channel that has failed for this long no longer counts as reaching anybody.
const DEAD_CHANNEL_MS: u64 = 60_000;

impl Rule {
    /// Whether the rule's conditions ask for findings of this kind.
    pub(super) fn asks_for(&self, kind: FindingKind) -> bool {
        match kind {
            FindingKind::Overdue | FindingKind::FinishedLate => self.when.reports_overdue(),
            FindingKind::LostWork => self.when.lost || self.when.failed_after.is_some(),
            FindingKind::OpenFailures => self.when.failed_after.is_some(),
            _ => self.when.failed_after.is_some() || self.when.reports_overdue(),
        }
    }

    /// Whether the rule only keeps its tasks out of the operator's alerts (`when.ignore`).
    pub fn ignores_tasks(&self) -> bool {
        self.channels.is_empty()
    }

    /// Whether the rule, which is in `namespace`, may report on other namespaces.
    ///
    /// A stored or imported rule may not say who wrote it. So where a team could have, only an explicit
    /// `when.cluster` is enough.
    pub(super) fn sees_all_namespaces(&self, namespace: &str, directory: &Directory) -> bool {
        if let Some(covers_cluster) = self.cluster {
            return covers_cluster;
        }

        let mut tokens = directory.tokens.values();
        self.covers_cluster(namespace)
            && !tokens.any(|token| token.namespace.as_deref() == Some(namespace) && token.scope >= Scope::Operate)
    }
}

/// Whether some rule sends the findings of this kind that no other rule reports.
pub fn has_fallback_rule(directory: &Directory, kind: FindingKind) -> bool {
    directory.rules.iter().any(|(key, rule)| {
        let (namespace, _) = parts_of(key);
        rule.asks_for(kind)
            && rule.sees_all_namespaces(namespace, directory)
            && has_incident_channel(directory, namespace, rule)
    })
}

/// Whether the rule sends incidents to at least one existing channel. Other channels get only digests of events.
pub fn has_incident_channel(directory: &Directory, namespace: &str, rule: &Rule) -> bool {
    rule.channels
        .iter()
        .filter_map(|name| directory.channels.get(&format!("{namespace}/{name}")))
        .any(|channel| rule.sends_incidents(channel.kind))
}

/// The findings of the channels that have been failing for too long to rely on.
pub(super) fn dead_channels(findings: &[HealthFinding], now_ms: u64) -> Vec<&HealthFinding> {
    let channels = findings.iter().filter(|finding| finding.kind == FindingKind::Channel);
    channels
        .filter(|channel| (channel.since).is_some_and(|since| since.as_millis() + DEAD_CHANNEL_MS <= now_ms))
        .collect()
}

/// Whether `finding` is in a namespace, and no rule there ignores it or sends it to a working channel.
pub(super) fn is_unwatched(finding: &HealthFinding, directory: &Directory, dead_channels: &[&HealthFinding]) -> bool {
    let Some(namespace) = &finding.namespace else {
        return false;
    };
    // A channel without incidents gets only events, so it never hears of the other findings.
    let has_events = matches!(finding.kind, FindingKind::Overdue | FindingKind::OpenFailures)
        || Loss::SkippedRun.is_reported_by(finding);
    let is_about_tasks = has_events || finding.kind.is_past() || finding.task.is_some();

    for (name, rule) in directory.rules_of(namespace) {
        if is_about_tasks && !finding.alert_rules.iter().any(|matching| matching == name) {
            continue;
        }
        if rule.ignores_tasks() && (is_about_tasks || rule.matches_all()) {
            return false;
        }

        let is_delivered_to = |channel: &String| {
            let is_dead = dead_channels
                .iter()
                .any(|dead| dead.namespace == finding.namespace && dead.name.as_ref() == Some(channel));
            let stored = directory.channels.get(&format!("{namespace}/{channel}"));
            !is_dead && (has_events || stored.is_some_and(|stored| rule.sends_incidents(stored.kind)))
        };
        if rule.asks_for(finding.kind) && rule.channels.iter().any(is_delivered_to) {
            return false;
        }
    }
    true
}
