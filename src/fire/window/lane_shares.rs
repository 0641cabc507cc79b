//! Limits each namespace's share of a window's lanes. A lane holds the timers of one flow.
//!
//! Lanes with waiting runs use memory, so a namespace with many hanging or paused flows could fill the window. Beyond
//! its share, runs that cannot start at once are dropped from memory. They stay in the due index, and are reloaded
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
const FORCED_RELOAD_MS: u64 = 1_000;
const RELOAD_ROWS_MIN: usize = 16;

#[derive(Debug, Default)]
pub(super) struct LaneShares {
    /// The lanes (timer queues, one per flow) that count towards a namespace's limit on lanes, each with its namespace.
    admitted: FastMap<Target, Arc<str>>,
    lanes: FairShare<Arc<str>>,
    dropped: BTreeMap<Arc<str>, DroppedRuns>,
    /// When runs that were dropped from memory were last reloaded, for any namespace. The time is kept after a
    /// namespace's reload ends, so that runs which are dropped again also wait for `FORCED_RELOAD_MS`.
    last_reload_ms: u64,
}

/// Positions in the due index from which to reload the runs that were dropped from memory because their namespace had
/// too many lanes (timer queues, one per flow).
#[derive(Debug, Default)]
struct DroppedRuns {
    /// Position of the earliest run that was dropped from memory. The next pass of reloading starts here.
    next_pass_from: Option<DuePosition>,
    current_pass: Option<ReloadPass>,
    last_reload_ms: u64,
}

/// The unread part of one scan of the due index for a namespace's dropped runs. The scan is read page by page.
#[derive(Clone, Copy, Debug)]
struct ReloadPass {
    from: DuePosition,
    /// The exclusive end of the scan.
    to_ms: u64,
}

/// A namespace that may reload its dropped runs now. The field order sorts the one that has waited longest first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct ReloadCandidate {
    last_reload_ms: u64,
    namespace: Arc<str>,
    free_lanes: usize,
}

impl DroppedRuns {
    /// Returns the scan in progress, or starts one from the earliest dropped run to `last_ms`, inclusive. `None` if
    /// there is nothing to reload.
    fn continue_or_start_pass(&mut self, last_ms: u64) -> Option<ReloadPass> {
        if self.current_pass.is_none() {
            let from = self.next_pass_from.take()?;
            self.current_pass = Some(ReloadPass {
                from,
                to_ms: last_ms + 1,
            });
        }
        self.current_pass
    }

    /// Records that the scan in progress has read `page`, and found `timers` there. The scan ends after its last page.
    fn continue_after(&mut self, page: &Refill, timers: &[(u64, TaskKey, DueEntry)]) {
        self.current_pass = next_page_start(page, timers).map(|from| ReloadPass {
            from,
            to_ms: page.to_ms,
        });
    }

    /// Whether the reload has read its whole range, and no more runs were dropped meanwhile.
    fn are_all_reloaded(&self) -> bool {
        self.current_pass.is_none() && self.next_pass_from.is_none()
    }
}

impl LaneShares {
    /// Counts a lane towards its namespace's limit on lanes. Returns `false` instead if that limit is reached.
    fn try_add(&mut self, lane: Target, namespace: &Arc<str>, entries_max: usize) -> bool {
        let (lanes, lanes_max) = self.share(namespace, entries_max);
        if lanes >= lanes_max {
            return false;
        }

        self.admitted.insert(lane, namespace.clone());
        self.lanes.add(namespace.clone(), 1);
        true
    }

    /// Makes sure that the namespace's next pass of reloading covers the run at `position` in the due index.
    fn schedule_reload(&mut self, namespace: &Arc<str>, position: DuePosition) {
        // Inherit the time of the last reload, or runs that are dropped again would be reloaded in a tight loop.
        let dropped = self.dropped.entry(namespace.clone()).or_insert(DroppedRuns {
            last_reload_ms: self.last_reload_ms,
            ..DroppedRuns::default()
        });

        // The earliest position is enough, because the reload scans onwards from there.
        if dropped.next_pass_from.is_none_or(|earliest| position < earliest) {
            dropped.next_pass_from = Some(position);
        }
    }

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

    /// Chooses the namespace whose dropped runs are reloaded next: of those that may reload now, the one that has
    /// waited longest.
    ///
    /// A namespace may reload if it has enough free lanes, and otherwise every `FORCED_RELOAD_MS`. Its lanes may all be
    /// stuck on hanging receivers, while a dropped run for a healthy receiver could start without waiting in a lane.
    fn next_to_reload(&self, now_ms: u64, entries_max: usize) -> Option<ReloadCandidate> {
        let candidates = self.dropped.iter().filter_map(|(namespace, dropped)| {
            let free_lanes = self.room(namespace, entries_max);
            let may_reload = free_lanes.is_some() || now_ms.abs_diff(dropped.last_reload_ms) >= FORCED_RELOAD_MS;
            may_reload.then(|| ReloadCandidate {
                last_reload_ms: dropped.last_reload_ms,
                namespace: namespace.clone(),
                free_lanes: free_lanes.unwrap_or(0),
            })
        });
        candidates.min()
    }

    /// Records that a reload of the namespace's dropped runs begins at `now_ms`, and returns the range of the due index
    /// that it has yet to read. A new range ends with the due time `last_ms`. `None` if there is nothing to reload.
    fn begin_reload(&mut self, namespace: &str, last_ms: u64, now_ms: u64) -> Option<ReloadPass> {
        let dropped = self.dropped.get_mut(namespace)?;
        dropped.last_reload_ms = now_ms;
        self.last_reload_ms = now_ms;
        dropped.continue_or_start_pass(last_ms)
    }

    /// The earliest position in the due index that may hold a run which was dropped from memory because its namespace
    /// had too many lanes. Such a run is still stored, and a later scan reads it again.
    pub(super) fn oldest(&self) -> Option<DuePosition> {
        let of = |dropped: &DroppedRuns| {
            dropped
                .next_pass_from
                .into_iter()
                .chain(dropped.current_pass.map(|pass| pass.from))
        };
        self.dropped.values().flat_map(of).min()
    }
}

impl Window {
    /// Counts a lane (one flow's in-memory timer queue, identified by the flow's hash) towards its namespace's limit on
    /// lanes. Returns `false` if the limit is reached; the caller must then pass the lane's queued runs to
    /// [`Self::drop_waiting`].
    pub fn admit(&mut self, lane: Target, namespace: &Arc<str>) -> bool {
        // A lane counts once, and only while the dispatcher has taken some of its runs.
        let needs_counting = !self.lane_shares.admitted.contains_key(&lane) && self.lanes.has_taken(lane);
        if !needs_counting {
            return true;
        }

        let is_admitted = self.lane_shares.try_add(lane, namespace, self.entries_max);
        if is_admitted {
            // An admitted lane may be allowed to hand out more runs at once, so have that quota recomputed.
            self.lanes.forget_quota(lane);
        }
        is_admitted
    }

    /// Remembers the position of the queued run that `ticket` identifies, so that it can be dropped from memory now and
    /// reloaded from the due index later. The caller must still release the ticket.
    pub fn drop_waiting(&mut self, ticket: &Ticket, namespace: &Arc<str>) {
        let Some(taken) = self.busy.get(&ticket.work) else {
            return;
        };

        if taken.ticket == *ticket && taken.phase == Phase::Queued {
            self.lane_shares
                .schedule_reload(namespace, (taken.at_ms, ticket.work.key));
        }
    }

    /// Whether some namespace has runs that were dropped from memory for lack of room, and now has room to reload them.
    pub(super) fn can_read_dropped(&self) -> bool {
        let has_room = |namespace: &Arc<str>| self.lane_shares.room(namespace, self.entries_max).is_some();
        self.lane_shares.dropped.keys().any(has_room)
    }

    /// Begins to reload one page of a namespace's dropped runs. A namespace that uses too much memory has some of its
    /// runs dropped from the dispatcher's queues. Their timers stay on disk, in the due index.
    ///
    /// Returns a namespace and a range of that index, or `None` if no reload is due. The caller must read the range and
    /// pass the result to [`Self::end_dropped`].
    pub fn begin_dropped(&mut self, now_ms: u64) -> Option<(Arc<str>, Refill)> {
        let ReloadCandidate {
            namespace, free_lanes, ..
        } = self.lane_shares.next_to_reload(now_ms, self.entries_max)?;

        // Only runs that had reached the dispatcher were dropped, so the range can end at the latest dispatched run.
        let last_due_ms = self.latest_dispatched_ms;
        let unread_range = self.lane_shares.begin_reload(&namespace, last_due_ms, now_ms)?;

        // Each timer may need a lane (an in-memory queue) of its own, so read about as many as there are free lanes.
        let page_size = free_lanes.clamp(RELOAD_ROWS_MIN, super::scan::ROWS_MAX);
        let page = Refill {
            from: unread_range.from,
            to_ms: unread_range.to_ms,
            limit: page_size,
            // The caller's read sets this if it stops early.
            stopped_at: None,
        };
        Some((namespace, page))
    }

    /// Completes the reload of one page that [`Self::begin_dropped`] has begun. Puts the timers back into memory, from
    /// which they were dropped because their namespace used too much of it, and remembers where the next page starts.
    ///
    /// `page` is the range of the due index that the caller has read from disk, and `timers` is what it has found.
    pub fn end_dropped(&mut self, namespace: &str, page: Refill, timers: &[(u64, TaskKey, DueEntry)]) {
        let dropped_by_namespace = &mut self.lane_shares.dropped;
        let Some(dropped) = dropped_by_namespace.get_mut(namespace) else {
            return;
        };

        dropped.continue_after(&page, timers);
        if dropped.are_all_reloaded() {
            dropped_by_namespace.remove(namespace);
        }

        self.put_reloaded_timers_in_memory(timers);
    }

    /// Adds `timers` that were read from disk to the window. They include timers that were never dropped, so this skips
    /// those that are already being handled.
    fn put_reloaded_timers_in_memory(&mut self, timers: &[(u64, TaskKey, DueEntry)]) {
        for &(at_ms, key, entry) in timers {
            if !self.is_dispatched_or_waiting_for_task(Work::of(key, entry), at_ms) {
                self.hold((at_ms, key), entry);
            }
        }
    }

    /// Whether the dispatcher has the timer that is due at `at_ms`, or that timer waits for its task to be released.
    fn is_dispatched_or_waiting_for_task(&self, work: Work, at_ms: u64) -> bool {
        let Some(busy) = self.busy.get(&work) else {
            return false;
        };
        let is_dispatched = busy.at_ms == at_ms && !busy.cancelled;
        is_dispatched || busy.again.iter().any(|(waiting_ms, _)| *waiting_ms == at_ms)
    }
}

/// Returns where to continue if a read has stopped early or filled its page, and `None` at the end of its range.
fn next_page_start(refill: &Refill, entries: &[(u64, TaskKey, DueEntry)]) -> Option<DuePosition> {
    if refill.stopped_at.is_none() && entries.len() >= refill.limit {
        return entries.last().map(|(at_ms, key, _)| after((*at_ms, *key)));
    }
    refill.stopped_at
}
