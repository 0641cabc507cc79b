//! Writes the text of a notice: a title, a paragraph for each incident, and one with the totals and the repair.
//!
//! The text is not escaped yet, because that depends on the channel (`channel/text.rs`). Users' text is only kept from
//! beginning lines of its own.

use std::collections::{BTreeMap, BTreeSet};

use crate::features::alerts::channel::word;
use crate::features::alerts::incidents::entry::{EntryState, NameBudget, NoticeEntry, can_retry_help};
use crate::features::alerts::incidents::observation::Observations;
use crate::features::alerts::incidents::totals::totals;
use crate::features::alerts::message::EventKind;
use crate::features::alerts::paging::ListedIncident;
use crate::features::overdue::item::command;
use xcron_types::health::{FindingKind, HealthFinding};
use xcron_types::text::{counted, thousands};

/// The number of incidents that get a whole paragraph. The others get only a heading.
const DETAILED_MAX: usize = 8;
/// Maximum numbers of task ids in the lists of a whole notice.
const NEW_TASKS_MAX: usize = 200;
const FURTHER_TASKS_MAX: usize = 64;
/// Maximum number of task ids in each list of a page.
const PAGE_TASKS_MAX: usize = 20;
/// Maximum number of commands in the summary, which is never shortened.
const BULK_COMMANDS_MAX: usize = 4;

/// A message about all incidents of one mailbox.
#[derive(Debug)]
pub struct Notice {
    entries: Vec<NoticeEntry>,
    namespace: String,
    retry_command: Option<String>,
    /// Whether the notice was written from what the namespace's own tokens may see.
    pub(crate) is_for_team: bool,
    /// The number of events of each kind since the previous notice.
    events: BTreeMap<EventKind, u64>,
    now_ms: u64,
}

impl Notice {
    /// `events` counts the events of each kind since the previous notice.
    pub(super) fn new(
        mut entries: Vec<NoticeEntry>,
        observations: Observations,
        events: BTreeMap<EventKind, u64>,
        now_ms: u64,
    ) -> Self {
        entries.sort_by_key(NoticeEntry::sort_key);
        Self {
            entries,
            is_for_team: !observations.covers_cluster,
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
        let mut paragraphs = vec![format!("xcron: {}", self.title())];
        let mut budget = NameBudget {
            new_tasks: NEW_TASKS_MAX,
            further_tasks: FURTHER_TASKS_MAX,
        };
        for (index, entry) in self.entries.iter().enumerate() {
            let mut lines = entry.heading(&self.namespace, &mut budget, self.now_ms);
            if index < DETAILED_MAX {
                lines.extend(entry.details(&self.namespace));
            }
            paragraphs.push(lines.join("\n"));
        }

        paragraphs.push(self.summary());
        paragraphs.join("\n\n")
    }

    /// The incidents that are not over, each with a paragraph that stands alone.
    pub(crate) fn listed_incidents(&self) -> Vec<ListedIncident> {
        let mut incidents = Vec::new();
        for entry in self.entries.iter().filter(|entry| !entry.state.has_ended()) {
            let mut budget = NameBudget {
                new_tasks: PAGE_TASKS_MAX,
                further_tasks: PAGE_TASKS_MAX,
            };
            let mut details = entry.heading(&self.namespace, &mut budget, self.now_ms);
            details.extend(entry.details(&self.namespace));

            incidents.push(ListedIncident {
                subjects: entry.subject_hashes(),
                happened_ms: if entry.is_open() { None } else { entry.began_ms() },
                is_news: entry.is_news(),
                summary: entry.title(&self.namespace),
                details,
            });
        }
        incidents
    }

    /// The notice's title, such as `backup failed at db:9000 (timeout); and 2 more`.
    fn title(&self) -> String {
        let Some(first) = self.entries.iter().find(|entry| entry.state != EntryState::Cleared) else {
            return "all clear".to_owned();
        };

        // If the channel already knows all about the first incident, also name the first one that has changed.
        let mut parts = vec![first.title(&self.namespace)];
        if !first.is_news()
            && let Some(news) = self.entries.iter().find(|entry| entry.is_news())
        {
            parts.push(news.title(&self.namespace));
        }

        let unnamed = self.entries.len() - parts.len();
        if unnamed > 0 {
            parts.push(format!("and {unnamed} more"));
        }
        parts.join("; ")
    }

    /// The last paragraph: the totals of all incidents, and the commands that repair several at once.
    fn summary(&self) -> String {
        let findings: Vec<&HealthFinding> = self.entries.iter().flat_map(NoticeEntry::findings).collect();
        let totals = totals(&findings);
        let mut lines = vec![match self.open_count() {
            0 => "No incident is open.".to_owned(),
            open if totals.is_empty() => format!("Open: {}.", counted(open, "incident")),
            open => format!("Open: {}, with {totals}.", counted(open, "incident")),
        }];
        lines.extend(self.recent_events_line());

        // A command acts on one namespace.
        let mut commands = Vec::new();
        let mut advised = BTreeSet::new();
        for namespace in findings.iter().filter_map(|finding| finding.namespace.as_deref()) {
            if advised.insert(namespace) {
                let mut own = findings.clone();
                own.retain(|finding| finding.namespace.as_deref() == Some(namespace));
                commands.extend(self.bulk_retry_advice(namespace, &own));
                commands.extend(bulk_resume_advice(namespace, &own));
            }
        }
        lines.extend(commands.into_iter().take(BULK_COMMANDS_MAX));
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

    /// The line that suggests one command for all runs of a namespace that a retry can help. `None` if there are fewer
    /// than two such runs, or if no single command selects the rule's tasks.
    fn bulk_retry_advice(&self, namespace: &str, findings: &[&HealthFinding]) -> Option<String> {
        let retryable = || findings.iter().filter(|finding| can_retry_help(finding));
        if retryable().map(|finding| finding.count).sum::<u64>() < 2 {
            return None;
        }

        let retry = if namespace == self.namespace {
            self.retry_command.clone()?
        } else {
            command(namespace, "task retry", "", " --all")
        };

        if retryable().any(|finding| finding.at_most_once) {
            Some(format!(
                "Some runs must not be sent twice, so check them first: {retry} --dry-run"
            ))
        } else if retryable().any(|finding| finding.kind == FindingKind::OpenFailures) {
            Some(format!("To retry all of it now: {retry}"))
        } else {
            Some(format!("Optional, to retry all of it now: {retry}"))
        }
    }
}

/// The one command for all paused tasks, if several have overdue work. It asks before it acts, because other tasks may
/// be paused on purpose.
fn bulk_resume_advice(namespace: &str, findings: &[&HealthFinding]) -> Option<String> {
    let paused = findings
        .iter()
        .filter(|finding| finding.cause.as_deref() == Some("paused"));
    let resume = command(namespace, "task resume", "", " --status paused");
    (paused.count() > 1).then(|| format!("To resume every paused task: {resume}"))
}
