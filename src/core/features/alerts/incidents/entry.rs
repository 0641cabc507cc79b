//! Writes one incident's paragraph of a notice: its status and headline, its findings, and the commands that help.

use std::collections::BTreeSet;

use xxhash_rust::xxh3::xxh3_64;

use crate::features::alerts::channel::{FURTHER_TASKS_PREFIX, LIST_IS_CUT, NEW_TASKS_PREFIX};
use crate::features::alerts::incidents::observation::one_line;
use crate::features::alerts::incidents::part::EntryPart;
use crate::features::alerts::incidents::subject::Subject;
use crate::features::alerts::incidents::trouble::{MINUTE_MS, Stage};
use crate::features::overdue::item::command;
use xcron_types::health::{FindingKind, HealthFinding};
use xcron_types::instant::duration;
use xcron_types::text::counted;

const HEADLINE_TASKS_MAX: usize = 3;
const HEADLINE_CAUSES_MAX: usize = 6;
/// Maximum number of tasks in one incident that get a command of their own.
const TASK_COMMANDS_MAX: usize = 32;
const LINE_CHARS_MAX: usize = 600;
const RESPONSE_LINES_MAX: usize = 6;

/// How an incident stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EntryState {
    Failing,
    Unstable,
    /// Work is left, but nothing new fails.
    Stuck,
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
        matches!(self, Self::Failing | Self::Unstable)
    }

    pub(super) fn is_open(self) -> bool {
        !self.has_ended() && self != Self::Transient
    }

    pub(super) fn has_ended(self) -> bool {
        matches!(self, Self::Cleared | Self::NoLongerFollowed)
    }
}

/// The change of an incident since the previous notice. It affects only the wording and the order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum News {
    None,
    Opened,
    /// More work is unfinished than the previous notice has said.
    Worse,
    RunsSucceed,
    Other,
}

/// The number of task ids for which a notice still has room.
pub(super) struct NameBudget {
    pub(super) new_tasks: usize,
    pub(super) further_tasks: usize,
}

/// One incident in a notice.
#[derive(Debug)]
pub struct NoticeEntry {
    subject: Subject,
    pub(super) state: EntryState,
    news: News,
    /// Never empty. The most important part is first.
    parts: Vec<EntryPart>,
    response: String,
}

impl NoticeEntry {
    pub(super) fn new(subject: Subject, state: EntryState, news: News, mut parts: Vec<EntryPart>) -> Self {
        // While other work is left, the subjects that have recovered need no words, unless they were never named.
        if parts.iter().any(|part| part.observation.is_ongoing()) {
            parts.retain(|part| {
                part.observation.is_ongoing() || part.is_new_task || part.trouble.stage == Stage::ReportedTransient
            });
        }
        parts.sort_by_key(EntryPart::sort_key);

        Self {
            subject,
            state,
            news,
            parts,
            response: String::new(),
        }
    }

    /// Whether the entry says something that the chat does not know yet.
    pub(super) fn is_news(&self) -> bool {
        self.news != News::None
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
            .find(|finding| self.is_news() && finding.kind == FindingKind::Channel)?;
        Some((channel.namespace.as_ref()?, channel.alert_rules.first()?))
    }

    pub fn set_response(&mut self, excerpt: String) {
        self.response = excerpt;
    }

    pub(super) fn findings(&self) -> impl Iterator<Item = &HealthFinding> {
        self.parts.iter().flat_map(|part| &part.observation.findings)
    }

    pub(super) fn is_open(&self) -> bool {
        self.state.is_open()
    }

    /// Sorts bad news first, so that a shortened notice keeps it, and ended incidents last.
    pub(super) fn sort_key(&self) -> (bool, bool, u8) {
        (self.state.has_ended(), !self.is_news(), self.parts[0].rank())
    }

    pub(super) fn began_ms(&self) -> Option<u64> {
        self.parts.iter().map(|part| part.trouble.began_ms).min()
    }

    /// Hashes of the incident's subject, and then of the subjects of its parts.
    pub(super) fn subject_hashes(&self) -> Vec<u64> {
        let of_parts = self.parts.iter().map(|part| &part.trouble.subject);
        let hash = |subject: &Subject| xxh3_64(&postcard::to_vec(subject).expect("plain enums encode into memory"));
        std::iter::once(&self.subject).chain(of_parts).map(hash).collect()
    }

    fn tasks(&self) -> impl Iterator<Item = &EntryPart> {
        self.parts.iter().filter(|part| part.is_task())
    }

    /// Names the work, its target and the cause, as in `clearing is overdue at ledger:8080 (http_500)`.
    fn headline(&self, rule_namespace: &str) -> String {
        let is_nothing_left = self.state.has_ended() || self.state == EntryState::Unconfirmed;
        let describe = |part: &EntryPart| match part.trouble.subject {
            Subject::Target(_) if is_nothing_left => "runs".to_owned(),
            _ if is_nothing_left => part.trouble.label.clone(),
            _ => match self.own_namespace_of(part, rule_namespace) {
                Some(namespace) => format!("{} in namespace {namespace}", part.description()),
                None => part.description(),
            },
        };

        let mut work: Vec<String> = self.tasks().take(HEADLINE_TASKS_MAX).map(describe).collect();
        if let count @ 1.. = self.tasks().skip(HEADLINE_TASKS_MAX).count() {
            // Once nothing is left, the number of tasks that were counted with their target is unknown.
            let may_hide_tasks = |part: &EntryPart| part.has_unlisted_tasks() || (is_nothing_left && !part.is_task());
            let at_least = if self.parts.iter().any(may_hide_tasks) {
                "at least "
            } else {
                ""
            };
            work.push(format!("{at_least}{}", counted(count as u64, "more task")));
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
            EntryState::Stuck if self.news == News::RunsSucceed => "runs succeed again, but work is left: ",
            EntryState::Failing | EntryState::Stuck | EntryState::Transient => "",
            EntryState::Unstable => "unstable: ",
            EntryState::Unconfirmed => "probably over: ",
            EntryState::Cleared => "resolved: ",
            EntryState::NoLongerFollowed => "no longer followed: ",
        };
        format!("{prefix}{}", self.headline(rule_namespace))
    }

    /// The words before the headline, such as `Stuck for 2h`.
    fn status(&self, now_ms: u64) -> String {
        let age_minutes = now_ms.saturating_sub(self.began_ms().unwrap_or(now_ms)) / MINUTE_MS;
        let age = duration(age_minutes.max(1) * MINUTE_MS);

        let is_unstable = self.parts.iter().any(|part| part.trouble.is_unstable());
        match self.state {
            EntryState::Failing if self.news == News::Opened => "New".to_owned(),
            EntryState::Failing if self.news == News::Worse => format!("Worse, open for {age}"),
            EntryState::Failing if matches!(self.subject, Subject::HealthProblem(_)) => format!("Open for {age}"),
            EntryState::Failing => format!("Failing for {age}"),
            EntryState::Unstable => format!("Unstable for {age}"),
            EntryState::Stuck => format!("Stuck for {age}"),
            EntryState::Unconfirmed => "Not confirmed as over yet".to_owned(),
            EntryState::Transient if is_unstable => format!("Unstable for {age}"),
            EntryState::Transient => "Happened".to_owned(),
            EntryState::Cleared => "Resolved".to_owned(),
            EntryState::NoLongerFollowed => "No longer followed".to_owned(),
        }
    }

    /// The lines that even a short paragraph has: the status with the headline, and the ids of the tasks.
    pub(super) fn heading(&self, rule_namespace: &str, budget: &mut NameBudget, now_ms: u64) -> Vec<String> {
        let mut lines = vec![format!("{}: {}", self.status(now_ms), self.headline(rule_namespace))];

        // The headline is enough if it names all new tasks, and no others.
        let new: Vec<&EntryPart> = self.parts.iter().filter(|part| part.is_new_task).collect();
        if new.len() > HEADLINE_TASKS_MAX || (!new.is_empty() && new.len() < self.tasks().count()) {
            let ids = self.list(&new, &mut budget.new_tasks, rule_namespace);
            lines.push(format!("{NEW_TASKS_PREFIX}{ids}"));
        }

        let further: Vec<&EntryPart> = self.tasks().skip(HEADLINE_TASKS_MAX.max(new.len())).collect();
        if !further.is_empty() {
            let ids = self.list(&further, &mut budget.further_tasks, rule_namespace);
            lines.push(format!("{FURTHER_TASKS_PREFIX}{ids}"));
        }
        lines
    }

    /// Lists the ids of as many tasks as `budget` allows, and subtracts them from it.
    fn list(&self, tasks: &[&EntryPart], budget: &mut usize, rule_namespace: &str) -> String {
        let mut ids = Vec::new();
        for part in tasks.iter().take(*budget) {
            let subject = &part.trouble.subject;
            match self.own_namespace_of(part, rule_namespace) {
                Some(namespace) => ids.push(format!("{namespace}/{}", subject.name())),
                None => ids.push(subject.name().to_owned()),
            }
        }

        *budget -= ids.len();
        if ids.len() < tasks.len() || self.parts.iter().any(EntryPart::has_unlisted_tasks) {
            ids.push(LIST_IS_CUT.to_owned());
        }
        ids.join(", ")
    }

    /// The namespace of a part, if that is not the one of the whole incident.
    fn own_namespace_of<'p>(&self, part: &'p EntryPart, rule_namespace: &str) -> Option<&'p str> {
        let namespace = part.trouble.subject.other_namespace(rule_namespace);
        namespace.filter(|_| self.subject == Subject::Others)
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
            if index >= TASK_COMMANDS_MAX {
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

fn add_details(lines: &mut Vec<String>, part: &EntryPart, rule_namespace: &str) {
    let EntryPart {
        trouble, observation, ..
    } = part;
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
