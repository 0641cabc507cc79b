//! Sorts the health report's findings and a rule's events by their subjects.

mod events;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use crate::features::alerts::channel::headline;
use crate::features::alerts::coverage::{dead_channels, has_fallback_rule, is_unwatched};
use crate::features::alerts::event;
use crate::features::alerts::incidents::evidence::Evidence;
use crate::features::alerts::incidents::subject::{Subject, counts_unlisted_tasks, is_absent_node, key};
use crate::features::alerts::incidents::totals::Overlap;
use crate::features::alerts::loss::Loss;
use crate::features::alerts::message::{AlertEvent, EventDigest};
use crate::features::alerts::sending::settings_hash;
use crate::task::{Definition, RuleId, TaskState, TaskView, Trigger, Verdict};
use xcron_types::cluster::ClusterProblem;
use xcron_types::health::{FindingKind, FindingSeverity, HealthFinding};
use xcron_types::instant::rfc3339_ms;
use xcron_types::json::Timestamp;

/// How long a critical finding must last before people hear of it. An election takes seconds.
const CRITICAL_WAIT_MS: u64 = 60_000;
/// How long any other finding must last. Restarting a node, or redeploying a task, takes minutes.
const WARNING_WAIT_MS: u64 = 10 * 60_000;
/// The severity of a critical finding, which exceeds that of any number of warnings.
const CRITICAL_SEVERITY: u64 = 1 << 20;
/// The severity of an absent node, which exceeds that of the warnings that it causes.
const ABSENT_NODE_SEVERITY: u64 = 1 << 10;
/// Maximum number of tasks that a review reads only for their names.
const NEW_TASKS_READ_MAX: usize = 48;
/// A task that has failed this recently has recovered only after two successes in a row.
const RECENT_FAILURE_MS: u64 = 3 * 3_600_000;
const LABEL_CHARS_MAX: usize = 160;
const EVENT_CHARS_MAX: usize = 300;

/// The causes that begin with this character say what kind of work is affected, and messages do not show them.
const UNNAMED_CAUSE: char = '=';
const AFFECTS_DEADLINE: &str = "=deadline";
const AFFECTS_PERIOD: &str = "=period";
/// Work no longer resumes by itself.
const NEEDS_RETRY: &str = "=failed";
/// No later run makes up for such work, so its news never waits.
pub(super) const URGENT_CAUSES: [&str; 2] = [AFFECTS_DEADLINE, AFFECTS_PERIOD];

/// The findings and events that a review has collected for one subject.
#[derive(Clone, Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub(super) struct Observation {
    pub(super) label: String,
    /// Whether `label` is from the task's definition, and so replaces the stored one.
    pub(super) label_has_task_name: bool,
    /// Whether the observation meets the rule's conditions. Otherwise it only keeps an open incident from ending.
    pub(super) opens_incident: bool,
    pub(super) findings: Vec<HealthFinding>,
    /// The recurring tasks among `findings` that have no trouble of their own, the most important first.
    pub(super) members: Vec<(Subject, Observation)>,
    /// When a recurring task last began to fail. 0 if that is unknown.
    pub(super) began_ms: u64,
    /// Whether the log has a trouble for the subject.
    is_tracked: bool,
    /// The latest of the rule's new events.
    pub(super) event: Option<AlertEvent>,
    /// A new event in words, if no sample of it is known.
    event_summary: Option<String>,
    /// Why work is unfinished, such as `http_502`. A cause that the chat does not know is news.
    pub(super) causes: BTreeSet<String>,
    /// The scheme, host and port of a task's callback.
    pub(super) target: Option<String>,
    /// When a run of the task, or any run at the target, last succeeded. 0 if that is unknown.
    pub(super) last_success_ms: u64,
    /// When a run of the task last failed. 0 if that is unknown.
    pub(super) last_failure_ms: u64,
    /// For a task with open failures, the number of failures in a row that opens an incident.
    failures_needed: Option<u32>,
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

    /// Whether a task has just raised an event, or has begun to fail after `new_after_ms`.
    pub(super) fn is_new(&self, new_after_ms: u64) -> bool {
        self.opens_incident && (self.event.is_some() || self.began_ms > new_after_ms)
    }

    pub(super) fn has_periods(&self) -> bool {
        self.findings.iter().any(|finding| !finding.periods.is_empty())
    }

    pub(super) fn named_causes(&self) -> impl Iterator<Item = &str> {
        let causes = self.causes.iter().map(String::as_str);
        causes.filter(|cause| !cause.starts_with(UNNAMED_CAUSE))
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

    /// How bad the trouble is. Like [`Self::amount`], but at least 1 while something is left to do.
    pub(super) fn severity(&self) -> u64 {
        self.amount().max(self.is_ongoing().into())
    }

    /// The number of unfinished runs, or the weighted number of other findings.
    pub(super) fn amount(&self) -> u64 {
        let has_absent_node = self.findings.iter().any(is_absent_node);
        let amount_of = |finding: &HealthFinding| match finding.kind {
            FindingKind::Overdue | FindingKind::OpenFailures => finding.count,
            _ if finding.severity == FindingSeverity::Critical => CRITICAL_SEVERITY,
            _ if is_absent_node(finding) => ABSENT_NODE_SEVERITY,
            _ if has_absent_node && follows_from_absent_node(finding) => 0,
            _ => 1,
        };
        let total: u64 = self.findings.iter().map(amount_of).sum();
        total.saturating_sub(Overlap::of(self.findings.iter()).count)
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

    fn add_runs(&mut self, finding: &HealthFinding) {
        self.target.clone_from(&finding.target);
        if finding.recurring {
            let began_ms = finding.began_at.or(finding.since).map_or(0, Timestamp::as_millis);
            self.began_ms = self.began_ms.max(began_ms);
        }
        if finding.has_deadline {
            self.causes.insert(AFFECTS_DEADLINE.to_owned());
        }
        if finding.kind.is_past() {
            self.event_summary = Some(one_line(&finding.message, EVENT_CHARS_MAX));
            return;
        }

        self.causes.extend(finding.reason.clone().or(finding.cause.clone()));
        if !finding.periods.is_empty() {
            self.causes.insert(AFFECTS_PERIOD.to_owned());
        }
        if finding.kind == FindingKind::OpenFailures {
            self.causes.insert(NEEDS_RETRY.to_owned());
        }
        self.findings.push(finding.clone());
    }
}

/// The findings and events of one review, grouped by subject.
#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub struct Observations {
    by_subject: BTreeMap<Subject, Observation>,
    /// Stands for the subjects about which nothing was observed.
    empty: Observation,
    /// The subjects of the findings that the rule does not report. It may have done so before an edit, or while a
    /// team's chat was dead, and must not call them resolved.
    pub(super) unreported_subjects: BTreeSet<Subject>,
    /// When a run last succeeded at each target.
    successes: BTreeMap<Subject, u64>,
    /// Whether everything could be read, so that an absent trouble is known to be gone.
    pub(super) is_report_complete: bool,
    /// The namespaces in which the health report has more failing recurring tasks than it names.
    namespaces_with_unlisted_tasks: BTreeSet<String>,
    /// The namespaces in which the health report has more failing targets than it names.
    namespaces_with_unlisted_targets: BTreeSet<String>,
    pub(super) are_runs_on_hold: bool,
    pub(super) covers_cluster: bool,
    pub(super) sees_all_namespaces: bool,
    pub(super) late_runs_seen_until_ms: u64,
    /// A hash of the channel's settings.
    pub(super) room: u64,
    pub(super) namespace: String,
    pub(super) retry_command: Option<String>,
}

impl Observations {
    /// Collects what is currently wrong from the viewpoint of one alert rule. `events` are those that the rule has newly
    /// raised. Runs that finished late up to `late_runs_seen_until_ms` were handled earlier, and are left out.
    pub(super) fn new(evidence: &Evidence<'_>, events: &EventDigest, late_runs_seen_until_ms: u64) -> Self {
        let Evidence { rule, directory, .. } = evidence;
        let channel = directory.channels.get(&evidence.mailbox.channel_key());
        let covers_cluster = rule.covers_cluster(evidence.rule_namespace());
        let mut observations = Self {
            is_report_complete: true,
            are_runs_on_hold: directory.holds_firing(),
            covers_cluster,
            sees_all_namespaces: rule.sees_all_namespaces(evidence.rule_namespace(), directory),
            late_runs_seen_until_ms,
            room: channel.map_or(0, settings_hash),
            namespace: evidence.rule_namespace().to_owned(),
            retry_command: evidence.retry_command(),
            ..Self::default()
        };

        for ((namespace, target), at_ms) in evidence.successes.into_iter().flatten() {
            let subject = Subject::Target(observations.key(namespace, target));
            observations.successes.insert(subject, *at_ms);
        }

        let dead_channels = dead_channels(evidence.findings, evidence.now_ms);
        for finding in evidence.findings {
            let is_old = finding.kind.is_past() && finished_ms(finding) <= late_runs_seen_until_ms.max(rule.created_ms);
            if is_old || evidence.is_about_this_channel(finding) {
                continue;
            }

            let is_fallback =
                covers_cluster && rule.asks_for(finding.kind) && is_unwatched(finding, directory, &dead_channels);
            if observations.sees_all_namespaces || finding.namespace.is_none() || evidence.is_in_rule_namespace(finding)
            {
                observations.add_finding(evidence, finding, is_fallback);
            } else if is_fallback && finding.needs_attention() {
                observations.add_hidden_finding(evidence, finding.kind);
            }
        }

        if !observations.is_report_complete {
            for finding in observations.by_subject.values_mut().flat_map(|seen| &mut seen.findings) {
                finding.at_least = true;
            }
        }

        observations.add_events(evidence, events);
        observations
    }

    fn key(&self, namespace: &str, name: &str) -> String {
        key((namespace != self.namespace).then_some(namespace), name)
    }

    /// Adds a finding if it concerns the rule. `is_fallback` means that it does because no other rule reports it.
    fn add_finding(&mut self, evidence: &Evidence<'_>, finding: &HealthFinding, is_fallback: bool) {
        let is_about_runs =
            matches!(finding.kind, FindingKind::Overdue | FindingKind::OpenFailures) || finding.kind.is_past();
        if is_about_runs || has_ended_task(finding) {
            return self.add_runs(evidence, finding, is_fallback);
        }

        if finding.kind == FindingKind::Unknown {
            self.is_report_complete = false;
        }
        let is_for_operator = is_fallback || (self.sees_all_namespaces && finding.kind == FindingKind::Channel);
        if evidence.rule_alerts_on_health_problem(finding) || (is_for_operator && finding.needs_attention()) {
            self.add_health_problem(evidence, finding);
        } else if finding.needs_attention() {
            self.unreported_subjects.insert(Subject::of_problem(finding));
        }
    }

    /// Says that nobody hears of some trouble, without naming it, because the rule may be a team's.
    fn add_hidden_finding(&mut self, evidence: &Evidence<'_>, kind: FindingKind) {
        let message = "The cluster has trouble that no alert rule reports. A team can edit this rule, so it gets the \
                       details only if an operator sets it with --cluster";
        let mut finding = HealthFinding::new(FindingKind::NoAlertRule, None, message);
        finding.command = Some("xcron check --strict --details".to_owned());

        let is_added = self.by_subject.contains_key(&Subject::of_problem(&finding));
        if !is_added && kind != FindingKind::Unknown && !has_fallback_rule(evidence.directory, kind) {
            self.add_health_problem(evidence, &finding);
        }
    }

    /// The namespace and the id of each task that the caller must read, and pass to [`Self::add_task`].
    pub fn tasks_to_read(&self) -> Vec<(&str, &str)> {
        let mut tasks = Vec::new();
        let mut new_tasks = 0;
        for subject in self.subjects().into_iter().filter(|subject| subject.is_task()) {
            let observation = self.of(subject);
            if observation.opens_incident && !observation.is_tracked {
                new_tasks += 1;
                if new_tasks > NEW_TASKS_READ_MAX {
                    continue;
                }
            }
            let namespace = subject.other_namespace(&self.namespace).unwrap_or(&self.namespace);
            tasks.push((namespace, subject.name()));
        }
        tasks
    }

    /// Completes the observation about a task from its stored definition and state: its display name, whether its
    /// schedule has ended, and whether it has recovered. Does nothing if the task has no observation.
    pub fn add_task(
        &mut self,
        TaskView { task, state }: &TaskView,
        rule: RuleId,
        now_ms: u64,
        has_overdue_work: impl FnOnce() -> bool,
    ) {
        let subject = Subject::Task(self.key(task.id.namespace(), task.id.id()));
        let Some(observation) = self.by_subject.get_mut(&subject) else {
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

        let latest_ms = |verdict| {
            let runs = state.outcomes.iter().filter(|run| run.fire.trigger != Trigger::Result);
            runs.filter(|run| run.verdict == verdict).map(|run| run.at_ms).max()
        };
        observation.last_success_ms = latest_ms(Verdict::Delivered).unwrap_or(0);
        observation.last_failure_ms = latest_ms(Verdict::Failed).unwrap_or(0);
        observation.target = Some(event::target(&definition.callback.url));
        if let Some(needed) = observation.failures_needed {
            let has_failed_own_body = state
                .open_failures()
                .with_own_body()
                .any(|failure| !failure.is_being_retried);
            observation.opens_incident |= has_failed_own_body || state.consecutive_failures() >= needed;
            if needed > 1 && state.consecutive_failures() == needed {
                observation.began_ms = observation.began_ms.max(observation.last_failure_ms);
            }
        }

        // A task that has not recovered keeps its incident open, even if the health report no longer mentions it.
        let may_be_unlisted =
            !self.is_report_complete || self.namespaces_with_unlisted_tasks.contains(task.id.namespace());
        let is_unlisted = may_be_unlisted && has_overdue_work();
        observation.is_unrecovered = !self.unreported_subjects.contains(&subject)
            && (is_unlisted || is_unrecovered(state, definition, rule, now_ms));
    }

    /// Records that a task could not be read.
    pub fn add_unread_task(&mut self) {
        self.is_report_complete = false;
    }

    /// Adds an observation for a stored trouble, even if nothing else mentions it. `was_ongoing` and `last_target` are
    /// from the previous review.
    pub(super) fn expect(&mut self, subject: &Subject, was_ongoing: bool, last_target: Option<&str>) {
        let namespace = subject.other_namespace(&self.namespace).unwrap_or(&self.namespace);
        let may_be_unlisted =
            matches!(subject, Subject::Target(_)) && self.namespaces_with_unlisted_targets.contains(namespace);

        let observation = self.get_or_create(subject.clone());
        observation.is_tracked = true;
        observation.is_unrecovered |= was_ongoing && may_be_unlisted;
        // A task that is deleted, or cannot be read, stays in its incident.
        if observation.target.is_none() {
            observation.target = last_target.map(str::to_owned);
        }
    }

    pub(super) fn of(&self, subject: &Subject) -> &Observation {
        self.by_subject.get(subject).unwrap_or(&self.empty)
    }

    pub(super) fn last_success_at(&self, target: &Subject) -> u64 {
        self.successes.get(target).copied().unwrap_or(0)
    }

    /// The subject of the incident that `subject` belongs to: a task's target, and otherwise the subject itself.
    pub(super) fn incident_of(&self, subject: &Subject) -> Subject {
        match (subject, &self.of(subject).target) {
            (Subject::Task(_), Some(target)) => Subject::Target(key(subject.other_namespace(&self.namespace), target)),
            _ => subject.clone(),
        }
    }

    /// All observed subjects. Tasks come last: first those with periods, and of each sort the newest first.
    pub(super) fn subjects(&self) -> Vec<&Subject> {
        let mut subjects: Vec<_> = self.by_subject.iter().collect();
        subjects.sort_by_key(|(subject, seen)| (subject.is_task(), !seen.has_periods(), Reverse(seen.began_ms)));
        subjects.into_iter().map(|(subject, _)| subject).collect()
    }

    /// Moves the observation of `subject` into that of a `wider` subject.
    pub(super) fn merge(&mut self, subject: &Subject, wider: Subject) {
        let moved = self.by_subject.remove(subject).unwrap_or_default();
        let may_be_unread = !self.is_report_complete && moved.is_unrecovered;
        let wider = self.get_or_create(wider);
        wider.is_unrecovered |= may_be_unread;
        wider.opens_incident |= moved.opens_incident;
        wider.event_summary = moved.last_event().or(wider.event_summary.take());
        wider.findings.extend(moved.findings.iter().cloned());
        wider.causes.extend(moved.causes.iter().cloned());

        if subject.is_task() && !moved.findings.is_empty() {
            wider.members.push((subject.clone(), moved));
        }
    }

    fn get_or_create(&mut self, subject: Subject) -> &mut Observation {
        let label = match &subject {
            Subject::Task(_) => subject.name(),
            Subject::Target(_) => "runs",
            // `add_health_problem` takes the label from the text of the first finding.
            Subject::HealthProblem(_) => "",
            Subject::Others => "further tasks",
        };
        let new = Observation {
            label: label.to_owned(),
            last_success_ms: self.last_success_at(&subject),
            ..Observation::default()
        };
        self.by_subject.entry(subject).or_insert(new)
    }

    /// Records a finding about runs under their task or target, if the rule matches them or `is_fallback` for them.
    fn add_runs(&mut self, evidence: &Evidence<'_>, finding: &HealthFinding, is_fallback: bool) {
        let subject = Subject::of_runs(finding, &self.namespace);
        let is_matched = evidence.rule_matches_tasks_of(finding);
        if !is_matched && !is_fallback {
            if finding.needs_attention() && !finding.kind.is_past() {
                self.unreported_subjects.insert(subject);
            }
            return;
        }

        // A rule that matches the task gets an event for each skipped run.
        if is_matched && Loss::SkippedRun.is_reported_by(finding) {
            return;
        }

        // Failed runs may not be enough for a new incident, as when the rule waits for three failures in a row. They
        // are still recorded, because they keep an existing incident from ending.
        let is_failure = finding.kind == FindingKind::OpenFailures;
        if !is_failure && !evidence.rule.asks_for(finding.kind) {
            return;
        }
        if finding.kind.is_past() {
            self.late_runs_seen_until_ms = self.late_runs_seen_until_ms.max(finished_ms(finding));
        }

        if counts_unlisted_tasks(finding) {
            self.namespaces_with_unlisted_tasks.extend(finding.namespace.clone());
        }
        if finding.task.is_none() && finding.target.is_none() {
            self.namespaces_with_unlisted_targets.extend(finding.namespace.clone());
        }

        let observation = self.get_or_create(subject);
        observation.add_runs(finding);
        observation.opens_incident |= !is_failure || evidence.alerts_on_any_open_failure();
        // The task's own count decides, because its event may be missing: only a few are kept, and none of other teams.
        if is_failure && !evidence.directory.holds_firing() {
            observation.failures_needed = evidence.rule.when.failed_after;
            observation.opens_incident |= !is_matched && !finding.recurring;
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
            observation.absent_nodes.extend(evidence.absent_nodes.iter().cloned());
        }
        if let Some(node) = finding.name.as_ref().filter(|_| is_absent_node(finding)) {
            observation.absent_nodes.entry(node.clone()).or_default();
        }

        observation.opens_incident = true;
        observation.findings.push(finding.clone());
    }
}

/// Whether the finding says that a response of 410 has ended a recurring task.
pub(super) fn has_ended_task(finding: &HealthFinding) -> bool {
    finding.kind == FindingKind::Task && finding.task.is_some() && finding.cause.as_deref() == Some("gone")
}

/// Whether the finding is one of those that come and go while the cluster repairs the loss of a node.
fn follows_from_absent_node(finding: &HealthFinding) -> bool {
    matches!(
        finding.problem.as_deref(),
        Some(
            ClusterProblem::NodeDead { .. }
                | ClusterProblem::NodeReplaced { .. }
                | ClusterProblem::NoContact { .. }
                | ClusterProblem::TooFewReplicas { .. }
        )
    )
}

/// When the latest run of a finding about late runs has finished.
fn finished_ms(finding: &HealthFinding) -> u64 {
    finding.since.map_or(0, Timestamp::as_millis)
}

/// Whether a task has not recovered yet: it may be flapping, a condition that `rule` has reported still holds, or it
/// has open failures.
fn is_unrecovered(state: &TaskState, definition: &Definition, rule: RuleId, now_ms: u64) -> bool {
    // One success is no recovery for a task that fails every other run. A task with periods needs no such check,
    // because each failed period stays an open failure until it is done.
    let may_be_flapping = state.is_recurring() && definition.period.is_none() && has_recent_failure(state, now_ms);

    // For example, a late run or a slow job.
    let ongoing_conditions = state.alerted.by(rule).unwrap_or_default();
    may_be_flapping || !ongoing_conditions.is_empty() || state.open_failures().count() > 0
}

/// Whether one of the task's last two attempted runs has failed recently. Calls to `on_result` do not count as runs.
fn has_recent_failure(state: &TaskState, now_ms: u64) -> bool {
    let newest_first = state.outcomes.iter().rev();
    newest_first
        .filter(|run| run.attempts > 0 && run.fire.trigger != Trigger::Result)
        .take(2)
        // A person has repaired the failures before a successful retry.
        .take_while(|run| !(run.fire.trigger.is_redrive() && run.verdict == Verdict::Delivered))
        .any(|run| run.verdict == Verdict::Failed && now_ms < run.at_ms + RECENT_FAILURE_MS)
}

/// Shortens a text, and keeps it from beginning a line of its own in a notice.
pub(super) fn one_line(text: &str, chars_max: usize) -> String {
    text.replace(['\n', '\r'], " ").chars().take(chars_max).collect()
}
