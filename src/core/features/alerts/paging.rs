//! Gives each incident a key, by which a pager opens one alert for it and resolves that alert later.
//!
//! The mailbox of a pager or a webhook stores a [`IncidentPage`] for each incident that is open, or that has news to send. Each
//! notice updates the pages. A page is resolved as soon as a notice no longer lists its incident as open, and is
//! removed once that has been sent.
//!
//! For example, a shop goes down, and the mailbox gets an open page. An edit moves the shop's task to another target,
//! and the page keeps its key, because it is about the same task. The all-clear resolves the page.

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::features::alerts::channel::ChannelKind;
use crate::features::alerts::message::AlertMessage;

mod mailbox;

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

/// One incident's alert at a pager, sent or still to be sent. Stored, so the encoding is frozen.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IncidentPage {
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
pub(crate) struct ListedIncident {
    /// See [`IncidentPage::subjects`]. Never empty.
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

impl IncidentPage {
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

impl AlertMessage {
    /// Attaches pages to a notice that is about to be sent. Does nothing to any other message.
    ///
    /// A message may be sent through another node, and its encoding is frozen. So the pages travel in a field of the
    /// notice's dummy event that is otherwise empty.
    pub fn attach_pages(&mut self, pages: &[IncidentPage]) {
        if self.notice().is_some() && !pages.is_empty() {
            self.events.samples[0].timezone = Some(serde_json::to_string(pages).expect("plain structs always encode"));
        }
    }

    pub(super) fn pages(&self) -> Vec<IncidentPage> {
        let attached = self.notice().and_then(|_| self.events.samples[0].timezone.as_deref());
        attached
            .and_then(|json| serde_json::from_str(json).ok())
            .unwrap_or_default()
    }
}

#[cfg(test)]
mod tests;
