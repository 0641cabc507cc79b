//! The history of a task: its attempts, and the outcomes that no longer fit into its state.
//!
//! The state has the newest outcomes. When there are too many, the oldest of them become a page, which is a row of its own. So
//! a fire rewrites a few outcomes only, however long the history is. `core/apply/archive.rs` makes and removes the pages.

use serde::{Deserialize, Serialize};

use crate::reason::Reason;
use crate::task::fire::FireKey;
use crate::task::outcome::Outcome;
use xcron_types::id::NodeId;
use xcron_types::limits::{HISTORY_FIRES, HISTORY_MS, HISTORY_PAGE_OUTCOMES};

/// One attempt of a fire. Stored: append-only.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AttemptRecord {
    pub fire: FireKey,
    /// Number of the attempt in its fire, from 1.
    pub number: u16,
    /// When it ended, in milliseconds since the Unix epoch.
    pub at_ms: u64,
    pub took_ms: u64,
    /// The node that made it.
    pub node: NodeId,
    /// The leadership under which it was made.
    pub generation: u64,
    /// The target's answer, or why there was none.
    pub reason: Reason,
    /// Whether a byte of the request may have been sent.
    pub is_sent: bool,
    /// The entry of the group's log that has recorded it; 0 if that is unknown. It is stored apart from the other fields.
    #[serde(skip)]
    pub log_index: u64,
}

impl AttemptRecord {
    /// The log indexes of attempts; `None` if none is known.
    pub fn log_indexes(attempts: &[Self]) -> Option<Vec<u64>> {
        let indexes = attempts.iter().map(|attempt| attempt.log_index);
        indexes.clone().any(|index| index != 0).then(|| indexes.collect())
    }

    /// The reverse of [`Self::log_indexes`].
    pub fn with_log_indexes(mut attempts: Vec<Self>, indexes: Option<Vec<u64>>) -> Vec<Self> {
        for (attempt, index) in attempts.iter_mut().zip(indexes.into_iter().flatten()) {
            attempt.log_index = index;
        }
        attempts
    }
}

/// A stored part of the history. Both lists begin with the oldest.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryPage {
    /// Exactly `HISTORY_PAGE_OUTCOMES`.
    pub outcomes: Vec<Outcome>,
    pub attempts: Vec<AttemptRecord>,
}

/// How much of its history a task keeps. Pages are removed as a whole, when a new one is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryLimit {
    /// How far it reaches back, in milliseconds.
    pub ms: u64,
    /// Number of outcomes.
    pub fires: u32,
}

impl Default for HistoryLimit {
    fn default() -> Self {
        Self {
            ms: HISTORY_MS,
            fires: HISTORY_FIRES,
        }
    }
}

impl HistoryLimit {
    /// The default, if a client has stated it for a task that can finish. The default itself is not stored, so this
    /// one is a millisecond longer.
    pub(crate) const STATED_DEFAULT: Self = Self {
        ms: HISTORY_MS + 1,
        fires: HISTORY_FIRES,
    };

    /// Whether a client has set it. A finished task is then kept for that long.
    pub(crate) fn is_stated(self) -> bool {
        self != Self::default()
    }

    pub fn pages(self) -> u32 {
        let pages = (self.fires as usize).div_ceil(HISTORY_PAGE_OUTCOMES);
        u32::try_from(pages).unwrap_or(u32::MAX)
    }
}

/// The stored pages of a task have the numbers from `first` to before `end`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryPages {
    pub first: u32,
    pub end: u32,
}

impl HistoryPages {
    pub fn count(self) -> u32 {
        self.end - self.first
    }
}
