//! Limits each namespace's share of a window's lanes. A lane holds the timers of one flow.
//!
//! Each lane uses memory, so a namespace with many flows could fill the window. Beyond its share, runs that cannot
//! start at once are dropped from memory, and so are whole lanes when the window is crowded. The runs stay in the due
//! index, and are reloaded from a position saved for the namespace, once that position is due.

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
    /// The number of lanes after the last [`Window::shed_lanes`], or any lower number since.
    lanes_after_shedding: usize,
}

/// Positions in the due index from which to reload the runs that were dropped from memory because their namespace had
/// too many lanes (timer queues, one per flow).
#[derive(Debug, Default)]
struct DroppedRuns {
    /// Position of the earliest run that was dropped from memory. The next pass of reloading starts here.
    next_pass_from: Option<DuePosition>,
    current_pass: Option<ReloadPass>,
    /// No run that is due after this time was dropped.
    last_due_ms: u64,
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
    /// The earliest position that may hold a dropped run.
    fn first(&self) -> Option<DuePosition> {
        let unread = self.current_pass.map(|pass| pass.from);
        self.next_pass_from.into_iter().chain(unread).min()
    }

    fn is_due(&self, now_ms: u64) -> bool {
        self.first().is_some_and(|(at_ms, _)| at_ms <= now_ms)
    }

    /// Returns the scan in progress if it has reached a due run, or else starts one from the earliest dropped run.
    /// `None` if there is nothing to reload.
    fn continue_or_start_pass(&mut self, now_ms: u64) -> Option<ReloadPass> {
        if self.current_pass.is_none_or(|pass| pass.from.0 > now_ms) {
            self.current_pass = Some(ReloadPass {
                from: self.first()?,
                to_ms: self.last_due_ms + 1,
            });
            self.next_pass_from = None;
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
        if self.is_at_limit(namespace, entries_max) {
            return false;
        }

        self.admitted.insert(lane, namespace.clone());
        self.lanes.add(namespace.clone(), 1);
        true
    }

    fn is_at_limit(&self, namespace: &Arc<str>, entries_max: usize) -> bool {
        let (lanes, lanes_max) = self.share(namespace, entries_max);
        lanes >= lanes_max
    }

    /// Makes sure that the namespace's next pass of reloading covers the due index from `position` to `last_due_ms`.
    fn schedule_reload(&mut self, namespace: &Arc<str>, position: DuePosition, last_due_ms: u64) {
        // Inherit the time of the last reload, or runs that are dropped again would be reloaded in a tight loop.
        let dropped = self.dropped.entry(namespace.clone()).or_insert(DroppedRuns {
            last_reload_ms: self.last_reload_ms,
            ..DroppedRuns::default()
        });

        // The earliest position is enough, because the reload scans onwards from there.
        if dropped.next_pass_from.is_none_or(|earliest| position < earliest) {
            dropped.next_pass_from = Some(position);
        }
        dropped.last_due_ms = dropped.last_due_ms.max(last_due_ms);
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
        let due = self.dropped.iter().filter(|(_, dropped)| dropped.is_due(now_ms));
        let candidates = due.filter_map(|(namespace, dropped)| {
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
    /// that it has yet to read. `None` if there is nothing to reload.
    fn begin_reload(&mut self, namespace: &str, now_ms: u64) -> Option<ReloadPass> {
        let dropped = self.dropped.get_mut(namespace)?;
        dropped.last_reload_ms = now_ms;
        self.last_reload_ms = now_ms;
        dropped.continue_or_start_pass(now_ms)
    }

    /// The earliest position in the due index that may hold a run which was dropped from memory because its namespace
    /// had too many lanes. Such a run is still stored, and a later scan reads it again.
    pub(super) fn oldest(&self) -> Option<DuePosition> {
        self.dropped.values().filter_map(DroppedRuns::first).min()
    }
}

impl Window {
    /// Counts a lane (one flow's in-memory timer queue, identified by the flow's hash) towards its namespace's limit on
    /// lanes. Returns `false` if the limit is reached; the caller must then pass the lane's queued runs to
    /// `drop_waiting`.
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

    /// Whether [`Self::admit`] would let the lane's runs wait in the dispatcher.
    pub(crate) fn would_admit(&self, lane: Target, namespace: &Arc<str>) -> bool {
        self.lane_shares.admitted.contains_key(&lane) || !self.lane_shares.is_at_limit(namespace, self.entries_max)
    }

    /// Lists the lanes that are not admitted, each with its first position, if the window has too many lanes to go on
    /// scanning. The caller must find their namespaces, and pass them to [`Self::shed_lanes`].
    pub(crate) fn lanes_to_shed(&mut self) -> Option<Vec<(DuePosition, Target)>> {
        let count = self.lanes.count();
        let shares = &mut self.lane_shares;
        shares.lanes_after_shedding = shares.lanes_after_shedding.min(count);

        // If the last shedding has left many lanes, another is worth its cost only after more have come.
        let has_grown = count >= shares.lanes_after_shedding + LANES_MIN;
        if count <= self.entries_max / ENTRIES_PER_LANE || !has_grown {
            return None;
        }

        let mut lanes = self.lanes.first_positions();
        lanes.retain(|(_, lane)| !shares.admitted.contains_key(lane));
        Some(lanes)
    }

    /// Drops from memory the lanes that exceed their namespace's share. Each namespace keeps the lanes that are due
    /// first, so its `lanes` must be sorted.
    pub(crate) fn shed_lanes(&mut self, lanes: &BTreeMap<Arc<str>, Vec<Target>>) {
        let large_namespaces = lanes.values().filter(|own| own.len() > LANES_MIN).count();
        let share = self.entries_max / (2 * ENTRIES_PER_LANE * large_namespaces.max(1));

        for (namespace, own) in lanes {
            let admitted = self.lane_shares.lanes.held_by(namespace);
            let kept = share.max(LANES_MIN).saturating_sub(admitted);
            for lane in own.iter().skip(kept) {
                if let Some(first) = self.lanes.clear(*lane) {
                    // The window's scans have passed the lane's entries up to its end.
                    self.lane_shares.schedule_reload(namespace, first, self.end.0);
                }
            }
        }

        self.lane_shares.lanes_after_shedding = self.lanes.count();
        self.scans.note_freed_room();
    }

    /// Remembers the position of the queued run that `ticket` identifies, so that it can be dropped from memory now and
    /// reloaded from the due index later. The caller must still release the ticket.
    pub(crate) fn drop_waiting(&mut self, ticket: &Ticket, namespace: &Arc<str>) {
        let Some(taken) = self.busy.get(&ticket.work) else {
            return;
        };

        if taken.ticket == *ticket && taken.phase == Phase::Queued {
            let position = (taken.at_ms, ticket.work.key);
            self.lane_shares
                .schedule_reload(namespace, position, self.latest_dispatched_ms);
        }
    }

    /// Whether some namespace has due runs that were dropped from memory, and now has room to reload them.
    pub(super) fn can_read_dropped(&self, now_ms: u64) -> bool {
        let shares = &self.lane_shares;
        let mut due = shares.dropped.iter().filter(|(_, dropped)| dropped.is_due(now_ms));
        due.any(|(namespace, _)| shares.room(namespace, self.entries_max).is_some())
    }

    /// The next time after `now_ms` at which dropped runs may become due.
    pub(crate) fn next_reload_ms(&self, now_ms: u64) -> Option<u64> {
        let firsts = self.lane_shares.dropped.values().filter_map(DroppedRuns::first);
        firsts.map(|(at_ms, _)| at_ms).filter(|at_ms| *at_ms > now_ms).min()
    }

    /// Begins to reload one page of a namespace's dropped runs. A namespace that uses too much memory has some of its
    /// runs dropped from the dispatcher's queues. Their timers stay on disk, in the due index.
    ///
    /// Returns a namespace and a range of that index, or `None` if no reload is due. The caller must read the range and
    /// pass the result to [`Self::end_dropped`].
    pub(crate) fn begin_dropped(&mut self, now_ms: u64) -> Option<(Arc<str>, Refill)> {
        let ReloadCandidate {
            namespace, free_lanes, ..
        } = self.lane_shares.next_to_reload(now_ms, self.entries_max)?;

        let unread_range = self.lane_shares.begin_reload(&namespace, now_ms)?;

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
    pub(crate) fn end_dropped(&mut self, namespace: &str, page: Refill, timers: &[(u64, TaskKey, DueEntry)]) {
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
pub(crate) fn next_page_start(refill: &Refill, entries: &[(u64, TaskKey, DueEntry)]) -> Option<DuePosition> {
    if refill.stopped_at.is_none() && entries.len() >= refill.limit {
        return entries.last().map(|(at_ms, key, _)| after((*at_ms, *key)));
    }
    refill.stopped_at
}
