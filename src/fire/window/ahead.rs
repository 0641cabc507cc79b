//! What a window knows of the next seconds: which tasks to prepare, and how many fires each lane will have at once.

use crate::window::{DuePosition, Window};
use xcron_core::apply::{DueEntry, TimerKind};
use xcron_core::target::Target;
use xcron_types::id::TaskKey;

/// Most entries that are counted for one answer, and of one lane.
const COUNTED_MAX: usize = 2_048;
const COUNTED_PER_LANE_MAX: usize = 1_024;

#[derive(Debug, Default)]
pub(super) struct Ahead {
    /// The first instant that has not been given out to be prepared.
    prepared_to_ms: u64,
    /// Entries before it that were added since.
    added: Vec<(u64, TaskKey, DueEntry)>,
}

/// The entries whose tasks are to be prepared: those of the index from an instant on, and some that were added before it.
#[derive(Debug, PartialEq, Eq)]
pub struct ToPrepare {
    pub from_ms: u64,
    pub added: Vec<(u64, TaskKey, DueEntry)>,
}

/// The first attempts that one lane has at one instant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UpcomingFires {
    pub lane: Target,
    pub at_ms: u64,
    pub count: usize,
    /// One of their tasks.
    pub key: TaskKey,
}

impl Window {
    pub(super) fn note_added(&mut self, (at_ms, key): DuePosition, entry: DueEntry) {
        let is_soon = at_ms < self.ahead.prepared_to_ms && at_ms > self.looked_ms;
        if is_soon && entry.kind == TimerKind::Fire && self.ahead.added.len() < self.entries_max {
            self.ahead.added.push((at_ms, key, entry));
        }
    }

    /// What is due after `now_ms` and before `to_ms`, and has not been given out yet. `None` if the window knows that nothing is.
    pub fn begin_prepare(&mut self, now_ms: u64, to_ms: u64) -> Option<ToPrepare> {
        let from_ms = std::mem::replace(&mut self.ahead.prepared_to_ms, to_ms).max(now_ms + 1);
        let added = std::mem::take(&mut self.ahead.added);
        // A lane that has taken all it may does not tell its next due time.
        let may_have = self.end.0 < to_ms || !self.busy.is_empty() || self.next_due_ms().is_some_and(|ms| ms < to_ms);
        may_have.then_some(ToPrepare { from_ms, added })
    }

    /// The fires in memory after `now_ms` and before `to_ms`, of the lanes that are not behind.
    pub fn upcoming(&self, now_ms: u64, to_ms: u64) -> Vec<UpcomingFires> {
        let entries = self.lanes.before(to_ms).flat_map(|lane| {
            let of_lane = self.lanes.between(lane, now_ms + 1, to_ms).take(COUNTED_PER_LANE_MAX);
            of_lane.map(move |(at, entry)| (lane, at, entry))
        });
        let mut found: Vec<UpcomingFires> = Vec::new();
        let entries = entries.take(COUNTED_MAX);
        for (lane, (at_ms, key), _) in entries.filter(|(.., entry)| entry.kind == TimerKind::Fire) {
            match found.last_mut() {
                Some(last) if (last.lane, last.at_ms) == (lane, at_ms) => last.count += 1,
                _ => found.push(UpcomingFires {
                    lane,
                    at_ms,
                    count: 1,
                    key,
                }),
            }
        }
        found
    }
}
