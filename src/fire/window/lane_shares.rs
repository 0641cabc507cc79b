//! Limits each namespace's share of a window's lanes. A lane holds the timers of one flow.
//!
//! Lanes with waiting fires use memory, so a namespace with many hanging or paused flows could fill the window. Beyond
//! its share, fires that cannot start at once are dropped from memory. They stay in the due index, and are reloaded
//! from a position saved for the namespace.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::window::scan::{Refill, after};
use crate::window::{DuePosition, Phase, Ticket, Window, Work};
use xcron_core::apply::DueEntry;
use xcron_core::share::FairShare;
use xcron_core::target::Target;
use xcron_runtime::fast_map::FastMap;
use xcron_types::id::TaskKey;

/// Number of lanes (in-memory timer queues, one per flow) that a namespace may always have, however many other
/// namespaces use.
const LANES_MIN: usize = 16;
/// Divides a window's capacity in entries to give the number of lanes (timer queues, one per flow) that all namespaces
/// may have together. A lane with waiting runs needs about three entries, so a quarter of the window stays free for
/// scans of the due index.
const ENTRIES_PER_LANE: usize = 4;
/// Runs are dropped from memory when their namespace has too many flows waiting. At this interval, in milliseconds, a
/// few are reloaded even though the namespace still has no room, because their targets may be healthy.
const PROBE_MS: u64 = 1_000;
const PROBE_ROWS: usize = 16;

#[derive(Debug, Default)]
pub(super) struct LaneShares {
    /// The lanes (timer queues, one per flow) that count towards a namespace's limit on lanes, each with its namespace.
    admitted: FastMap<Target, Arc<str>>,
    lanes: FairShare<Arc<str>>,
    dropped: BTreeMap<Arc<str>, DroppedRuns>,
    /// When runs that were dropped from memory were last reloaded, for any namespace. The time is kept after a
    /// namespace's reload ends, so that runs which are dropped again also wait for `PROBE_MS`.
    reloaded_ms: u64,
}

/// Positions in the due index from which to reload the runs that were dropped from memory because their namespace had
/// too many lanes (timer queues, one per flow).
#[derive(Debug, Default)]
struct DroppedRuns {
    /// Position of the earliest run that was dropped from memory. The next pass of reloading starts here.
    earliest: Option<DuePosition>,
    /// The current pass's resume position and exclusive end time.
    pass: Option<(DuePosition, u64)>,
    reloaded_ms: u64,
}

impl LaneShares {
    /// Stops counting a lane (one flow's timer queue) towards its namespace's limit on lanes. Called once the
    /// dispatcher holds none of the lane's runs.
    pub(super) fn leave(&mut self, lane: Target) {
        if let Some(namespace) = self.admitted.remove(&lane) {
            self.lanes.remove(&namespace, 1);
        }
    }

    /// Returns how many of a lane's entries the dispatcher may hold at once, regardless of how many lanes other
    /// namespaces have. Returns 0 if the lane's namespace is not known yet.
    pub(super) fn taken_max(&self, lane: Target, entries_max: usize) -> usize {
        let own = self.admitted.get(&lane).map(|namespace| self.lanes.held_by(namespace));
        own.map_or(0, |own| entries_max / (8 * own * self.lanes.holders().div_ceil(2)))
    }

    /// Returns the namespace's current and maximum number of lanes. The maximum is half of what other namespaces leave
    /// free.
    fn share(&self, namespace: &Arc<str>, entries_max: usize) -> (usize, usize) {
        let left = self.lanes.left_for(namespace, entries_max / ENTRIES_PER_LANE);
        (self.lanes.held_by(namespace), (left / 2).max(LANES_MIN))
    }

    /// Returns how many more lanes (timer queues, one per flow) the namespace may have. `None` if that is too few to
    /// justify scanning the due index for the runs that were dropped from memory.
    fn room(&self, namespace: &Arc<str>, entries_max: usize) -> Option<usize> {
        let (lanes, lanes_max) = self.share(namespace, entries_max);
        let room = lanes_max.saturating_sub(lanes);
        (room >= lanes_max / 4).then_some(room)
    }

    /// The earliest position in the due index that may hold a run which was dropped from memory because its namespace
    /// had too many lanes. Such a run is still stored, and a later scan reads it again.
    pub(super) fn oldest(&self) -> Option<DuePosition> {
        let of = |dropped: &DroppedRuns| dropped.earliest.into_iter().chain(dropped.pass.map(|(at, _)| at));
        self.dropped.values().flat_map(of).min()
    }
}

impl Window {
    /// Counts the lane (one flow's timer queue) towards its namespace's limit on lanes. Returns `false` if the limit is
    /// reached; the caller must then pass the lane's queued fires to [`Self::drop_waiting`].
    pub fn admit(&mut self, lane: Target, namespace: &Arc<str>) -> bool {
        if self.lane_shares.admitted.contains_key(&lane) || !self.lanes.has_taken(lane) {
            return true;
        }

        let (lanes, lanes_max) = self.lane_shares.share(namespace, self.entries_max);
        if lanes >= lanes_max {
            return false;
        }

        self.lane_shares.admitted.insert(lane, namespace.clone());
        self.lane_shares.lanes.add(namespace.clone(), 1);
        self.lanes.forget_quota(lane);
        true
    }

    /// Remembers a queued fire's position, so that it can be dropped now and reloaded from the due index later. The
    /// caller must still release the ticket.
    pub fn drop_waiting(&mut self, ticket: &Ticket, namespace: &Arc<str>) {
        let Some(busy) = self.busy.get(&ticket.work) else {
            return;
        };

        if busy.ticket == *ticket && busy.phase == Phase::Queued {
            let shares = &mut self.lane_shares;
            let dropped = shares.dropped.entry(namespace.clone()).or_insert(DroppedRuns {
                reloaded_ms: shares.reloaded_ms,
                ..DroppedRuns::default()
            });

            // The earliest position is enough, because the reload scans onwards from there.
            let position = (busy.at_ms, ticket.work.key);
            if dropped.earliest.is_none_or(|earliest| position < earliest) {
                dropped.earliest = Some(position);
            }
        }
    }

    /// Whether some namespace has runs that were dropped from memory for lack of room, and now has room to reload them.
    pub(super) fn can_read_dropped(&self) -> bool {
        let has_room = |namespace: &Arc<str>| self.lane_shares.room(namespace, self.entries_max).is_some();
        self.lane_shares.dropped.keys().any(has_room)
    }

    /// Begins to reload runs that were dropped from memory for lack of room. Returns the namespace that has waited
    /// longest, and the range of the due index that the caller must read and pass to `end_dropped`. `None` if no reload
    /// is due.
    pub fn begin_dropped(&mut self, now_ms: u64) -> Option<(Arc<str>, Refill)> {
        // A namespace without room still reloads a few runs now and then, because their targets may be healthy.
        let candidates = self.lane_shares.dropped.iter().filter_map(|(namespace, dropped)| {
            let room = self.lane_shares.room(namespace, self.entries_max);
            let is_due = room.is_some() || now_ms.abs_diff(dropped.reloaded_ms) >= PROBE_MS;
            is_due.then(|| (dropped.reloaded_ms, namespace.clone(), room))
        });
        // The tuples sort by the time of the last reload.
        let (_, namespace, room) = candidates.min()?;

        let dropped = self.lane_shares.dropped.get_mut(&namespace)?;
        dropped.reloaded_ms = now_ms;
        self.lane_shares.reloaded_ms = now_ms;

        // Continue the pass in progress, or start one at the earliest dropped run.
        let (from, to_ms) = match dropped.pass {
            Some(pass) => pass,
            None => (dropped.earliest.take()?, self.taken_to_ms + 1),
        };
        dropped.pass = Some((from, to_ms));

        let refill = Refill {
            from,
            to_ms,
            limit: room.unwrap_or(0).clamp(PROBE_ROWS, super::scan::ROWS_MAX),
            stopped_at: None,
        };
        Some((namespace, refill))
    }

    /// Finishes a reload started by `begin_dropped`, by adding the `entries` read from the due index to the window. The
    /// index cannot be filtered by namespace, so some entries may already be in the window.
    pub fn end_dropped(&mut self, namespace: &str, refill: Refill, entries: &[(u64, TaskKey, DueEntry)]) {
        let Some(dropped) = self.lane_shares.dropped.get_mut(namespace) else {
            return;
        };

        // The pass continues if the read has stopped early or filled its page.
        let mut resume_at = refill.stopped_at;
        if resume_at.is_none() && entries.len() >= refill.limit {
            resume_at = entries.last().map(|(at_ms, key, _)| after((*at_ms, *key)));
        }
        dropped.pass = resume_at.map(|position| (position, refill.to_ms));
        if dropped.pass.is_none() && dropped.earliest.is_none() {
            self.lane_shares.dropped.remove(namespace);
        }

        for &(at_ms, key, entry) in entries {
            // Skip a timer that the dispatcher already holds, or that is waiting for its task to be released.
            if let Some(busy) = self.busy.get(&Work::of(key, entry)) {
                let is_dispatched = busy.at_ms == at_ms && !busy.cancelled;
                if is_dispatched || busy.again.iter().any(|(again_ms, _)| *again_ms == at_ms) {
                    continue;
                }
            }
            self.hold((at_ms, key), entry);
        }
    }
}
