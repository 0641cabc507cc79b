//! Writes one incident's paragraph of a notice: its status and headline, its findings, and the commands that help.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use crate::features::alerts::channel::FURTHER_TASKS_PREFIX;
use crate::features::alerts::incidents::observation::{Observation, has_ended_task, one_line};
use crate::features::alerts::incidents::subject::Subject;
use crate::features::alerts::incidents::trouble::{MINUTE_MS, Stage, Trouble};
use crate::features::overdue::item::command;
use xcron_types::health::{FindingKind, HealthFinding};
use xcron_types::instant::duration;
use xcron_types::text::{counted, thousands};

const HEADLINE_TASKS_MAX: usize = 3;
const HEADLINE_CAUSES_MAX: usize = 3;
const FINDINGS_SHOWN_MAX: usize = 4;
const LINE_CHARS_MAX: usize = 600;
const RESPONSE_LINES_MAX: usize = 6;

/// How a notice shows an incident.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EntryState {
    New,
    Worse,
    Failing,
    Unstable,
    /// Work is left, but nothing new fails.
    Stuck,
    /// The incident has just become `Stuck`, because runs succeed again.
    WorksAgain,
    /// Nothing is seen to be left, but not for long enough, or a part of the health report could not be read.
    Unconfirmed,
    /// Something has happened, and has left nothing to do.
    Transient,
    Cleared,
    /// The work is still unfinished, but this rule no longer reports it.
    NoLongerFollowed,
}

impl EntryState {
    pub(super) fn says_failing(self) -> bool {
        matches!(self, Self::New | Self::Worse | Self::Failing | Self::Unstable)
    }

    pub(super) fn has_ended(self) -> bool {
        matches!(self, Self::Cleared | Self::NoLongerFollowed)
    }
}

/// One subject of an incident.
#[derive(Debug)]
pub(super) struct EntryPart {
    trouble: Trouble,
    observation: Observation,
}

impl EntryPart {
    pub(super) fn new(trouble: &Trouble, observation: &Observation) -> Self {
        let mut observation = observation.clone();
        observation.fill_in_missing_node_addresses(&trouble.absent_nodes);
        Self {
            trouble: trouble.clone(),
            observation,
        }
    }

    fn is_task(&self) -> bool {
        matches!(self.trouble.subject, Subject::Task(_))
    }

    /// Lower ranks are shown first.
    fn rank(&self) -> u8 {
        match self.trouble.subject {
            Subject::Task(_) if self.observation.has_periods() => 0,
            Subject::Task(_) => 1,
            Subject::HealthProblem(_) if self.observation.is_critical() => 2,
            Subject::Target(_) => 3,
            Subject::HealthProblem(_) | Subject::Others => 4,
        }
    }

    /// Says what is wrong with the subject, such as `clearing is overdue` or `105 overdue`.
    fn description(&self) -> String {
        let Trouble { label, last_event, .. } = &self.trouble;
        let findings: Vec<&HealthFinding> = self.observation.findings.iter().collect();
        if !self.observation.is_ongoing() && last_event.is_empty() {
            return format!("{label}: briefly unfinished");
        }
        if findings.is_empty() {
            return if last_event.is_empty() { label } else { last_event }.clone();
        }

        let has_failed = |finding: &&HealthFinding| {
            finding.kind == FindingKind::OpenFailures && finding.cause.as_deref() != Some("parent")
        };
        match self.trouble.subject {
            // A problem's label is its description, which can change. The observation has the latest one.
            Subject::HealthProblem(_) => self.observation.label.clone(),
            Subject::Task(_) if findings.iter().copied().any(has_ended_task) => format!("{label} no longer runs"),
            Subject::Task(_) if findings.iter().any(has_failed) => format!("{label} failed"),
            Subject::Task(_) => format!("{label} is overdue"),
            Subject::Target(_) => match findings
                .iter()
                .find_map(|finding| finding.name.as_ref().or(finding.task.as_ref()))
            {
                Some(example) => format!("{}, such as {},", totals(&findings), one_line(example, 64)),
                None => totals(&findings),
            },
            Subject::Others => format!("{label}: {}", totals(&findings)),
        }
    }

    /// One example of each cause and reason, because each needs another command or another repair.
    fn distinct_findings(&self) -> Vec<&HealthFinding> {
        let mut distinct: Vec<&HealthFinding> = Vec::new();
        for finding in &self.observation.findings {
            let is_repeat = distinct.iter().any(|other| {
                if self.trouble.is_health_problem() {
                    other.message == finding.message
                } else {
                    // A finding without a task only sums up the runs of further tasks.
                    finding.task.is_none() || (other.cause == finding.cause && other.reason == finding.reason)
                }
            });
            if !is_repeat && distinct.len() < FINDINGS_SHOWN_MAX {
                distinct.push(finding);
            }
        }
        distinct
    }
}

/// One incident in a notice.
#[derive(Debug)]
pub struct NoticeEntry {
    subject: Subject,
    pub(super) state: EntryState,
    /// Whether the entry says something that the chat does not know yet.
    pub(super) is_news: bool,
    /// Never empty. The most important part is first.
    parts: Vec<EntryPart>,
    response: String,
}

impl NoticeEntry {
    pub(super) fn new(subject: Subject, state: EntryState, has_news: bool, mut parts: Vec<EntryPart>) -> Self {
        // While other work is left, the subjects that have recovered need no words.
        if parts.iter().any(|part| part.observation.is_ongoing()) {
            parts.retain(|part| part.observation.is_ongoing() || part.trouble.stage == Stage::ReportedTransient);
        }
        parts.sort_by_key(|part| (part.rank(), Reverse(part.trouble.last_failure_ms)));

        Self {
            subject,
            state,
            is_news: has_news || state.has_ended() || matches!(state, EntryState::WorksAgain | EntryState::Transient),
            parts,
            response: String::new(),
        }
    }

    /// The finding that names the task whose last response the notice should quote.
    pub fn failing_finding(&self) -> Option<&HealthFinding> {
        let is_failing = |finding: &&HealthFinding| finding.reason.is_some() && finding.task.is_some();
        let first = self.findings().find(is_failing)?;

        // The quote stands below the last example, and an example with another reason has another response.
        let last_example = match &self.parts[..] {
            [only] => only.distinct_findings().into_iter().rfind(is_failing),
            _ => None,
        };
        Some(last_example.filter(|last| last.reason != first.reason).unwrap_or(first))
    }

    /// The namespace and the rule of a failing channel, if the chat is hearing of that channel for the first time.
    pub fn newly_unheard_rule(&self) -> Option<(&str, &str)> {
        let channel = self
            .findings()
            .find(|finding| self.is_news && finding.kind == FindingKind::Channel)?;
        Some((channel.namespace.as_ref()?, channel.alert_rules.first()?))
    }

    pub fn set_response(&mut self, excerpt: String) {
        self.response = excerpt;
    }

    pub(super) fn findings(&self) -> impl Iterator<Item = &HealthFinding> {
        self.parts.iter().flat_map(|part| &part.observation.findings)
    }

    pub(super) fn is_open(&self) -> bool {
        !self.state.has_ended() && self.state != EntryState::Transient
    }

    /// Sorts bad news first, so that a shortened notice keeps it, and ended incidents last.
    pub(super) fn sort_key(&self) -> (bool, bool, u8) {
        (self.state.has_ended(), !self.is_news, self.parts[0].rank())
    }

    /// The recurring tasks for which the headline has no room.
    fn further_tasks(&self) -> impl Iterator<Item = &EntryPart> {
        self.parts.iter().filter(|part| part.is_task()).skip(HEADLINE_TASKS_MAX)
    }

    /// Names the work, its target and the cause, as in `clearing is overdue at ledger:8080 (http_500)`.
    fn headline(&self, rule_namespace: &str) -> String {
        let is_nothing_left = self.state.has_ended() || self.state == EntryState::Unconfirmed;
        let describe = |part: &EntryPart| match part.trouble.subject {
            Subject::Target(_) if is_nothing_left => "runs".to_owned(),
            _ if is_nothing_left => part.trouble.label.clone(),
            _ => part.description(),
        };

        let tasks = self.parts.iter().filter(|part| part.is_task());
        let mut work: Vec<String> = tasks.take(HEADLINE_TASKS_MAX).map(describe).collect();
        if let count @ 1.. = self.further_tasks().count() {
            work.push(counted(count as u64, "more task"));
        }
        work.extend(self.parts.iter().filter(|part| !part.is_task()).map(describe));

        let mut words = vec![work.join(", ")];
        if matches!(self.subject, Subject::Target(_)) {
            words.push(format!("at {}", self.subject.name()));
        }
        if let Some(namespace) = self.subject.other_namespace(rule_namespace) {
            words.push(format!("in namespace {namespace}"));
        }

        let causes: BTreeSet<&str> = self
            .parts
            .iter()
            .flat_map(|part| part.observation.named_causes())
            .collect();
        if self.findings().next().is_some() && !causes.is_empty() {
            let shown: Vec<&str> = causes.into_iter().take(HEADLINE_CAUSES_MAX).collect();
            words.push(format!("({})", shown.join(", ")));
        }
        words.join(" ")
    }

    /// The incident's part of the notice's title.
    pub(super) fn title(&self, rule_namespace: &str) -> String {
        let prefix = match self.state {
            EntryState::New | EntryState::Worse | EntryState::Failing | EntryState::Stuck | EntryState::Transient => "",
            EntryState::Unstable => "unstable: ",
            EntryState::WorksAgain => "runs succeed again, but work is left: ",
            EntryState::Unconfirmed => "probably over: ",
            EntryState::Cleared => "resolved: ",
            EntryState::NoLongerFollowed => "no longer followed: ",
        };
        format!("{prefix}{}", self.headline(rule_namespace))
    }

    /// The lines that even a short paragraph has: the status with the headline, and the names of further tasks.
    pub(super) fn heading(&self, rule_namespace: &str, now_ms: u64) -> Vec<String> {
        let began_ms = self.parts.iter().map(|part| part.trouble.began_ms).min();
        let age_minutes = now_ms.saturating_sub(began_ms.unwrap_or(now_ms)) / MINUTE_MS;
        let age = duration(age_minutes.max(1) * MINUTE_MS);

        let is_unstable = self.parts.iter().any(|part| part.trouble.is_unstable());
        let status = match self.state {
            EntryState::New => "New".to_owned(),
            EntryState::Worse => format!("Worse, open for {age}"),
            EntryState::Failing if matches!(self.subject, Subject::HealthProblem(_)) => format!("Open for {age}"),
            EntryState::Failing => format!("Failing for {age}"),
            EntryState::Unstable => format!("Unstable for {age}"),
            EntryState::Stuck | EntryState::WorksAgain => format!("Stuck for {age}"),
            EntryState::Unconfirmed => "Not confirmed as over yet".to_owned(),
            EntryState::Transient if is_unstable => format!("Unstable for {age}"),
            EntryState::Transient => "Happened".to_owned(),
            EntryState::Cleared => "Resolved".to_owned(),
            EntryState::NoLongerFollowed => "No longer followed".to_owned(),
        };

        let mut lines = vec![format!("{status}: {}", self.headline(rule_namespace))];
        let further: Vec<&str> = self.further_tasks().map(|part| part.trouble.subject.name()).collect();
        if !further.is_empty() {
            lines.push(format!("{FURTHER_TASKS_PREFIX}{}", further.join(", ")));
        }
        lines
    }

    /// The rest of the paragraph: the findings with their commands, and the receiver's response.
    pub(super) fn details(&self, rule_namespace: &str) -> Vec<String> {
        let mut lines = Vec::new();
        match self.state {
            EntryState::Cleared => return lines,
            EntryState::NoLongerFollowed => {
                return vec!["This is not resolved, but another rule reports it now, or none is meant to".to_owned()];
            }
            EntryState::Unstable => {
                lines.push(
                    "It keeps coming and going. Take it as failing now, until a message says otherwise".to_owned(),
                );
            }
            _ => {}
        }

        for (index, part) in self.parts.iter().enumerate() {
            if index < HEADLINE_TASKS_MAX || !part.is_task() {
                add_details(&mut lines, part, rule_namespace);
                continue;
            }
            // The notice ends with one command that retries the runs of all tasks.
            let findings = part.distinct_findings().into_iter();
            for finding in findings.filter(|finding| !can_retry_help(finding)) {
                add_commands(&mut lines, finding);
            }
        }
        lines.dedup();

        // A job's output ends with the cause of its failure.
        let response: Vec<&str> = self.response_to_quote().trim().lines().collect();
        let omitted = response.len().saturating_sub(RESPONSE_LINES_MAX);
        lines.extend(response[omitted..].iter().map(|line| format!("| {line}")));
        lines
    }

    fn response_to_quote(&self) -> &str {
        if !self.response.is_empty() {
            return &self.response;
        }

        // The excerpt of an overdue event is xcron's own text, which the findings repeat.
        let mut events = self.parts.iter().filter_map(|part| part.observation.event.as_ref());
        let event = events.find(|event| !event.kind.is_overdue());
        event.map_or("", |event| &event.excerpt)
    }
}

/// Whether the text of a notice may be about other namespaces than its rule's. A notice is stored only as text.
pub fn may_name_other_namespace(notice: &str) -> bool {
    let mut own_lines = notice.lines().filter(|line| !line.starts_with('|'));
    own_lines.any(|line| line.contains(" in namespace "))
}

fn add_details(lines: &mut Vec<String>, part: &EntryPart, rule_namespace: &str) {
    let EntryPart { trouble, observation } = part;
    let namespace = trouble
        .subject
        .other_namespace(rule_namespace)
        .unwrap_or(rule_namespace);

    for finding in part.distinct_findings() {
        let message = one_line(&finding.message, LINE_CHARS_MAX);
        if let Some(other) = finding.namespace.as_ref().filter(|other| *other != namespace) {
            lines.push(format!("{message}, in namespace {other}"));
        } else if message.trim_end_matches('.') != observation.label {
            // A health problem's headline already has the first sentence of its message.
            lines.push(message);
        }
        add_commands(lines, finding);
    }
    lines.extend(observation.remark.clone());

    for (node, address) in &observation.absent_nodes {
        if !address.is_empty() {
            lines.push(format!("Node {node} at {address} does not respond"));
        }
    }

    if part.is_task() && observation.findings.is_empty() {
        let explain = command(namespace, "task explain", trouble.subject.name(), "");
        lines.push(format!("See: {explain}"));
    }
    if (observation.findings.iter()).any(|finding| finding.kind == FindingKind::Cluster) {
        lines.push("See: xcron cluster status".to_owned());
    }
}

fn add_commands(lines: &mut Vec<String>, finding: &HealthFinding) {
    let Some(fix) = &finding.command else { return };
    let goes_on_by_itself = matches!(
        finding.cause.as_deref(),
        Some("retrying" | "queued" | "running" | "redriving")
    );
    let prefix = if goes_on_by_itself { "Optional" } else { "Run" };
    lines.push(format!("{prefix}: {}", one_line(fix, usize::MAX)));

    // A run in doubt may have done its work, so its own command only shows it.
    if finding.cause.as_deref() == Some("in_doubt")
        && let (Some(namespace), Some(task), Some(run_id)) = (&finding.namespace, &finding.task, &finding.fire_id)
    {
        let retry = command(namespace, "task retry", task, "");
        lines.push(format!("If the work is not done: {retry} {run_id}"));
    }
}

/// Whether a finding is about runs whose last attempt has failed, and that are not in doubt.
pub(super) fn can_retry_help(finding: &HealthFinding) -> bool {
    let is_about_runs = matches!(finding.kind, FindingKind::Overdue | FindingKind::OpenFailures);
    is_about_runs && finding.reason.is_some() && finding.cause.as_deref() != Some("in_doubt")
}

/// Counts the unfinished runs, as in `105 overdue, 1 failed`. Empty if there are none.
pub(super) fn totals(findings: &[&HealthFinding]) -> String {
    let mut overdue = 0;
    let mut failed = 0;
    let mut periods = BTreeSet::new();
    let mut counted_twice = 0;

    for finding in findings {
        match finding.kind {
            FindingKind::Overdue => overdue += finding.count,
            // A period that has waited too long for its parent is listed as a failure, but has not run.
            FindingKind::OpenFailures if finding.cause.as_deref() == Some("parent") => overdue += finding.count,
            FindingKind::OpenFailures => failed += finding.count,
            _ => continue,
        }
        // A failed period also becomes overdue.
        for period in &finding.periods {
            if !periods.insert((&finding.namespace, &finding.task, period)) {
                counted_twice += 1;
            }
        }
    }

    let mut parts = Vec::new();
    for (count, word) in [(overdue.saturating_sub(counted_twice), "overdue"), (failed, "failed")] {
        if count > 0 {
            parts.push(format!("{} {word}", thousands(count)));
        }
    }
    parts.join(", ")
}
