//! The input of a review, and which of its findings concern the rule.

use crate::directory::Directory;
use crate::features::alerts::incidents::subject::Subject;
use crate::features::alerts::message::AlertEvent;
use crate::features::alerts::rows::MailboxId;
use crate::features::alerts::rule::Rule;
use crate::features::alerts::successes::Successes;
use crate::features::overdue::item::command;
use xcron_types::health::{FindingKind, HealthFinding};
use xcron_types::text::escaped;

/// The input for the review of one mailbox.
#[derive(Clone, Copy)]
#[non_exhaustive]
pub struct Evidence<'a> {
    pub(super) mailbox: &'a MailboxId,
    rule_name: &'a str,
    pub(super) rule: &'a Rule,
    pub(super) directory: &'a Directory,
    /// The findings of all namespaces, as the rule's owner may see them.
    pub(super) findings: &'a [HealthFinding],
    /// The id and the address of each node that does not respond. The address is empty if gossip has forgotten it.
    pub absent_nodes: &'a [(String, String)],
    pub successes: Option<&'a Successes>,
    pub now_ms: u64,
}

impl<'a> Evidence<'a> {
    /// Bundles an alert rule and one of its mailboxes with the health report's `findings`. The caller sets
    /// [`Self::absent_nodes`] afterwards, if there are any.
    pub fn new(
        mailbox: &'a MailboxId,
        rule_name: &'a str,
        rule: &'a Rule,
        directory: &'a Directory,
        findings: &'a [HealthFinding],
    ) -> Self {
        Self {
            mailbox,
            rule_name,
            rule,
            directory,
            findings,
            absent_nodes: &[],
            successes: None,
            now_ms: 0,
        }
    }

    pub(super) fn is_in_rule_namespace(&self, finding: &HealthFinding) -> bool {
        finding.namespace.as_ref() == Some(&self.mailbox.namespace)
    }

    pub(super) fn rule_namespace(&self) -> &str {
        &self.mailbox.namespace
    }

    /// Whether the health report warns of a calendar, and the alert rule passes that warning on.
    pub(super) fn has_calendar_warning(&self) -> bool {
        self.findings
            .iter()
            .any(|finding| finding.kind == FindingKind::Calendar && self.rule_alerts_on_health_problem(finding))
    }

    /// Whether a finding shows that `task` is a one-shot.
    fn shows_one_shot(&self, task: &str) -> bool {
        self.findings.iter().any(|finding| {
            self.is_in_rule_namespace(finding) && finding.task.as_deref() == Some(task) && !finding.recurring
        })
    }

    pub(super) fn rule_matches_tasks_of(&self, finding: &HealthFinding) -> bool {
        self.is_in_rule_namespace(finding) && finding.alert_rules.iter().any(|name| name == self.rule_name)
    }

    /// Whether an open failure in the health report is enough for an incident.
    ///
    /// The report does not count consecutive failures, so a rule that asks for several relies on its events instead.
    /// So does every rule while callbacks are on hold in the whole cluster, when no failure can be retried.
    pub(super) fn alerts_on_any_open_failure(&self) -> bool {
        self.rule.when.failed_after == Some(1) && !self.directory.holds_firing()
    }

    /// The subject of an event. Each recurring task is a subject of its own, and one-shots share their target's.
    pub(super) fn subject_of(&self, event: &AlertEvent) -> Subject {
        // `is_prominent` marks recurring tasks and one-shots with long jobs. Only the health report tells them apart.
        let is_recurring = event.is_prominent && !self.shows_one_shot(&event.task);
        if is_recurring {
            Subject::Task(event.task.clone())
        } else {
            Subject::Target(event.target.clone())
        }
    }

    /// Whether the rule alerts on a finding that is not about runs, and concerns the cluster or the rule's namespace.
    pub(super) fn rule_alerts_on_health_problem(&self, finding: &HealthFinding) -> bool {
        if !finding.needs_attention() {
            return false;
        }

        let is_general =
            self.rule.covers_cluster(self.rule_namespace()) || self.rule_reports_general_problems(finding.kind);
        match (&finding.namespace, &finding.task) {
            (None, _) => is_general,
            (Some(_), None) => self.is_in_rule_namespace(finding) && is_general,
            (Some(_), Some(_)) => self.rule_matches_tasks_of(finding) && self.rule.asks_for(finding.kind),
        }
    }

    /// Whether the finding says that the reviewed channel is broken, which that channel cannot report itself.
    pub(super) fn is_about_this_channel(&self, finding: &HealthFinding) -> bool {
        finding.kind == FindingKind::Channel
            && self.is_in_rule_namespace(finding)
            && finding.name.as_ref() == Some(&self.mailbox.channel)
    }

    /// Whether the rule reports the problems that concern no single task. Narrow rules do so only if no rule is wide.
    fn rule_reports_general_problems(&self, kind: FindingKind) -> bool {
        let mut rules = self.directory.rules_of(&self.mailbox.namespace);
        self.rule.asks_for(kind)
            && (self.rule.matches_all() || !rules.any(|(_, rule)| rule.matches_all() && rule.asks_for(kind)))
    }

    /// The command that retries all runs that the rule matches, if one command can select them.
    pub(super) fn retry_command(&self) -> Option<String> {
        let labels: Vec<_> = self.rule.labels.iter().collect();
        let is_plain = |text: &str| text.chars().all(|c| c.is_ascii_alphanumeric() || "._:/-".contains(c));
        let selector = match labels[..] {
            [] if self.rule.tasks.is_empty() => " --all".to_owned(),
            [(name, value)] if is_plain(name) && is_plain(value) => format!(" --label={name}={value}"),
            [(name, value)] if is_plain(name) && escaped(value) == **value => {
                format!(" --label={name}='{}'", value.replace('\'', r"'\''"))
            }
            _ => return None,
        };
        Some(command(&self.mailbox.namespace, "task retry", "", &selector))
    }
}
