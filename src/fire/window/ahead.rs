//! Look-ahead queries on a window (a Raft group's earliest timers, held in memory): which tasks to prefetch, and how
//! many runs each lane (one flow's queue of timers) has at each upcoming due time.

use crate::window::{DuePosition, Window};
use xcron_core::apply::{DueEntry, TimerKind};
use xcron_core::target::Target;
use xcron_types::id::TaskKey;

/// Maximum number of entries that one call of `upcoming` examines, over all lanes.
const COUNTED_MAX: usize = 2_048;
const COUNTED_PER_LANE_MAX: usize = 1_024;

#[derive(Debug, Default)]
pub(super) struct Ahead {
    /// Exclusive end of the time range already handed out for prefetching.
    prepared_to_ms: u64,
    /// Entries due before `prepared_to_ms` that were added after that range was handed out.
    added: Vec<(u64, TaskKey, DueEntry)>,
}

/// Tasks to prefetch: the due index from `from_ms` on, plus the newly `added` entries that are due earlier.
#[derive(Debug, PartialEq, Eq)]
pub struct ToPrepare {
    pub from_ms: u64,
    pub added: Vec<(u64, TaskKey, DueEntry)>,
}

/// The number of first attempts that are due at one time in one lane (one flow's queue of timers).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UpcomingFires {
    pub lane: Target,
    pub at_ms: u64,
    pub count: usize,
    /// A sample task among these runs.
    pub key: TaskKey,
}

/// A timer in a lane (one flow's queue of timers).
struct LaneTimer {
    lane: Target,
    at_ms: u64,
    task: TaskKey,
    kind: TimerKind,
}

impl Window {
    pub(super) fn note_added(&mut self, (at_ms, key): DuePosition, entry: DueEntry) {
        let is_soon = at_ms < self.ahead.prepared_to_ms && at_ms > self.looked_ms;
        if is_soon && entry.kind == TimerKind::Fire && self.ahead.added.len() < self.entries_max {
            self.ahead.added.push((at_ms, key, entry));
        }
    }

    /// Returns the part of the range between `now_ms` and `to_ms` that still needs prefetching, and marks it as handed
    /// out. `None` if nothing is due in the range.
    pub(crate) fn begin_prepare(&mut self, now_ms: u64, to_ms: u64) -> Option<ToPrepare> {
        let from_ms = std::mem::replace(&mut self.ahead.prepared_to_ms, to_ms).max(now_ms + 1);
        let added = std::mem::take(&mut self.ahead.added);
        // `next_due_ms` ignores each lane (one flow's timers) that has handed out as many runs as it may. So while any
        // task is busy, assume that more may be due in the range.
        let may_have = self.end.0 < to_ms || !self.busy.is_empty() || self.next_due_ms().is_some_and(|ms| ms < to_ms);
        may_have.then_some(ToPrepare { from_ms, added })
    }

    /// Counts the in-memory runs whose first attempt is due after `now_ms` and before `to_ms`, grouped by lane and due
    /// time. A lane is the timer queue of one flow. Lanes that may not dispatch any more runs at present are skipped.
    ///
    /// The counts may be too low, because only a limited number of timers is examined.
    pub fn upcoming(&self, now_ms: u64, to_ms: u64) -> Vec<UpcomingFires> {
        let examined = self.timers_lane_by_lane(now_ms, to_ms).take(COUNTED_MAX);
        let first_attempts = examined.filter(|timer| timer.kind == TimerKind::Fire);

        let mut upcoming: Vec<UpcomingFires> = Vec::new();
        for timer in first_attempts {
            // A lane's timers are sorted by due time, so those of one time are adjacent.
            match upcoming.last_mut() {
                Some(last) if last.lane == timer.lane && last.at_ms == timer.at_ms => last.count += 1,
                _ => upcoming.push(UpcomingFires {
                    lane: timer.lane,
                    at_ms: timer.at_ms,
                    count: 1,
                    // One task serves as a sample, from which the caller can read where the runs are sent.
                    key: timer.task,
                }),
            }
        }
        upcoming
    }

    /// Yields a limited number of timers, due after `now_ms` and before `to_ms`, from each lane that may dispatch runs.
    fn timers_lane_by_lane(&self, now_ms: u64, to_ms: u64) -> impl Iterator<Item = LaneTimer> {
        self.lanes.dispatchable_before(to_ms).flat_map(move |lane| {
            let entries = self.lanes.between(lane, now_ms + 1, to_ms).take(COUNTED_PER_LANE_MAX);
            entries.map(move |((at_ms, task), entry)| LaneTimer {
                lane,
                at_ms,
                task,
                kind: entry.kind,
            })
        })
    }
}
