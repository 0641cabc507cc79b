//! Gives each incident a key, by which a pager opens one alert for it and resolves that alert later.
//!
//! The mailbox of a pager or a webhook stores a [`Page`] for each incident that is open, or that has news to send. Each
//! notice updates the pages. A page is resolved as soon as a notice no longer lists its incident as open, and is
//! removed once that has been sent.
//!
//! For example, a shop goes down, and the mailbox gets an open page. An edit moves the shop's task to another target,
//! and the page keeps its key, because it is about the same task. The all-clear resolves the page.

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::features::alerts::channel::ChannelKind;
use crate::features::alerts::message::AlertMessage;
use crate::features::alerts::rows::Mailbox;

/// Maximum number of pages in a mailbox: more than twice the incidents that a log has room for.
const PAGES_MAX: usize = 240;
const SUBJECTS_MAX: usize = 32;
const SUMMARY_BYTES_MAX: usize = 400;
const DETAILS_BYTES_MAX: usize = 2_000;

/// Variants are stored by position, so add new ones only at the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PageState {
    Open,
    Resolved,
    /// Something has happened that leaves xcron nothing to watch, such as a lost run. No all-clear follows.
    Happened,
}

impl PageState {
    /// The state's name in a webhook's message.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Open => "open",
            Self::Resolved => "resolved",
            Self::Happened => "happened",
        }
    }
}

/// What a pager knows, or is about to be told, of one incident. Stored, so the encoding is frozen.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Page {
    pub(super) key: u64,
    pub(super) state: PageState,
    pub(super) is_unsent: bool,
    /// Hashes of the incident's subject, and then of the subjects of its parts.
    pub(super) subjects: Vec<u64>,
    /// One line. Like `details`, it has users' text that is not escaped yet.
    pub(super) summary: String,
    /// The incident's paragraph of the notice. Empty once it has been sent.
    pub(super) details: String,
}

/// An incident that a notice lists, and does not call resolved.
#[derive(Clone, Debug)]
pub(super) struct ListedIncident {
    /// See [`Page::subjects`]. Never empty.
    pub(super) subjects: Vec<u64>,
    /// When it began, if it has only [happened](PageState::Happened). `None` means that the incident is open.
    pub(super) happened_ms: Option<u64>,
    pub(super) is_news: bool,
    pub(super) summary: String,
    pub(super) details: Vec<String>,
}

/// Whether channels of this kind get the keys of incidents.
pub fn gets_pages(kind: ChannelKind) -> bool {
    matches!(kind, ChannelKind::Pagerduty | ChannelKind::Webhook)
}

impl Page {
    /// The page of an incident that no mailbox tracks. `name` identifies the incident.
    pub fn untracked(name: &str, state: PageState, summary: &str, details: &str) -> Self {
        Self {
            key: xxh3_64(name.as_bytes()),
            state,
            is_unsent: true,
            subjects: Vec::new(),
            summary: summary.to_owned(),
            details: details.to_owned(),
        }
    }

    /// The key as a pager gets it.
    pub(super) fn shown_key(&self) -> String {
        format!("xcron-{:016x}", self.key)
    }

    fn of(incident: &ListedIncident, key: u64, is_unsent: bool) -> Self {
        // Only whole lines are kept, because a part of a command could do something else.
        let mut details = String::new();
        for line in incident.details.iter().filter(|_| is_unsent) {
            if details.len() + line.len() < DETAILS_BYTES_MAX {
                details.push_str(line);
                details.push('\n');
            }
        }

        Self {
            key,
            state: match incident.happened_ms {
                Some(_) => PageState::Happened,
                None => PageState::Open,
            },
            is_unsent,
            subjects: incident.subjects.iter().copied().take(SUBJECTS_MAX).collect(),
            summary: incident.summary[..incident.summary.floor_char_boundary(SUMMARY_BYTES_MAX)].to_owned(),
            details,
        }
    }

    fn mark_sent(&mut self) {
        self.is_unsent = false;
        self.details.clear();
    }
}

impl Mailbox {
    /// The pages that go with a new notice, which lists `incidents`. Bad news comes first.
    pub(super) fn pages_for(&self, incidents: &[ListedIncident]) -> Vec<Page> {
        let mut left_over = self.pages.clone();
        let continued = take_continued_pages(&mut left_over, incidents);
        // A notice without news is a reminder. It repeats every page, in case a person has closed the alert too early.
        let is_reminder = left_over.is_empty() && !incidents.iter().any(|incident| incident.is_news);

        let mut pages = Vec::new();
        for (incident, old) in incidents.iter().zip(continued) {
            let page = match old {
                Some(old) => Page::of(incident, old.key, old.is_unsent || incident.is_news || is_reminder),
                None => Page::of(incident, self.new_key(incident, &pages), true),
            };
            pages.push(page);
        }

        // A page that is not open is left only if its message could not be delivered.
        left_over.retain(|old| pages.iter().all(|page| page.key != old.key));
        for mut page in left_over {
            if page.state == PageState::Open {
                page.state = PageState::Resolved;
                page.is_unsent = true;
                page.details.clear();
            }
            pages.push(page);
        }
        pages.truncate(PAGES_MAX);
        pages
    }

    /// The key of an open incident depends on no time, so that it is found again after a restore from an older backup.
    /// Something that has only happened gets a key of its own, because its alert stays open, and would hide an outage.
    fn new_key(&self, incident: &ListedIncident, new_pages: &[Page]) -> u64 {
        let mut seed = self.id.row().order;
        seed.extend(incident.subjects[0].to_le_bytes());
        if let Some(happened_ms) = incident.happened_ms {
            seed.extend(happened_ms.to_le_bytes());
            return xxh3_64(&seed);
        }

        // An incident that has moved to another target still has the key of this one.
        let mut key = xxh3_64(&seed);
        while self.pages.iter().chain(new_pages).any(|page| page.key == key) {
            key = key.wrapping_add(1);
        }
        key
    }

    /// The key of the page that a pager gets next, unless that page completes the message. A pager takes one page in
    /// each request.
    pub fn next_page_unless_last(&self) -> Option<u64> {
        let mut unsent = self.pages.iter().filter(|page| page.is_unsent);
        let next = unsent.next()?;
        unsent.next().map(|_| next.key)
    }

    /// Records that the page with this `key` was sent, or all pages if it is `None`.
    pub(super) fn mark_pages_sent(&mut self, key: Option<u64>) {
        for page in &mut self.pages {
            if key.is_none_or(|key| key == page.key) {
                page.mark_sent();
            }
        }
        self.pages
            .retain(|page| page.is_unsent || page.state == PageState::Open);
    }
}

/// Removes from `pages`, and returns for each incident, the open page that it continues.
///
/// That is the page with the incident's own subject. Otherwise it is one with a part in common, because an incident
/// changes its subject when its task is moved or deleted.
fn take_continued_pages(pages: &mut Vec<Page>, incidents: &[ListedIncident]) -> Vec<Option<Page>> {
    let has_same_subject: fn(&[u64], &[u64]) -> bool = |old, new| old.first() == new.first();
    let has_common_part: fn(&[u64], &[u64]) -> bool = |old, new| old.iter().any(|subject| new.contains(subject));

    let mut continued = vec![None; incidents.len()];
    for is_related in [has_same_subject, has_common_part] {
        for (incident, found) in incidents.iter().zip(&mut continued) {
            if found.is_some() || incident.happened_ms.is_some() {
                continue;
            }
            let is_match =
                |page: &Page| page.state == PageState::Open && is_related(&page.subjects, &incident.subjects);
            *found = pages.iter().position(is_match).map(|index| pages.remove(index));
        }
    }
    continued
}

impl AlertMessage {
    /// Attaches pages to a notice that is about to be sent. Does nothing to any other message.
    ///
    /// A message may be sent through another node, and its encoding is frozen. So the pages travel in a field of the
    /// notice's dummy event that is otherwise empty.
    pub fn attach_pages(&mut self, pages: &[Page]) {
        if self.notice().is_some() && !pages.is_empty() {
            self.events.samples[0].timezone = Some(serde_json::to_string(pages).expect("plain structs always encode"));
        }
    }

    pub(super) fn pages(&self) -> Vec<Page> {
        let attached = self.notice().and_then(|_| self.events.samples[0].timezone.as_deref());
        attached
            .and_then(|json| serde_json::from_str(json).ok())
            .unwrap_or_default()
    }
}

#[cfg(test)]
mod tests;
