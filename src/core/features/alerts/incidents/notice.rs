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

const MINUTE_MS: u64 = 60_000;

/// The number of incidents that get a paragraph. The others are only named.
const DETAILED_MAX: usize = 8;
const FINDINGS_SHOWN_MAX: usize = 4;
const LINE_CHARS_MAX: usize = 400;
const RESPONSE_LINES_MAX: usize = 6;
/// The `flags` of a [`command`] that has none.
const NO_FLAGS: &str = "";

/// How a notice shows an incident.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EntryState {
    New,
    Worse,
    /// The incident is still open, and has no news.
    Unchanged,
    /// Something has happened, and has left nothing to do.
    Transient,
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
    pub(super) has_unmatched_runs: bool,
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
        matches!(self.state, EntryState::New | EntryState::Worse | EntryState::Unchanged)
    }

    /// Whether the incident has ended for this rule, although work is still unfinished.
    fn is_no_longer_followed(&self) -> bool {
        self.state == EntryState::Cleared && self.has_unmatched_runs
    }

    /// Sorts tasks with periods first, then other recurring tasks, and cleared incidents last.
    fn importance_rank(&self) -> (bool, u8) {
        let rank = match self.subject {
            Subject::Task(_) if self.observation.has_periods() => 0,
            Subject::Task(_) => 1,
            Subject::HealthProblem(_) if self.observation.is_critical() => 2,
            Subject::Target(_) => 3,
            Subject::HealthProblem(_) | Subject::Others => 4,
        };
        (self.state == EntryState::Cleared, rank)
    }

    /// The sum of the counts of the incident's findings of this `kind`.
    fn total_of(&self, kind: FindingKind) -> u64 {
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
        self.total_of(FindingKind::Overdue)
            .saturating_sub(in_both.count() as u64)
    }

    /// Says in one line what the incident is about.
    fn headline(&self) -> String {
        // The name of the incident's subject, such as a task id or a host.
        let label = &self.label;
        if self.is_no_longer_followed() {
            // The work is still unfinished, but the alert rule has stopped matching its tasks.
            return format!("no longer followed: {label}");
        }
        if self.state == EntryState::Cleared {
            return format!("resolved: {label}");
        }

        if self.observation.findings.is_empty() {
            return self.headline_without_findings();
        }

        let failed = self.total_of(FindingKind::OpenFailures);
        match self.subject {
            // A problem's label is its description, which can change. The observation has the latest one.
            Subject::HealthProblem(_) => self.observation.label.clone(),
            Subject::Task(_) if failed > 0 => format!("{label} failed"),
            Subject::Task(_) => format!("{label} is overdue"),
            // These cover many tasks: those that call one host, or all that did not fit into the incident log.
            Subject::Target(_) | Subject::Others => format!("{label}: {}", totals(self.overdue_count(), failed)),
        }
    }

    /// The headline of an incident that the health report does not mention, so that only alert events describe it.
    fn headline_without_findings(&self) -> String {
        if self.state == EntryState::Unchanged && !self.observation.is_ongoing() {
            format!("probably over: {}", self.label)
        } else if self.last_event.is_empty() {
            self.label.clone()
        } else {
            self.last_event.clone()
        }
    }

    /// The incident's paragraph in a notice: its status, its findings, the receiver's response, and where to learn
    /// more.
    fn paragraph(&self, namespace: &str, now_ms: u64) -> String {
        let mut lines = vec![self.status_line(now_ms)];

        for finding in self.shown_findings() {
            lines.extend(self.finding_lines(finding, namespace));
        }
        lines.extend(self.observation.remark.clone());
        self.add_absent_nodes(&mut lines);
        self.add_quoted_response(&mut lines);
        self.add_diagnostic_commands(&mut lines, namespace);

        lines.dedup();
        lines.join("\n")
    }

    /// Adds a line for each node that does not respond, if its address is known.
    fn add_absent_nodes(&self, lines: &mut Vec<String>) {
        for (node, address) in &self.observation.absent_nodes {
            if !address.is_empty() {
                lines.push(format!("Node {node} at {address} does not respond"));
            }
        }
    }

    /// Quotes the last lines of the receiver's response, because a job's output ends with the cause of its failure.
    fn add_quoted_response(&self, lines: &mut Vec<String>) {
        let response: Vec<&str> = self.response_to_quote().trim().lines().collect();
        let omitted = response.len().saturating_sub(RESPONSE_LINES_MAX);
        for line in &response[omitted..] {
            lines.push(format!("| {line}"));
        }
    }

    /// Suggests commands that show more: about a task that no finding explains, and about a problem of the cluster.
    fn add_diagnostic_commands(&self, lines: &mut Vec<String>, namespace: &str) {
        let findings = &self.observation.findings;
        if let Subject::Task(id) = &self.subject
            && findings.is_empty()
            && self.state != EntryState::Cleared
        {
            lines.push(format!("See: {}", command(namespace, "task explain", id, NO_FLAGS)));
        }
        if findings.iter().any(|finding| finding.kind == FindingKind::Cluster) {
            lines.push("See: xcron cluster status".to_owned());
        }
    }

    /// The first line of the incident's paragraph, such as `New: backup failed`. Ages are in whole minutes, and at
    /// least one.
    fn status_line(&self, now_ms: u64) -> String {
        let age_minutes = now_ms.saturating_sub(self.began_ms) / MINUTE_MS;
        let age = duration(age_minutes.max(1) * MINUTE_MS);

        match self.state {
            EntryState::New => format!("New: {}", self.headline()),
            EntryState::Worse => format!("Worse, open for {age}: {}", self.headline()),
            EntryState::Unchanged if self.observation.is_ongoing() => format!("Open for {age}: {}", self.headline()),
            // Nothing was seen that needs fixing. But the incident has not been quiet for long enough, or part of the
            // health report could not be read.
            EntryState::Unchanged => format!("Not confirmed as over yet: {}", self.label),
            // A one-off event that has left nothing to fix, such as a skipped run.
            EntryState::Transient => format!("Happened: {}", self.headline()),
            EntryState::Cleared if self.has_unmatched_runs => format!(
                "No longer followed: {}. Work is still unfinished, but this rule does not match its tasks",
                self.label
            ),
            EntryState::Cleared => format!("Resolved: {}", self.label),
        }
    }

    fn response_to_quote(&self) -> &str {
        if !self.response.is_empty() {
            return &self.response;
        }

        // The excerpt of an overdue event is xcron's own text, which the findings repeat.
        match &self.observation.event {
            Some(event) if !event.kind.is_overdue() => &event.excerpt,
            _ => "",
        }
    }

    /// Picks the health report's findings for the incident's paragraph, without repetitions.
    fn shown_findings(&self) -> Vec<&HealthFinding> {
        let mut shown = Vec::new();
        for finding in &self.observation.findings {
            if !self.is_redundant(finding, &shown) && shown.len() < FINDINGS_SHOWN_MAX {
                shown.push(finding);
            }
        }
        shown
    }

    /// Whether `finding` adds too little to those that are already `shown`.
    fn is_redundant(&self, finding: &HealthFinding, shown: &[&HealthFinding]) -> bool {
        if matches!(self.subject, Subject::HealthProblem(_)) {
            return shown.iter().any(|other| other.message == finding.message);
        }

        // A finding without a task only sums up the runs of further tasks, so it is shown only as the first.
        if finding.task.is_none() {
            return !shown.is_empty();
        }
        // Each cause needs another command, so show one example of each.
        shown.iter().any(|other| other.cause == finding.cause)
    }

    /// Describes one finding of the health report in a notice to `namespace`: its message, its target, and the commands
    /// that fix it. Each of these lines is left out if it does not apply.
    fn finding_lines(&self, finding: &HealthFinding, namespace: &str) -> Vec<String> {
        let mut lines = Vec::new();
        lines.extend(self.message_line(finding, namespace));
        lines.extend(self.target_line(finding));
        lines.extend(fix_command_line(finding));
        lines.extend(retry_if_not_done_line(finding, namespace));
        lines
    }

    /// The finding's message, prefixed by its namespace if that is not `notice_namespace`. `None` if the line would
    /// only repeat the incident's headline.
    fn message_line(&self, finding: &HealthFinding, notice_namespace: &str) -> Option<String> {
        let message = one_line(&finding.message, LINE_CHARS_MAX);
        if let Some(namespace) = &finding.namespace
            && namespace != notice_namespace
        {
            return Some(format!("Namespace {namespace}: {message}"));
        }

        // A health problem's headline is its label: the first sentence of its message, without the full stop.
        let headline = &self.observation.label;
        if message.trim_end_matches('.') == headline.as_str() {
            return None;
        }
        Some(message)
    }

    /// A line such as `Target: shop.example:8443`, if the incident is about one task and the finding names its target.
    fn target_line(&self, finding: &HealthFinding) -> Option<String> {
        if !matches!(self.subject, Subject::Task(_)) {
            return None;
        }
        let target = finding.target.as_deref()?;
        let host = target.split_once("://").map_or(target, |(_scheme, host)| host);
        Some(format!("Target: {host}"))
    }
}

/// A line with the shell command that fixes `finding`, if it has one.
fn fix_command_line(finding: &HealthFinding) -> Option<String> {
    let fix = finding.command.as_deref()?;
    // Rendering for a chat later breaks up every `://` to prevent link previews, which would corrupt the command. So
    // write it as `:''//`. A shell drops the empty quotes, and reads `://` again.
    let pasteable = fix.replace("://", ":''//");
    Some(format!("Run: {}", one_line(&pasteable, LINE_CHARS_MAX)))
}

/// A line with the command that retries a run in doubt, if `finding` is about one. Such a run may have done its work,
/// so the line asks the user to check that first.
fn retry_if_not_done_line(finding: &HealthFinding, namespace: &str) -> Option<String> {
    if finding.cause.as_deref() != Some("in_doubt") {
        return None;
    }
    let task = finding.task.as_ref()?;
    let run_id = finding.fire_id.as_ref()?;

    let retry = command(namespace, "task retry", task, NO_FLAGS);
    Some(format!("If the work is not done: {retry} {run_id}"))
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
    /// Creates a notice with the most important incidents first. Of equally important ones, the changed come first.
    ///
    /// `events` counts the events of each kind since the previous notice.
    pub(super) fn new(
        mut entries: Vec<NoticeEntry>,
        observations: Observations,
        events: BTreeMap<EventKind, u64>,
        now_ms: u64,
    ) -> Self {
        entries.sort_by_key(|entry| (entry.importance_rank(), entry.state == EntryState::Unchanged));
        Self {
            entries,
            namespace: observations.namespace,
            retry_command: observations.retry_command,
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
        for entry in detailed {
            paragraphs.push(entry.paragraph(&self.namespace, self.now_ms));
        }

        if !others.is_empty() {
            let headlines: Vec<String> = others.iter().map(NoticeEntry::headline).collect();
            paragraphs.push(headlines.join("\n"));
        }
        paragraphs.push(self.summary());
        paragraphs.join("\n\n")
    }

    /// The notice's title, such as `backup failed; and 2 more`. It begins with the most important incident.
    fn title(&self) -> String {
        // Cleared incidents sort last, so if the first one is cleared, all are.
        let first = match self.entries.first() {
            Some(entry) if entry.state != EntryState::Cleared => entry,
            _ => return self.title_without_open_incidents(),
        };

        // If the channel already knows all about the first incident, also name the first one that has changed.
        let mut parts = vec![first.headline()];
        if first.state == EntryState::Unchanged
            && let Some(news) = self.entries.iter().find(|entry| entry.state != EntryState::Unchanged)
        {
            parts.push(news.headline());
        }

        let unnamed = self.entries.len() - parts.len();
        if unnamed > 0 {
            parts.push(format!("and {unnamed} more"));
        }
        parts.join("; ")
    }

    /// Says "all clear", unless an incident has ended only because the rule no longer matches its tasks.
    fn title_without_open_incidents(&self) -> String {
        match self.entries.iter().find(|entry| entry.is_no_longer_followed()) {
            Some(entry) => entry.headline(),
            None => "all clear".to_owned(),
        }
    }

    /// The last paragraph: the totals of all incidents, and the commands that repair several at once.
    fn summary(&self) -> String {
        let mut overdue = 0;
        let mut failed = 0;
        for entry in &self.entries {
            overdue += entry.overdue_count();
            failed += entry.total_of(FindingKind::OpenFailures);
        }

        let mut lines = vec![match self.open_count() {
            0 => "No incident is open.".to_owned(),
            open if overdue + failed == 0 => format!("Open: {}.", counted(open, "incident")),
            open => format!("Open: {}, with {}.", counted(open, "incident"), totals(overdue, failed)),
        }];

        lines.extend(self.recent_events_line());
        lines.extend(self.bulk_retry_advice());
        lines.extend(self.bulk_resume_advice());
        lines.join("\n")
    }

    /// A line such as `Since the last message: 3 failed, 1 late.`, or `None` if there is no event to count.
    fn recent_events_line(&self) -> Option<String> {
        // Leave out overdue work, which the summary counts already, and recoveries, which need no attention.
        let mut counts = Vec::new();
        for (&kind, &count) in &self.events {
            if !kind.is_overdue() && kind != EventKind::Recovered {
                counts.push(format!("{} {}", thousands(count), word(kind)));
            }
        }

        if counts.is_empty() {
            return None;
        }
        Some(format!("Since the last message: {}.", counts.join(", ")))
    }

    /// The one command for all paused tasks, if several have overdue work. It asks before it acts, because other tasks
    /// may be paused on purpose.
    fn bulk_resume_advice(&self) -> Option<String> {
        let findings = self.entries.iter().flat_map(|entry| &entry.observation.findings);
        let paused = findings.filter(|finding| finding.cause.as_deref() == Some("paused"));
        let resume = command(&self.namespace, "task resume", "", " --status paused");
        (paused.count() > 1).then(|| format!("To resume every paused task: {resume}"))
    }

    /// The line that suggests one command for all runs that a retry can help. `None` if there are fewer than two such
    /// runs, or if no single command selects the rule's tasks.
    fn bulk_retry_advice(&self) -> Option<String> {
        let findings = self.entries.iter().flat_map(|entry| &entry.observation.findings);
        let retryable: Vec<&HealthFinding> = findings.filter(|finding| can_retry_help(finding)).collect();
        let run_count: u64 = retryable.iter().map(|finding| finding.count).sum();
        if run_count < 2 {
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

/// Whether a finding is about runs whose last attempt has failed, and that are not in doubt.
fn can_retry_help(finding: &HealthFinding) -> bool {
    let is_about_runs = matches!(finding.kind, FindingKind::Overdue | FindingKind::OpenFailures);
    let has_failure_reason = finding.reason.is_some();
    let is_in_doubt = finding.cause.as_deref() == Some("in_doubt");
    is_about_runs && has_failure_reason && !is_in_doubt
}

fn totals(overdue: u64, failed: u64) -> String {
    let parts = [(overdue, "overdue"), (failed, "failed")].into_iter();
    let parts = parts.filter(|(count, _)| *count > 0);
    let parts: Vec<String> = parts
        .map(|(count, word)| format!("{} {word}", thousands(count)))
        .collect();
    parts.join(", ")
}
