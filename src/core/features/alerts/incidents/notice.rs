//! Writes the text of a notice: a title, a paragraph for each incident, and one with the totals and the repair.
//!
//! The text is not escaped yet, because that depends on the channel (`channel/text.rs`). Users' text is only kept from
//! beginning lines of its own.

use std::collections::BTreeMap;

use crate::features::alerts::channel::word;
use crate::features::alerts::incidents::observation::{Observation, Observations, one_line};
use crate::features::alerts::incidents::subject::Subject;
use crate::features::alerts::message::EventKind;
use crate::features::overdue::item::command;
use xcron_types::health::{FindingKind, HealthFinding};
use xcron_types::instant::duration;
use xcron_types::text::{counted, thousands};

/// The number of incidents that get a paragraph. The others are only named.
const DETAILED_MAX: usize = 8;
const PROBLEMS_SHOWN: usize = 4;
const LINE_CHARS_MAX: usize = 400;
const RESPONSE_LINES_MAX: usize = 6;

/// How a notice shows an incident.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EntryState {
    New,
    Worse,
    Open,
    /// Something has happened, and has left nothing to do.
    Passed,
    Cleared,
}

/// One incident in a notice.
#[derive(Debug)]
pub struct NoticeEntry {
    pub(super) state: EntryState,
    pub(super) subject: Subject,
    pub(super) label: String,
    pub(super) last_event: String,
    pub(super) began_ms: u64,
    pub(super) observation: Observation,
    pub(super) response: String,
    /// Whether the subject has unfinished work that the rule does not match, as after the rule was narrowed.
    pub(super) has_unmatched_work: bool,
}

impl NoticeEntry {
    /// The id of the task whose last response the notice should quote.
    pub fn failing_task(&self) -> Option<&str> {
        let findings = self.observation.findings.iter();
        let mut failing = findings.filter(|finding| finding.reason.is_some());
        failing.find_map(|finding| finding.task.as_deref())
    }

    pub fn set_response(&mut self, excerpt: String) {
        self.response = excerpt;
    }

    fn is_open(&self) -> bool {
        matches!(self.state, EntryState::New | EntryState::Worse | EntryState::Open)
    }

    /// Whether the incident has ended for this rule, although work is still unfinished.
    fn is_abandoned(&self) -> bool {
        self.state == EntryState::Cleared && self.has_unmatched_work
    }

    /// Sorts tasks with periods first, then other recurring tasks, and cleared incidents last.
    fn rank(&self) -> (bool, u8) {
        let rank = match self.subject {
            Subject::Task(_) if self.observation.has_periods() => 0,
            Subject::Task(_) => 1,
            Subject::Finding(_) if self.observation.is_critical() => 2,
            Subject::Target(_) => 3,
            Subject::Finding(_) | Subject::Others => 4,
        };
        (self.state == EntryState::Cleared, rank)
    }

    fn count(&self, kind: FindingKind) -> u64 {
        let findings = self.observation.findings.iter();
        findings
            .filter(|finding| finding.kind == kind)
            .map(|finding| finding.count)
            .sum()
    }

    /// The number of overdue runs and periods, without the periods that also count as failed.
    fn overdue_count(&self) -> u64 {
        let periods_of = |kind| {
            let findings = self.observation.findings.iter();
            let own = findings.filter(move |finding| finding.kind == kind);
            own.flat_map(|finding| finding.periods.iter().map(|period| (&finding.task, period)))
        };

        let failed: Vec<_> = periods_of(FindingKind::OpenFailures).collect();
        let in_both = periods_of(FindingKind::Overdue).filter(|period| failed.contains(period));
        self.count(FindingKind::Overdue).saturating_sub(in_both.count() as u64)
    }

    fn headline(&self) -> String {
        let label = &self.label;
        let overdue = self.overdue_count();
        let failed = self.count(FindingKind::OpenFailures);

        match (&self.subject, self.observation.findings.first()) {
            _ if self.is_abandoned() => format!("no longer followed: {label}"),
            _ if self.state == EntryState::Cleared => format!("resolved: {label}"),
            (_, None) if self.state == EntryState::Open && !self.observation.is_lasting() => {
                format!("probably over: {label}")
            }
            (Subject::Finding(_), Some(_)) => self.observation.label.clone(),
            (_, None) if self.last_event.is_empty() => label.clone(),
            (_, None) => self.last_event.clone(),
            (Subject::Task(_), _) if failed > 0 => format!("{label} failed"),
            (Subject::Task(_), _) => format!("{label} is overdue"),
            _ => format!("{label}: {}", totals(overdue, failed)),
        }
    }

    fn paragraph(&self, namespace: &str, now_ms: u64) -> String {
        let age = duration((now_ms.saturating_sub(self.began_ms) / 60_000).max(1) * 60_000);
        let mut lines = vec![match self.state {
            EntryState::New => format!("New: {}", self.headline()),
            EntryState::Worse => format!("Worse, open for {age}: {}", self.headline()),
            EntryState::Open if self.observation.is_lasting() => format!("Open for {age}: {}", self.headline()),
            EntryState::Open => format!("Not confirmed as over yet: {}", self.label),
            EntryState::Passed => format!("Happened: {}", self.headline()),
            EntryState::Cleared if self.has_unmatched_work => format!(
                "No longer followed: {}. Work is still unfinished, but this rule does not match its tasks",
                self.label
            ),
            EntryState::Cleared => format!("Resolved: {}", self.label),
        }];

        for finding in self.shown_findings() {
            lines.extend(self.finding_lines(finding, namespace));
        }
        lines.extend(self.observation.remark.clone());
        for (node, address) in &self.observation.absent_nodes {
            if !address.is_empty() {
                lines.push(format!("Node {node} at {address} does not respond"));
            }
        }

        let event = self.observation.event.as_ref();
        let excerpt = event
            .filter(|event| !event.kind.is_overdue())
            .map(|event| event.excerpt.as_str());
        let response = if self.response.is_empty() {
            excerpt.unwrap_or_default()
        } else {
            &self.response
        };
        let quoted: Vec<&str> = response.trim().lines().collect();
        // A job's output ends with the cause of its failure.
        let tail = &quoted[quoted.len().saturating_sub(RESPONSE_LINES_MAX)..];
        lines.extend(tail.iter().map(|line| format!("| {line}")));

        if let (Subject::Task(id), []) = (&self.subject, &self.observation.findings[..])
            && self.state != EntryState::Cleared
        {
            lines.push(format!("See: {}", command(namespace, "task explain", id, "")));
        }
        let mut findings = self.observation.findings.iter();
        if findings.any(|finding| finding.kind == FindingKind::Cluster) {
            lines.push("See: xcron cluster status".to_owned());
        }
        lines.dedup();
        lines.join("\n")
    }

    /// For runs, the oldest finding of each cause, because each cause needs another command.
    fn shown_findings(&self) -> Vec<&HealthFinding> {
        let mut shown: Vec<&HealthFinding> = Vec::new();
        for finding in &self.observation.findings {
            let is_repeat = match self.subject {
                Subject::Finding(_) => shown.iter().any(|known| known.message == finding.message),
                _ => shown
                    .iter()
                    .any(|known| known.cause == finding.cause || finding.task.is_none()),
            };
            if !is_repeat && shown.len() < PROBLEMS_SHOWN {
                shown.push(finding);
            }
        }
        shown
    }

    fn finding_lines(&self, finding: &HealthFinding, namespace: &str) -> Vec<String> {
        let mut lines = Vec::new();
        let message = one_line(&finding.message, LINE_CHARS_MAX);
        match &finding.namespace {
            Some(other) if other != namespace => lines.push(format!("Namespace {other}: {message}")),
            _ if message.trim_end_matches('.') == self.observation.label => {}
            _ => lines.push(message),
        }

        if let (Subject::Task(_), Some(target)) = (&self.subject, &finding.target) {
            let host = target.split_once("://").map_or(target.as_str(), |(_, host)| host);
            lines.push(format!("Target: {host}"));
        }

        // Channels break up URLs, so that no service fetches them. The shell removes these empty quotes.
        let pasteable = |command: &str| one_line(&command.replace("://", ":''//"), LINE_CHARS_MAX);
        lines.extend(
            finding
                .command
                .iter()
                .map(|command| format!("Run: {}", pasteable(command))),
        );
        if let (Some("in_doubt"), Some(task), Some(run)) = (finding.cause.as_deref(), &finding.task, &finding.fire_id) {
            lines.push(format!(
                "If the work is not done: {} {run}",
                command(namespace, "task retry", task, "")
            ));
        }
        lines
    }
}

/// A message about all incidents of one mailbox.
#[derive(Debug)]
pub struct Notice {
    entries: Vec<NoticeEntry>,
    namespace: String,
    retry_command: Option<String>,
    /// The number of events of each kind since the previous notice.
    events: BTreeMap<EventKind, u64>,
    now_ms: u64,
}

impl Notice {
    pub(super) fn new(
        mut entries: Vec<NoticeEntry>,
        seen: Observations,
        events: BTreeMap<EventKind, u64>,
        now_ms: u64,
    ) -> Self {
        entries.sort_by_key(|entry| (entry.rank(), entry.state == EntryState::Open));
        Self {
            entries,
            namespace: seen.namespace,
            retry_command: seen.retry_command,
            events,
            now_ms,
        }
    }

    /// The entries that get a paragraph, so that the caller can add their responses.
    pub fn detailed_entries(&mut self) -> impl Iterator<Item = &mut NoticeEntry> {
        self.entries.iter_mut().take(DETAILED_MAX)
    }

    pub(super) fn open_count(&self) -> u64 {
        self.entries.iter().filter(|entry| entry.is_open()).count() as u64
    }

    pub(super) fn text(&self) -> String {
        let (detailed, others) = self.entries.split_at(self.entries.len().min(DETAILED_MAX));
        let mut paragraphs = vec![format!("xcron: {}", self.title())];
        paragraphs.extend(
            detailed
                .iter()
                .map(|entry| entry.paragraph(&self.namespace, self.now_ms)),
        );

        if !others.is_empty() {
            let headlines: Vec<String> = others.iter().map(NoticeEntry::headline).collect();
            paragraphs.push(headlines.join("\n"));
        }
        paragraphs.push(self.summary());
        paragraphs.join("\n\n")
    }

    /// Names the most important incident, and the most important news.
    fn title(&self) -> String {
        let is_cleared = |entry: &NoticeEntry| entry.state == EntryState::Cleared;
        let Some(first) = self.entries.first().filter(|first| !is_cleared(first)) else {
            let abandoned = self.entries.iter().find(|entry| entry.is_abandoned());
            return abandoned.map_or_else(|| "all clear".to_owned(), NoticeEntry::headline);
        };

        let mut named = vec![first.headline()];
        if first.state == EntryState::Open {
            let news = self.entries.iter().find(|entry| entry.state != EntryState::Open);
            named.extend(news.map(NoticeEntry::headline));
        }
        if let more @ 1.. = self.entries.len() - named.len() {
            named.push(format!("and {more} more"));
        }
        named.join("; ")
    }

    fn summary(&self) -> String {
        let mut overdue = 0;
        let mut failed = 0;
        for entry in &self.entries {
            overdue += entry.overdue_count();
            failed += entry.count(FindingKind::OpenFailures);
        }

        let mut lines = vec![match self.open_count() {
            0 => "No incident is open.".to_owned(),
            open if overdue + failed == 0 => format!("Open: {}.", counted(open, "incident")),
            open => format!("Open: {}, with {}.", counted(open, "incident"), totals(overdue, failed)),
        }];

        let events = self
            .events
            .iter()
            .filter(|(kind, _)| !kind.is_overdue() && **kind != EventKind::Recovered);
        let events: Vec<String> = events
            .map(|(kind, count)| format!("{} {}", thousands(*count), word(*kind)))
            .collect();
        if !events.is_empty() {
            lines.push(format!("Since the last message: {}.", events.join(", ")));
        }

        lines.extend(self.repair());
        lines.extend(self.resumption());
        lines.join("\n")
    }

    /// The one command for all paused tasks, if several have overdue work. It asks before it acts, because other tasks
    /// may be paused on purpose.
    fn resumption(&self) -> Option<String> {
        let findings = self.entries.iter().flat_map(|entry| &entry.observation.findings);
        let paused = findings.filter(|finding| finding.cause.as_deref() == Some("paused"));
        let resume = command(&self.namespace, "task resume", "", " --status paused");
        (paused.count() > 1).then(|| format!("To resume every paused task: {resume}"))
    }

    /// The one command for all runs that a retry can help, if there are several.
    fn repair(&self) -> Option<String> {
        let findings = self.entries.iter().flat_map(|entry| &entry.observation.findings);
        let retryable: Vec<&HealthFinding> = findings
            .filter(|finding| matches!(finding.kind, FindingKind::Overdue | FindingKind::OpenFailures))
            .filter(|finding| finding.reason.is_some() && finding.cause.as_deref() != Some("in_doubt"))
            .collect();
        if retryable.iter().map(|finding| finding.count).sum::<u64>() < 2 {
            return None;
        }

        let command = self.retry_command.as_ref()?;
        if retryable.iter().any(|finding| finding.at_most_once) {
            return Some(format!(
                "Some runs must not be sent twice, so check them first: {command} --dry-run"
            ));
        }
        Some(format!("To retry all of it now: {command}"))
    }
}

fn totals(overdue: u64, failed: u64) -> String {
    let parts = [(overdue, "overdue"), (failed, "failed")].into_iter();
    let parts = parts.filter(|(count, _)| *count > 0);
    let parts: Vec<String> = parts
        .map(|(count, word)| format!("{} {word}", thousands(count)))
        .collect();
    parts.join(", ")
}
