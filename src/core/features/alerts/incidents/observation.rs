//! Sorts the health report's findings and a rule's events by the incidents that they belong to.

use std::collections::{BTreeMap, BTreeSet};

use crate::directory::Directory;
use crate::features::alerts::channel::{headline, word};
use crate::features::alerts::incidents::subject::Subject;
use crate::features::alerts::message::{AlertEvent, EventDigest, EventKind};
use crate::features::alerts::rows::MailboxId;
use crate::features::alerts::rule::Rule;
use crate::features::overdue::item::command;
use crate::task::{RuleId, TaskView, Trigger, Verdict};
use xcron_types::health::{FindingKind, FindingSeverity, HealthFinding};
use xcron_types::instant::rfc3339_ms;
use xcron_types::json::Timestamp;

/// How long a critical finding must last before people hear of it. An election takes seconds.
const CRITICAL_WAIT_MS: u64 = 60_000;
/// How long any other finding must last. Restarting a node, or redeploying a task, takes minutes.
const WARNING_WAIT_MS: u64 = 10 * 60_000;
/// The weight of a critical finding, which exceeds that of any number of warnings.
const CRITICAL_WEIGHT: u64 = 1 << 20;
/// A task that has failed this recently has recovered only after two successes in a row.
const RECENT_FAILURE_MS: u64 = 3 * 3_600_000;
const LABEL_CHARS_MAX: usize = 160;
const EVENT_CHARS_MAX: usize = 300;

/// The input for the review of one mailbox.
#[derive(Clone, Copy)]
#[non_exhaustive]
pub struct Evidence<'a> {
    mailbox: &'a MailboxId,
    rule_name: &'a str,
    rule: &'a Rule,
    directory: &'a Directory,
    /// The findings of all namespaces, as the rule's owner may see them.
    findings: &'a [HealthFinding],
    /// The id and the address of each node that does not respond. The address is empty if gossip has forgotten it.
    pub absent_nodes: &'a [(String, String)],
}

impl<'a> Evidence<'a> {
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
        }
    }

    fn is_own(&self, finding: &HealthFinding) -> bool {
        finding.namespace.as_ref() == Some(&self.mailbox.namespace)
    }

    /// Whether a finding shows that `task` is a one-shot.
    fn shows_one_shot(&self, task: &str) -> bool {
        self.findings
            .iter()
            .any(|finding| self.is_own(finding) && finding.task.as_deref() == Some(task) && !finding.recurring)
    }

    fn matches_tasks_of(&self, finding: &HealthFinding) -> bool {
        self.is_own(finding) && finding.alert_rules.iter().any(|name| name == self.rule_name)
    }

    /// Whether the rule reports a finding that is not about runs.
    fn reports_problem(&self, finding: &HealthFinding) -> bool {
        let covers_cluster = self.rule.covers_cluster(&self.mailbox.namespace);
        if finding.kind == FindingKind::Channel {
            // A team cannot hear that its own channel is broken, so the operator does.
            let is_this_channel = self.is_own(finding) && finding.name.as_ref() == Some(&self.mailbox.channel);
            return !is_this_channel && (covers_cluster || (self.is_own(finding) && self.speaks_for_namespace()));
        }

        match (&finding.namespace, &finding.task) {
            (None, _) => covers_cluster || self.speaks_for_namespace(),
            (Some(_), None) => self.is_own(finding) && self.speaks_for_namespace(),
            (Some(_), Some(_)) => self.matches_tasks_of(finding) && reports_undone_work(self.rule),
        }
    }

    /// Whether the rule reports the problems that concern no single task. Narrow rules do so only if no rule is wide.
    fn speaks_for_namespace(&self) -> bool {
        let mut rules = self.directory.rules_of(&self.mailbox.namespace);
        reports_undone_work(self.rule)
            && (self.rule.matches_all() || !rules.any(|(_, rule)| rule.matches_all() && reports_undone_work(rule)))
    }

    /// The command that retries all runs that the rule matches, if one command can select them.
    fn retry_command(&self) -> Option<String> {
        let labels: Vec<_> = self.rule.task_labels().collect();
        let is_plain = |text: &str| text.chars().all(|c| c.is_ascii_alphanumeric() || "._:/-".contains(c));
        let selector = match labels[..] {
            [] if self.rule.tasks.is_empty() => " --all".to_owned(),
            [(name, value)] if is_plain(name) && is_plain(value) => format!(" --label={name}={value}"),
            _ => return None,
        };
        Some(command(&self.mailbox.namespace, "task retry", "", &selector))
    }
}

/// Whether a rule asks to hear of undone work, as opposed to only of slow or skipped runs.
fn reports_undone_work(rule: &Rule) -> bool {
    rule.when.failed_after.is_some() || rule.when.reports_overdue()
}

/// The findings and events that a review has collected for one incident.
#[derive(Clone, Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub(super) struct Observation {
    pub(super) label: String,
    /// Whether `label` is from the task's definition, and so replaces the stored one.
    pub(super) has_name: bool,
    /// Whether the observation meets the rule's conditions. Otherwise it only keeps an open incident from ending.
    pub(super) is_trouble: bool,
    pub(super) findings: Vec<HealthFinding>,
    /// The latest of the rule's new events.
    pub(super) event: Option<AlertEvent>,
    /// A new event in words, if no sample of it is known.
    described_event: Option<String>,
    pub(super) signals: BTreeSet<String>,
    /// Whether an affected task sets `overdue_after`.
    pub(super) has_deadline: bool,
    /// Whether the task has not recovered yet, although the health report has nothing about it.
    is_unrecovered: bool,
    /// Facts about the task that help to explain its trouble.
    pub(super) remark: Option<String>,
    /// For findings of the cluster, the [`Evidence::absent_nodes`].
    pub(super) absent_nodes: BTreeMap<String, String>,
}

impl Observation {
    /// Whether something is left to do, as opposed to an event that has passed.
    pub(super) fn is_lasting(&self) -> bool {
        !self.findings.is_empty() || self.is_unrecovered
    }

    pub(super) fn has_periods(&self) -> bool {
        self.findings.iter().any(|finding| !finding.periods.is_empty())
    }

    pub(super) fn has_overdue_work(&self) -> bool {
        self.findings.iter().any(|finding| finding.kind == FindingKind::Overdue)
    }

    /// Fills in the addresses of absent nodes that gossip has forgotten since they were `known`.
    pub(super) fn recall_addresses(&mut self, known: &BTreeMap<String, String>) {
        for (node, address) in &mut self.absent_nodes {
            if let Some(known) = known.get(node)
                && address.is_empty()
            {
                address.clone_from(known);
            }
        }
    }

    pub(super) fn is_critical(&self) -> bool {
        self.findings
            .iter()
            .any(|finding| finding.severity == FindingSeverity::Critical)
    }

    pub(super) fn wait_ms(&self) -> u64 {
        let mut findings = self.findings.iter();
        if findings.any(|finding| finding.kind == FindingKind::NoAlertRule) {
            // The work has already waited until it was overdue.
            0
        } else if self.is_critical() {
            CRITICAL_WAIT_MS
        } else {
            WARNING_WAIT_MS
        }
    }

    /// How bad the trouble is: the number of unfinished runs, or of findings.
    pub(super) fn weight(&self) -> u64 {
        let weigh = |finding: &HealthFinding| match finding.kind {
            FindingKind::Overdue | FindingKind::OpenFailures => finding.count,
            _ if finding.severity == FindingSeverity::Critical => CRITICAL_WEIGHT,
            _ => 1,
        };
        self.findings.iter().map(weigh).sum()
    }

    pub(super) fn last_event(&self) -> Option<String> {
        let Some(event) = &self.event else {
            return self.described_event.clone();
        };

        let name = if self.has_name { &self.label } else { &event.task };
        let reason = event.run.and_then(|run| run.reason);
        let reason = reason.map(|reason| format!(" ({})", reason.with_cause()));
        Some(headline(event, name) + &reason.unwrap_or_default())
    }

    fn add_signals_of(&mut self, finding: &HealthFinding) {
        self.signals.extend(finding.reason.clone().or(finding.cause.clone()));
        self.has_deadline |= finding.has_deadline;
    }
}

/// The findings and events of one review, grouped by incident.
#[derive(Debug, Default)]
pub struct Observations {
    by_subject: BTreeMap<Subject, Observation>,
    /// The subjects with unfinished work that the rule does not match.
    pub(super) unmatched: BTreeSet<Subject>,
    /// Whether everything could be read, so that an absent trouble is known to be gone.
    pub(super) is_complete: bool,
    pub(super) late_seen_ms: u64,
    pub(super) namespace: String,
    pub(super) retry_command: Option<String>,
}

impl Observations {
    /// Groups the health report's findings and the rule's new `events` by incident. Runs that finished late up to
    /// `late_seen_ms` are left out, because an earlier review has seen them.
    pub(super) fn new(evidence: &Evidence<'_>, events: &EventDigest, late_seen_ms: u64) -> Self {
        let findings = evidence.findings;
        let mut observations = Self {
            by_subject: BTreeMap::new(),
            unmatched: BTreeSet::new(),
            is_complete: findings.iter().all(|finding| finding.kind != FindingKind::Unknown),
            late_seen_ms,
            namespace: evidence.mailbox.namespace.clone(),
            retry_command: evidence.retry_command(),
        };

        for finding in findings {
            match finding.kind {
                FindingKind::Overdue | FindingKind::OpenFailures => observations.add_work(evidence, finding),
                FindingKind::FinishedLate => observations.add_late_work(evidence, finding, late_seen_ms),
                FindingKind::NoAlertRule => observations.add_uncovered_work(evidence, finding),
                _ if finding.needs_attention() && evidence.reports_problem(finding) => {
                    observations.add_problem(evidence, finding);
                }
                _ => {}
            }
        }

        observations.add_events(evidence, events);
        observations
    }

    /// The ids of the tasks that the caller must read, and pass to [`Self::add_task`].
    pub fn tasks(&self) -> Vec<String> {
        let id = |subject: &Subject| match subject {
            Subject::Task(id) => Some(id.clone()),
            _ => None,
        };
        self.by_subject.keys().filter_map(id).collect()
    }

    /// Adds a task's name, and whether it has recovered from what `rule` has reported.
    pub fn add_task(&mut self, TaskView { task, state }: &TaskView, rule: RuleId, now_ms: u64) {
        let Some(observation) = self.by_subject.get_mut(&Subject::Task(task.id.id().to_owned())) else {
            return;
        };

        let definition = &task.definition;
        if !definition.name.is_empty() {
            observation.label = format!("{} ({})", one_line(&definition.name, LABEL_CHARS_MAX), task.id.id());
            observation.has_name = true;
        }
        if let Some(end_ms) = definition.bounds.end_ms.filter(|end_ms| *end_ms <= now_ms) {
            observation.remark = Some(format!("Its schedule ended at {} (end_at).", rfc3339_ms(end_ms)));
        }

        // A task that fails every other run has not recovered, so look at its last two runs.
        let runs = state.outcomes.iter().rev();
        let mut last_runs = runs
            .filter(|run| run.attempts > 0 && run.fire.trigger != Trigger::Result)
            .take(2);
        let may_alternate = state.is_recurring()
            && definition.period.is_none()
            && last_runs.any(|run| run.verdict == Verdict::Failed && now_ms < run.at_ms + RECENT_FAILURE_MS);
        let has_time_based_alert = state.alerted.by(rule).is_some_and(|marks| !marks.is_empty());
        observation.is_unrecovered = may_alternate || has_time_based_alert || state.open_failures() > 0;
    }

    /// Records that a task could not be read.
    pub fn add_unread_task(&mut self) {
        self.is_complete = false;
    }

    /// Makes [`Self::tasks`] include the task of an open incident, even if nothing else mentions it.
    pub(super) fn expect(&mut self, subject: &Subject) {
        self.entry(subject.clone());
    }

    /// The observation of a subject, if it shows anything.
    pub(super) fn of(&self, subject: &Subject) -> Option<&Observation> {
        let observation = self.by_subject.get(subject);
        observation.filter(|observation| observation.is_trouble || observation.is_lasting())
    }

    pub(super) fn remove(&mut self, subject: &Subject) -> Observation {
        self.by_subject.remove(subject).unwrap_or_default()
    }

    /// The subjects that meet the rule's conditions. Recurring tasks without periods come last, because there can be
    /// many of them.
    pub(super) fn troubles(&self) -> Vec<Subject> {
        let mut troubles: Vec<_> = self
            .by_subject
            .iter()
            .filter(|(_, observation)| observation.is_trouble)
            .collect();
        troubles
            .sort_by_key(|(subject, observation)| matches!(subject, Subject::Task(_)) && !observation.has_periods());
        troubles.into_iter().map(|(subject, _)| subject.clone()).collect()
    }

    /// Merges a subject's observation into that of [`Subject::Others`], and returns that subject.
    pub(super) fn move_to_others(&mut self, subject: &Subject) -> Subject {
        let moved = self.remove(subject);
        let others = self.entry(Subject::Others);
        others.is_trouble = true;
        others.described_event = moved.last_event().or(others.described_event.take());
        others.findings.extend(moved.findings);
        others.signals.extend(moved.signals);
        others.has_deadline |= moved.has_deadline;
        Subject::Others
    }

    /// The subject's observation, which is created with a default label if there is none yet.
    fn entry(&mut self, subject: Subject) -> &mut Observation {
        let label = match &subject {
            Subject::Task(id) => id.clone(),
            Subject::Target(origin) => {
                let host = origin.split_once("://").map_or(origin.as_str(), |(_, host)| host);
                format!("runs at {host}")
            }
            Subject::Finding(_) => String::new(),
            Subject::Others => "further tasks".to_owned(),
        };

        self.by_subject.entry(subject).or_insert_with(|| Observation {
            label,
            ..Observation::default()
        })
    }

    /// Adds a finding about overdue or failed runs to its incident, if the rule matches their tasks.
    fn add_work(&mut self, evidence: &Evidence<'_>, finding: &HealthFinding) {
        if !evidence.matches_tasks_of(finding) {
            // Remember the namespace's unmatched work, so that its incident is not announced as resolved.
            if evidence.is_own(finding) {
                self.unmatched.insert(Subject::of_work(finding));
            }
            return;
        }

        // Only a trouble opens an incident. Any other finding merely keeps an existing one open.
        let when = evidence.rule.when;
        let is_trouble = match finding.kind {
            FindingKind::Overdue if !when.reports_overdue() => return,
            FindingKind::Overdue => true,
            // With a higher threshold, only the rule's events know which failures count.
            _ => when.failed_after == Some(1) && !evidence.directory.holds_firing(),
        };

        let observation = self.entry(Subject::of_work(finding));
        observation.is_trouble |= is_trouble;
        observation.add_signals_of(finding);
        observation.findings.push(finding.clone());
    }

    /// Adds a finding about runs that finished late, if it is newer than both `seen_until_ms` and the rule, and the
    /// rule reports their tasks' overdue work.
    fn add_late_work(&mut self, evidence: &Evidence<'_>, finding: &HealthFinding, seen_until_ms: u64) {
        let finished_ms = finding.since.map_or(0, Timestamp::as_millis);
        let is_new = finished_ms > seen_until_ms.max(evidence.rule.created_ms);
        if !is_new || !evidence.matches_tasks_of(finding) || !evidence.rule.when.reports_overdue() {
            return;
        }
        self.late_seen_ms = self.late_seen_ms.max(finished_ms);

        let observation = self.entry(Subject::of_work(finding));
        observation.is_trouble = true;
        observation.add_signals_of(finding);
        observation.described_event = Some(one_line(&finding.message, EVENT_CHARS_MAX));
    }

    /// Tells the operator of overdue work that no rule of its own namespace reports.
    fn add_uncovered_work(&mut self, evidence: &Evidence<'_>, finding: &HealthFinding) {
        let rule = evidence.rule;
        let is_operators = rule.covers_cluster(&evidence.mailbox.namespace) && rule.when.reports_overdue();
        if is_operators && finding.cause.as_deref() == Some("overdue") {
            // The named task changes as work finishes, but the incident must stay one.
            let mut finding = finding.clone();
            finding.task = None;
            self.add_problem(evidence, &finding);
        }
    }

    /// Adds a finding that is not about single runs. The first sentence of the first such finding labels the incident.
    fn add_problem(&mut self, evidence: &Evidence<'_>, finding: &HealthFinding) {
        let observation = self.entry(Subject::of_problem(finding));
        if observation.findings.is_empty() {
            let sentence = finding.message.split(". ").next().unwrap_or_default();
            observation.label = one_line(sentence.trim_end_matches('.'), LABEL_CHARS_MAX);
        }
        if finding.kind == FindingKind::Cluster {
            observation.absent_nodes = evidence.absent_nodes.iter().cloned().collect();
        }

        observation.is_trouble = true;
        observation.findings.push(finding.clone());
    }

    /// Assigns the rule's new events to the incidents of their tasks or targets.
    fn add_events(&mut self, evidence: &Evidence<'_>, events: &EventDigest) {
        // An expiring calendar that the health report mentions is an incident already.
        let has_calendar_warning = evidence.findings.iter().any(|finding| {
            finding.kind == FindingKind::Calendar && finding.needs_attention() && evidence.reports_problem(finding)
        });
        let is_trouble = |kind| match kind {
            EventKind::Recovered | EventKind::StillOverdue => false,
            EventKind::CalendarExpires => !has_calendar_warning,
            _ => true,
        };

        for event in &events.samples {
            if is_trouble(event.kind) {
                self.add_sample(evidence, event);
            }
        }

        // A digest keeps only a few samples, so some targets appear only in its counts.
        for count in &events.counts {
            let has_sample = events
                .samples
                .iter()
                .any(|event| event.kind == count.kind && event.target == count.target);
            if has_sample || !is_trouble(count.kind) {
                continue;
            }

            let observation = self.entry(Subject::Target(count.target.clone()));
            observation.is_trouble = true;
            observation.described_event = Some(format!("{}: {} {}", observation.label, count.count, word(count.kind)));
        }
    }

    /// Adds an event to its incident. A recurring task has an incident of its own, and one-shots share their target's.
    fn add_sample(&mut self, evidence: &Evidence<'_>, event: &AlertEvent) {
        // `is_prominent` is also set for one-shots with long jobs, which only the health report tells apart.
        let subject = if event.is_prominent && !evidence.shows_one_shot(&event.task) {
            Subject::Task(event.task.clone())
        } else {
            Subject::Target(event.target.clone())
        };

        let observation = self.entry(subject);
        observation.is_trouble = true;
        observation.event = Some(event.clone());

        if let Some(reason) = event.run.and_then(|run| run.reason) {
            observation.signals.insert(reason.name().into_owned());
        } else if event.kind != EventKind::Overdue {
            observation.signals.insert(event.kind.name().to_owned());
        }
    }
}

/// Shortens a text, and keeps it from beginning a line of its own in a notice.
pub(super) fn one_line(text: &str, chars_max: usize) -> String {
    text.replace(['\n', '\r'], " ").chars().take(chars_max).collect()
}
