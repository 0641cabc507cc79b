//! Sorts the health report's findings and a rule's events by the incidents that they belong to.

use std::collections::{BTreeMap, BTreeSet};

use crate::directory::Directory;
use crate::features::alerts::channel::{headline, word};
use crate::features::alerts::incidents::subject::Subject;
use crate::features::alerts::message::{AlertEvent, EventCount, EventDigest, EventKind};
use crate::features::alerts::rows::MailboxId;
use crate::features::alerts::rule::Rule;
use crate::features::overdue::item::command;
use crate::task::{Definition, RuleId, TaskState, TaskView, Trigger, Verdict};
use xcron_types::health::{FindingKind, FindingSeverity, HealthFinding};
use xcron_types::instant::rfc3339_ms;
use xcron_types::json::Timestamp;

/// How long a critical finding must last before people hear of it. An election takes seconds.
const CRITICAL_WAIT_MS: u64 = 60_000;
/// How long any other finding must last. Restarting a node, or redeploying a task, takes minutes.
const WARNING_WAIT_MS: u64 = 10 * 60_000;
/// The severity of a critical finding, which exceeds that of any number of warnings.
const CRITICAL_SEVERITY: u64 = 1 << 20;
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
        }
    }

    fn is_in_rule_namespace(&self, finding: &HealthFinding) -> bool {
        finding.namespace.as_ref() == Some(&self.mailbox.namespace)
    }

    /// Whether the whole health report could be read. Each unreadable part appears as an `Unknown` finding.
    fn is_report_complete(&self) -> bool {
        self.findings.iter().all(|finding| finding.kind != FindingKind::Unknown)
    }

    fn rule_namespace(&self) -> &str {
        &self.mailbox.namespace
    }

    /// Whether the health report warns of a calendar, and the alert rule passes that warning on.
    fn has_calendar_warning(&self) -> bool {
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

    fn rule_matches_tasks_of(&self, finding: &HealthFinding) -> bool {
        self.is_in_rule_namespace(finding) && finding.alert_rules.iter().any(|name| name == self.rule_name)
    }

    /// Whether an open failure in the health report is enough for an incident.
    ///
    /// The report does not count consecutive failures, so a rule that asks for several relies on its events instead.
    /// So does every rule while callbacks are on hold in the whole cluster, when no failure can be retried.
    fn alerts_on_any_open_failure(&self) -> bool {
        self.rule.when.failed_after == Some(1) && !self.directory.holds_firing()
    }

    /// The subject of an event. Each recurring task is a subject of its own, and one-shots share their target's.
    fn subject_of(&self, event: &AlertEvent) -> Subject {
        // `is_prominent` marks recurring tasks and one-shots with long jobs. Only the health report tells them apart.
        let is_recurring = event.is_prominent && !self.shows_one_shot(&event.task);
        if is_recurring {
            Subject::Task(event.task.clone())
        } else {
            Subject::Target(event.target.clone())
        }
    }

    /// Whether the rule alerts on a finding of the health report that is not about runs. Such a finding concerns the
    /// cluster, a namespace or one task.
    fn rule_alerts_on_health_problem(&self, finding: &HealthFinding) -> bool {
        if !finding.needs_attention() {
            return false;
        }
        if finding.kind == FindingKind::Channel {
            return self.rule_reports_broken_channel(finding);
        }

        match (&finding.namespace, &finding.task) {
            (None, _) => self.rule.covers_cluster(&self.mailbox.namespace) || self.rule_reports_general_problems(),
            (Some(_), None) => self.is_in_rule_namespace(finding) && self.rule_reports_general_problems(),
            (Some(_), Some(_)) => self.rule_matches_tasks_of(finding) && reports_undone_work(self.rule),
        }
    }

    /// A broken channel cannot report itself, so the namespace's other channels and those of the operator do.
    fn rule_reports_broken_channel(&self, finding: &HealthFinding) -> bool {
        let covers_cluster = self.rule.covers_cluster(&self.mailbox.namespace);
        let is_in_namespace = self.is_in_rule_namespace(finding);
        let is_this_channel = is_in_namespace && finding.name.as_ref() == Some(&self.mailbox.channel);
        !is_this_channel && (covers_cluster || (is_in_namespace && self.rule_reports_general_problems()))
    }

    /// Whether the rule reports the problems that concern no single task. Narrow rules do so only if no rule is wide.
    fn rule_reports_general_problems(&self) -> bool {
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
    pub(super) label_has_task_name: bool,
    /// Whether the observation meets the rule's conditions. Otherwise it only keeps an open incident from ending.
    pub(super) opens_incident: bool,
    pub(super) findings: Vec<HealthFinding>,
    /// The latest of the rule's new events.
    pub(super) event: Option<AlertEvent>,
    /// A new event in words, if no sample of it is known.
    event_summary: Option<String>,
    pub(super) causes: BTreeSet<String>,
    /// Whether an affected task sets `overdue_after`.
    pub(super) affects_task_with_deadline: bool,
    /// Whether the task has not recovered yet, although the health report has nothing about it.
    is_unrecovered: bool,
    /// Facts about the task that help to explain its trouble.
    pub(super) remark: Option<String>,
    /// For findings of the cluster, the [`Evidence::absent_nodes`].
    pub(super) absent_nodes: BTreeMap<String, String>,
}

impl Observation {
    /// Whether something is left to do, as opposed to an event that has passed.
    pub(super) fn is_ongoing(&self) -> bool {
        !self.findings.is_empty() || self.is_unrecovered
    }

    pub(super) fn has_periods(&self) -> bool {
        self.findings.iter().any(|finding| !finding.periods.is_empty())
    }

    pub(super) fn has_overdue_work(&self) -> bool {
        self.findings.iter().any(|finding| finding.kind == FindingKind::Overdue)
    }

    /// Fills in the addresses of absent nodes that gossip has forgotten since they were `known`.
    pub(super) fn fill_in_missing_node_addresses(&mut self, known: &BTreeMap<String, String>) {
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

    pub(super) fn debounce_ms(&self) -> u64 {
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
    pub(super) fn severity(&self) -> u64 {
        let severity_of = |finding: &HealthFinding| match finding.kind {
            FindingKind::Overdue | FindingKind::OpenFailures => finding.count,
            _ if finding.severity == FindingSeverity::Critical => CRITICAL_SEVERITY,
            _ => 1,
        };
        self.findings.iter().map(severity_of).sum()
    }

    pub(super) fn last_event(&self) -> Option<String> {
        let Some(event) = &self.event else {
            return self.event_summary.clone();
        };

        let name = if self.label_has_task_name {
            &self.label
        } else {
            &event.task
        };
        let reason = event.run.and_then(|run| run.reason);
        let reason = reason.map(|reason| format!(" ({})", reason.with_cause()));
        Some(headline(event, name) + &reason.unwrap_or_default())
    }

    fn add_cause_and_deadline_of(&mut self, finding: &HealthFinding) {
        self.causes.extend(finding.reason.clone().or(finding.cause.clone()));
        self.affects_task_with_deadline |= finding.has_deadline;
    }
}

/// The findings and events of one review, grouped by incident.
#[derive(Debug, Default)]
pub struct Observations {
    by_subject: BTreeMap<Subject, Observation>,
    /// The subjects with unfinished work that the rule does not match.
    pub(super) subjects_with_unmatched_runs: BTreeSet<Subject>,
    /// Whether everything could be read, so that an absent trouble is known to be gone.
    pub(super) is_report_complete: bool,
    pub(super) late_runs_seen_until_ms: u64,
    pub(super) namespace: String,
    pub(super) retry_command: Option<String>,
}

impl Observations {
    /// Collects what is currently wrong from the viewpoint of one alert rule, grouped by the task, target or health
    /// problem concerned.
    ///
    /// `evidence` holds the rule and the cluster's health report. `events` are those that the rule has newly raised.
    ///
    /// Runs that finished late up to `late_runs_seen_until_ms` were handled earlier, and are left out.
    pub(super) fn new(evidence: &Evidence<'_>, events: &EventDigest, late_runs_seen_until_ms: u64) -> Self {
        let mut observations = Self {
            is_report_complete: evidence.is_report_complete(),
            late_runs_seen_until_ms,
            namespace: evidence.rule_namespace().to_owned(),
            retry_command: evidence.retry_command(),
            ..Self::default()
        };

        // `add_finding` advances `observations.late_runs_seen_until_ms`, so pass it the original value each time.
        for finding in evidence.findings {
            observations.add_finding(evidence, finding, late_runs_seen_until_ms);
        }
        observations.add_events(evidence, events);
        observations
    }

    /// Adds one finding of the health report, if it concerns the alert rule in `evidence`. Runs that finished late up
    /// to `late_runs_seen_until_ms` were handled earlier, and are left out.
    fn add_finding(&mut self, evidence: &Evidence<'_>, finding: &HealthFinding, late_runs_seen_until_ms: u64) {
        match finding.kind {
            FindingKind::Overdue | FindingKind::OpenFailures => self.add_unfinished_runs(evidence, finding),
            FindingKind::FinishedLate => self.add_late_runs(evidence, finding, late_runs_seen_until_ms),
            FindingKind::NoAlertRule => self.add_runs_without_rule(evidence, finding),
            // The other findings are not about runs, but about a node or a calendar, for example.
            _ if evidence.rule_alerts_on_health_problem(finding) => self.add_health_problem(evidence, finding),
            _ => {}
        }
    }

    /// The ids of the tasks that the caller must read, and pass to [`Self::add_task`].
    pub fn tasks(&self) -> Vec<String> {
        let id = |subject: &Subject| match subject {
            Subject::Task(id) => Some(id.clone()),
            _ => None,
        };
        self.by_subject.keys().filter_map(id).collect()
    }

    /// Completes the observation about a task from its stored definition and state: its display name, whether its
    /// schedule has ended, and whether it has recovered. Does nothing if the task has no observation.
    pub fn add_task(&mut self, TaskView { task, state }: &TaskView, rule: RuleId, now_ms: u64) {
        let Some(observation) = self.by_subject.get_mut(&Subject::Task(task.id.id().to_owned())) else {
            return;
        };

        let definition = &task.definition;
        if !definition.name.is_empty() {
            observation.label = format!("{} ({})", one_line(&definition.name, LABEL_CHARS_MAX), task.id.id());
            observation.label_has_task_name = true;
        }
        if let Some(end_ms) = definition.bounds.end_ms.filter(|end_ms| *end_ms <= now_ms) {
            observation.remark = Some(format!("Its schedule ended at {} (end_at).", rfc3339_ms(end_ms)));
        }

        // A task that has not recovered keeps its incident open, even if the health report no longer mentions it.
        observation.is_unrecovered = is_unrecovered(state, definition, rule, now_ms);
    }

    /// Records that a task could not be read.
    pub fn add_unread_task(&mut self) {
        self.is_report_complete = false;
    }

    /// Makes [`Self::tasks`] include the task of an open incident, even if nothing else mentions it.
    pub(super) fn expect(&mut self, subject: &Subject) {
        self.get_or_create(subject.clone());
    }

    /// The observation of a subject, if it shows anything.
    pub(super) fn of(&self, subject: &Subject) -> Option<&Observation> {
        let observation = self.by_subject.get(subject);
        observation.filter(|observation| observation.opens_incident || observation.is_ongoing())
    }

    /// Removes and returns the observation of a subject. It is empty if nothing was observed about the subject.
    pub(super) fn take_or_empty(&mut self, subject: &Subject) -> Observation {
        self.by_subject.remove(subject).unwrap_or_default()
    }

    /// The subjects that meet the rule's conditions. Recurring tasks without periods come last, because there can be
    /// many of them.
    pub(super) fn subjects_needing_incident(&self) -> Vec<Subject> {
        let mut troubles: Vec<_> = self
            .by_subject
            .iter()
            .filter(|(_, observation)| observation.opens_incident)
            .collect();
        troubles
            .sort_by_key(|(subject, observation)| matches!(subject, Subject::Task(_)) && !observation.has_periods());
        troubles.into_iter().map(|(subject, _)| subject.clone()).collect()
    }

    /// Merges a subject's observation into that of [`Subject::Others`].
    pub(super) fn merge_into_others(&mut self, subject: &Subject) {
        let moved = self.take_or_empty(subject);
        let others = self.get_or_create(Subject::Others);
        others.opens_incident = true;
        others.event_summary = moved.last_event().or(others.event_summary.take());
        others.findings.extend(moved.findings);
        others.causes.extend(moved.causes);
        others.affects_task_with_deadline |= moved.affects_task_with_deadline;
    }

    /// Returns the facts collected so far about `subject`, the task, target or problem that an incident is about. A new
    /// entry has only a label, by which messages name the subject.
    fn get_or_create(&mut self, subject: Subject) -> &mut Observation {
        let label = match &subject {
            Subject::Task(id) => id.clone(),
            Subject::Target(origin) => {
                let host = origin.split_once("://").map_or(origin.as_str(), |(_, host)| host);
                format!("runs at {host}")
            }
            // `add_health_problem` takes the label from the text of the first finding.
            Subject::HealthProblem(_) => String::new(),
            Subject::Others => "further tasks".to_owned(),
        };

        self.by_subject.entry(subject).or_insert_with(|| Observation {
            label,
            ..Observation::default()
        })
    }

    /// Records a health report's `finding` about overdue or failed runs under their task or target, if the alert rule
    /// covers those runs. `evidence` holds that rule and the whole report.
    fn add_unfinished_runs(&mut self, evidence: &Evidence<'_>, finding: &HealthFinding) {
        if !evidence.rule_matches_tasks_of(finding) {
            // The rule may have covered these runs before an edit. Their incident must not be announced as resolved.
            self.remember_unmatched_runs(evidence, finding);
            return;
        }

        let is_overdue = finding.kind == FindingKind::Overdue;
        if is_overdue && !evidence.rule.when.reports_overdue() {
            return;
        }

        // Failed runs may not be enough for a new incident, as when the rule waits for three failures in a row. They
        // are still recorded, because they keep an existing incident from ending.
        let justifies_new_incident = is_overdue || evidence.alerts_on_any_open_failure();

        let task_or_target = Subject::of_runs(finding);
        let observation = self.get_or_create(task_or_target);
        observation.opens_incident |= justifies_new_incident;
        observation.add_cause_and_deadline_of(finding);
        observation.findings.push(finding.clone());
    }

    /// Remembers that `finding` shows unfinished runs in the alert rule's namespace which the rule does not match.
    ///
    /// The rule may have matched them before it was edited. An incident from that time must not be announced as
    /// resolved.
    fn remember_unmatched_runs(&mut self, evidence: &Evidence<'_>, finding: &HealthFinding) {
        if evidence.is_in_rule_namespace(finding) {
            self.subjects_with_unmatched_runs.insert(Subject::of_runs(finding));
        }
    }

    /// Adds a finding about runs that finished late, if it is newer than both `seen_until_ms` and the rule, and the
    /// rule reports their tasks' overdue work.
    fn add_late_runs(&mut self, evidence: &Evidence<'_>, finding: &HealthFinding, seen_until_ms: u64) {
        let finished_ms = finding.since.map_or(0, Timestamp::as_millis);
        let is_new = finished_ms > seen_until_ms.max(evidence.rule.created_ms);
        if !is_new || !evidence.rule_matches_tasks_of(finding) || !evidence.rule.when.reports_overdue() {
            return;
        }
        self.late_runs_seen_until_ms = self.late_runs_seen_until_ms.max(finished_ms);

        let observation = self.get_or_create(Subject::of_runs(finding));
        observation.opens_incident = true;
        observation.add_cause_and_deadline_of(finding);
        observation.event_summary = Some(one_line(&finding.message, EVENT_CHARS_MAX));
    }

    /// Tells the operator of overdue work that no rule of its own namespace reports.
    fn add_runs_without_rule(&mut self, evidence: &Evidence<'_>, finding: &HealthFinding) {
        let rule = evidence.rule;
        let is_operators = rule.covers_cluster(&evidence.mailbox.namespace) && rule.when.reports_overdue();
        if is_operators && finding.cause.as_deref() == Some("overdue") {
            // The named task changes as work finishes, but the incident must stay one.
            let mut finding = finding.clone();
            finding.task = None;
            self.add_health_problem(evidence, &finding);
        }
    }

    /// Adds a finding that is not about single runs. The first sentence of the first such finding labels the incident.
    fn add_health_problem(&mut self, evidence: &Evidence<'_>, finding: &HealthFinding) {
        let observation = self.get_or_create(Subject::of_problem(finding));
        if observation.findings.is_empty() {
            let sentence = finding.message.split(". ").next().unwrap_or_default();
            observation.label = one_line(sentence.trim_end_matches('.'), LABEL_CHARS_MAX);
        }
        if finding.kind == FindingKind::Cluster {
            observation.absent_nodes = evidence.absent_nodes.iter().cloned().collect();
        }

        observation.opens_incident = true;
        observation.findings.push(finding.clone());
    }

    /// Records an alert rule's new `events` under their task or target, leaving out those that open no incident.
    ///
    /// `events` has a few of them in full (`samples`), and the number of events for each kind and target (`counts`).
    fn add_events(&mut self, evidence: &Evidence<'_>, events: &EventDigest) {
        let report_warns_of_calendar = evidence.has_calendar_warning();

        for event in &events.samples {
            if event_opens_incident(event.kind, report_warns_of_calendar) {
                self.add_detailed_event(evidence, event);
            }
        }

        // Some targets have no sample, and are known only from their count.
        for count in &events.counts {
            if !has_sample_of(events, count) && event_opens_incident(count.kind, report_warns_of_calendar) {
                self.add_event_count(count);
            }
        }
    }

    /// Records events of which only the number is known, with a summary such as "runs at example.com: 3 failed".
    fn add_event_count(&mut self, events: &EventCount) {
        let observation = self.get_or_create(Subject::Target(events.target.clone()));
        observation.opens_incident = true;

        let kind_in_words = word(events.kind);
        observation.event_summary = Some(format!("{}: {} {kind_in_words}", observation.label, events.count));
    }

    /// Records `event` as the latest of its task or target, together with its cause.
    fn add_detailed_event(&mut self, evidence: &Evidence<'_>, event: &AlertEvent) {
        let observation = self.get_or_create(evidence.subject_of(event));
        observation.opens_incident = true;
        observation.event = Some(event.clone());

        // Without a reason such as `http_502`, the kind is the cause. For overdue work, the health report has it.
        if let Some(reason) = event.run.and_then(|run| run.reason) {
            observation.causes.insert(reason.name().into_owned());
        } else if event.kind != EventKind::Overdue {
            observation.causes.insert(event.kind.name().to_owned());
        }
    }
}

/// Whether an alert event of this `kind` is a reason to open an incident.
fn event_opens_incident(kind: EventKind, report_warns_of_calendar: bool) -> bool {
    match kind {
        // Good news, and a reminder of what was already reported.
        EventKind::Recovered | EventKind::StillOverdue => false,
        // The health report's own warning opens an incident, which the event would duplicate.
        EventKind::CalendarExpires => !report_warns_of_calendar,
        _ => true,
    }
}

/// Whether `events` has a sample with the same kind and target as `count`.
fn has_sample_of(events: &EventDigest, count: &EventCount) -> bool {
    let mut samples = events.samples.iter();
    samples.any(|sample| sample.kind == count.kind && sample.target == count.target)
}

/// Whether a task has not recovered yet: it may be flapping, a condition that `rule` has reported still holds, or it
/// has open failures.
fn is_unrecovered(state: &TaskState, definition: &Definition, rule: RuleId, now_ms: u64) -> bool {
    // One success is no recovery for a task that fails every other run. A task with periods needs no such check,
    // because each failed period stays an open failure until it is done.
    let may_be_flapping = state.is_recurring() && definition.period.is_none() && has_recent_failure(state, now_ms);

    // For example, a late run or a slow job.
    let ongoing_conditions = state.alerted.by(rule).unwrap_or_default();
    may_be_flapping || !ongoing_conditions.is_empty() || state.open_failures() > 0
}

/// Whether one of the task's last two attempted runs has failed recently. Calls to `on_result` do not count as runs.
fn has_recent_failure(state: &TaskState, now_ms: u64) -> bool {
    let newest_first = state.outcomes.iter().rev();
    newest_first
        .filter(|run| run.attempts > 0 && run.fire.trigger != Trigger::Result)
        .take(2)
        .any(|run| run.verdict == Verdict::Failed && now_ms < run.at_ms + RECENT_FAILURE_MS)
}

/// Shortens a text, and keeps it from beginning a line of its own in a notice.
pub(super) fn one_line(text: &str, chars_max: usize) -> String {
    text.replace(['\n', '\r'], " ").chars().take(chars_max).collect()
}
