//! The entries of a window in memory, with one lane for each target. Expired records have a lane too.
//!
//! A lane may hold only the first part of its entries. The rest is in the index, from the lane's mark on, and is read when the
//! part in memory is empty. So a long backlog of one target leaves room for the others (doc/design/isolation.md#shares-of-callbacks).
//!
//! A lane is identified by a 128-bit digest, so nobody can craft a target that shares another's lane.
//!
//! Lanes themselves use memory, so each namespace has a share of them. When a window has too many, it reads each
//! lane's namespace from one of its tasks, and a namespace beyond its share keeps only the lanes that are due first.
//! The rest stay in the index, and are read as they become due. The window thus moves past a burst in advance, however
//! many flows it has.
//!
//! A namespace with over about 200 waiting flows per group may see its other flows run late.

use std::collections::{BTreeMap, BTreeSet};

use crate::window::DuePosition;
use xcron_core::apply::{DueEntry, TimerKind};
use xcron_core::target::Target;
use xcron_runtime::fast_map::FastMap;
use xcron_types::id::TaskKey;

/// The lane of expired records. No URL has this digest.
pub(super) const HOUSEKEEPING: Target = Target([0xff; 16]);
/// The lane of the timeouts of long jobs, likewise.
pub(super) const JOBS: Target = Target([0xfe; 16]);

/// Whether the entries of this lane lead to requests. Below, "without expired records" leaves out the timeouts of jobs too.
fn is_of_fires(lane: Target) -> bool {
    lane != HOUSEKEEPING && lane != JOBS
}

const LOWEST: DuePosition = (0, TaskKey([0; 16]));
const HIGHEST: DuePosition = (u64::MAX, TaskKey([0xff; 16]));

pub(super) fn lane_of(entry: DueEntry) -> Target {
    match entry.kind {
        TimerKind::Expire => HOUSEKEEPING,
        TimerKind::Job => JOBS,
        TimerKind::Fire | TimerKind::Retry | TimerKind::Result => entry.target,
    }
}

#[derive(Debug)]
struct Lane {
    held: usize,
    /// Entries that were taken and not given back.
    taken: usize,
    /// From here on, its entries are only in the index.
    mark: Option<DuePosition>,
    /// How many entries may be taken at the same time, as last asked; 0 before that.
    quota: usize,
    /// Its first entry in memory.
    first: Option<DuePosition>,
    /// Its current keys in `Lanes::heads` and `Lanes::wanting`.
    head: Option<DuePosition>,
    wants: Option<DuePosition>,
}

impl Lane {
    /// One entry that is given back makes room for the next: the others may be away until their requests time out.
    fn is_full(&self) -> bool {
        self.quota > 0 && self.taken >= self.quota
    }

    fn is_empty(&self) -> bool {
        self.held == 0 && self.taken == 0 && self.mark.is_none()
    }
}

#[derive(Debug, Default)]
pub(super) struct Lanes {
    due: BTreeMap<(Target, DuePosition), DueEntry>,
    by_target: FastMap<Target, Lane>,
    /// The first entry of each lane that may be taken, without expired records.
    heads: BTreeSet<(DuePosition, Target)>,
    /// The marks of the lanes that have no entry left in memory.
    wanting: BTreeSet<(DuePosition, Target)>,
    marks: usize,
}

impl Lanes {
    pub(super) fn held(&self) -> usize {
        self.due.len()
    }

    /// Number of lanes with a mark.
    pub(super) fn marks(&self) -> usize {
        self.marks
    }

    pub(super) fn count(&self) -> usize {
        self.by_target.len()
    }

    /// The first entry that may be taken, without expired records.
    pub(super) fn first(&self) -> Option<DuePosition> {
        self.heads.first().map(|(at, _)| *at)
    }

    /// Whether an entry at this position of the lane is only in the index.
    pub(super) fn is_left(&self, lane: Target, at: DuePosition) -> bool {
        let mark = self.by_target.get(&lane).and_then(|lane| lane.mark);
        mark.is_some_and(|mark| mark <= at)
    }

    pub(super) fn insert(&mut self, at: DuePosition, entry: DueEntry) {
        let target = lane_of(entry);
        let is_new = self.due.insert((target, at), entry).is_none();
        self.change(target, |lane| {
            lane.held += usize::from(is_new);
            lane.first = Some(lane.first.map_or(at, |first| first.min(at)));
        });
    }

    pub(super) fn remove(&mut self, at: DuePosition, target: Target) {
        if self.due.remove(&(target, at)).is_some() {
            self.change(target, |lane| lane.held -= 1);
        }
    }

    /// Takes the first entry that is due, without expired records. `quota` returns how many entries of a lane may be taken at the
    /// same time.
    pub(super) fn take(&mut self, now_ms: u64, quota: impl Fn(Target) -> usize) -> Option<(DuePosition, DueEntry)> {
        loop {
            let (at, target) = *self.heads.first().filter(|(at, _)| at.0 <= now_ms)?;
            if let Some(taken) = self.take_of(target, at.0, quota(target)) {
                return Some(taken);
            }
        }
    }

    /// Takes the first entry of this lane if it is due, and fewer than `quota` are taken.
    pub(super) fn take_of(&mut self, target: Target, now_ms: u64, quota: usize) -> Option<(DuePosition, DueEntry)> {
        if self.by_target.get(&target)?.quota != quota.max(1) {
            self.change(target, |lane| lane.quota = quota.max(1));
        }
        self.take_aside(target, now_ms)
    }

    pub(super) fn is_half_free(&self, target: Target) -> bool {
        self.by_target
            .get(&target)
            .is_none_or(|lane| 2 * lane.taken <= lane.quota)
    }

    /// The lanes whose first entry may be taken, and is before this instant.
    pub(super) fn dispatchable_before(&self, to_ms: u64) -> impl Iterator<Item = Target> {
        let heads = self.heads.iter().take_while(move |(at, _)| at.0 < to_ms);
        heads.map(|(_, target)| *target)
    }

    /// The entries of a lane from `from_ms` on and before `to_ms`.
    pub(super) fn between(
        &self,
        lane: Target,
        from_ms: u64,
        to_ms: u64,
    ) -> impl Iterator<Item = (DuePosition, DueEntry)> {
        let entries = self.due.range((lane, (from_ms, LOWEST.1))..=(lane, HIGHEST));
        entries
            .map(|((_, at), entry)| (*at, *entry))
            .take_while(move |(at, _)| at.0 < to_ms)
    }

    /// Takes the first expired record.
    pub(super) fn take_housekeeping(&mut self, now_ms: u64) -> Option<(DuePosition, DueEntry)> {
        self.take_aside(HOUSEKEEPING, now_ms)
    }

    /// Takes the first entry of a lane, if it is due and may be taken.
    pub(super) fn take_aside(&mut self, lane: Target, now_ms: u64) -> Option<(DuePosition, DueEntry)> {
        let at = self.by_target.get(&lane)?.head.filter(|at| at.0 <= now_ms)?;
        Some((at, self.take_from(lane, at)))
    }

    fn take_from(&mut self, target: Target, at: DuePosition) -> DueEntry {
        let entry = self.due.remove(&(target, at)).expect("a head is held");
        self.change(target, |lane| {
            lane.held -= 1;
            lane.taken += 1;
        });
        entry
    }

    /// Counts an entry of this lane as taken that did not come from here.
    pub(super) fn take_over(&mut self, target: Target) {
        self.change(target, |lane| lane.taken += 1);
    }

    /// Its quota may have risen, so it is asked for again before the next entry.
    pub(super) fn forget_quota(&mut self, target: Target) {
        self.change(target, |lane| lane.quota = 0);
    }

    pub(super) fn has_taken(&self, target: Target) -> bool {
        self.by_target.get(&target).is_some_and(|lane| lane.taken > 0)
    }

    /// An entry that was taken is given back.
    pub(super) fn give_back(&mut self, target: Target) {
        self.change(target, |lane| lane.taken = lane.taken.saturating_sub(1));
    }

    /// Makes `room` in memory: the longest lanes drop their last entries, which stay in the index. Each lane keeps at least one
    /// entry. Returns the new marks, or `None` if this would free fewer than `least` places.
    pub(super) fn trim(&mut self, room: usize, least: usize) -> Option<Vec<(Target, DuePosition)>> {
        let sizes: Vec<_> = self
            .by_target
            .values()
            .map(|lane| (lane.held, lane.mark.is_some()))
            .collect();
        let gain = |level: usize| -> usize {
            let over = sizes.iter().filter(|(held, _)| *held > level);
            // A new mark needs a place too.
            over.map(|(held, is_marked)| held - level - usize::from(!is_marked))
                .sum()
        };
        let most = sizes.iter().map(|(held, _)| *held).max().unwrap_or(0);
        // Searches the longest length of lanes that makes the room.
        let (mut low, mut high) = (1, most.max(1));
        while low + 1 < high {
            let level = low.midpoint(high);
            if gain(level) >= room { low = level } else { high = level }
        }
        if gain(low) < least {
            return None;
        }
        let over = self.by_target.iter().filter(|(_, lane)| lane.held > low);
        let over: Vec<_> = over.map(|(target, lane)| (*target, lane.held - low)).collect();
        let mut marks = Vec::with_capacity(over.len());
        for (target, count) in over {
            let of_lane = self.due.range((target, LOWEST)..=(target, HIGHEST));
            let last: Vec<_> = of_lane.rev().take(count).map(|(at, _)| *at).collect();
            for at in &last {
                self.due.remove(at);
            }
            if let Some((_, first)) = last.last() {
                self.leave(target, *first, count);
                marks.push((target, *first));
            }
        }
        Some(marks)
    }

    fn leave(&mut self, target: Target, mark: DuePosition, dropped: usize) {
        self.change(target, |lane| {
            lane.held -= dropped;
            lane.mark = Some(mark);
        });
    }

    /// The first entry or mark of each lane that has one, in order, without expired records.
    pub(super) fn first_positions(&self) -> Vec<(DuePosition, Target)> {
        let lanes = self.by_target.iter().filter(|(target, _)| is_of_fires(**target));
        let mut firsts: Vec<_> = lanes
            .filter_map(|(target, lane)| Some((lane.first.or(lane.mark)?, *target)))
            .collect();
        firsts.sort_unstable();
        firsts
    }

    /// Drops a lane's entries and its mark. Returns the first of their positions.
    pub(super) fn clear(&mut self, target: Target) -> Option<DuePosition> {
        let lane = self.by_target.get(&target)?;
        let first = lane.first.or(lane.mark)?;

        let entries = self.due.extract_if((target, LOWEST)..=(target, HIGHEST), |_, _| true);
        entries.for_each(drop);
        self.change(target, |lane| {
            lane.held = 0;
            lane.mark = None;
        });
        Some(first)
    }

    pub(super) fn positions(&self) -> Vec<DuePosition> {
        let mut positions: Vec<_> = self.due.keys().map(|(_, at)| *at).collect();
        positions.sort_unstable();
        positions
    }

    /// Drops everything from `end` on, including marks.
    pub(super) fn cut(&mut self, end: DuePosition) {
        let beyond: Vec<_> = self.due.keys().filter(|(_, at)| *at >= end).copied().collect();
        for (target, at) in beyond {
            self.remove(at, target);
        }
        let marked = self
            .by_target
            .iter()
            .filter(|(_, lane)| lane.mark.is_some_and(|mark| mark >= end));
        let marked: Vec<_> = marked.map(|(target, _)| *target).collect();
        for target in marked {
            self.change(target, |lane| lane.mark = None);
        }
    }

    /// Where to continue reading for empty lanes: at the next mark, and after the last one at the first.
    pub(super) fn next_wanting(&self, from: DuePosition) -> Option<DuePosition> {
        let next = self.wanting.range((from, Target::default())..).next();
        next.or_else(|| self.wanting.first()).map(|(at, _)| *at)
    }

    /// Whether a lane has no entry in memory and some in the index.
    pub(super) fn is_wanting(&self) -> bool {
        !self.wanting.is_empty()
    }

    /// The lanes without an entry in memory whose mark is in this part of the index.
    pub(super) fn wanting(&self, from: DuePosition, to: DuePosition) -> impl Iterator<Item = (Target, DuePosition)> {
        let range = self.wanting.range((from, Target::default())..(to, Target::default()));
        range.map(|(mark, target)| (*target, *mark))
    }

    pub(super) fn held_of(&self, target: Target) -> usize {
        self.by_target.get(&target).map_or(0, |lane| lane.held)
    }

    /// The lane was read up to `mark`; `None` if it was read completely.
    pub(super) fn was_read(&mut self, target: Target, mark: Option<DuePosition>) {
        self.change(target, |lane| lane.mark = mark);
    }

    /// The first position at which each lane has an entry in memory or a mark, without expired records.
    pub(super) fn oldest_of_each(&self) -> impl Iterator<Item = (Target, DuePosition)> {
        let lanes = self.by_target.iter().filter(|(target, _)| is_of_fires(**target));
        lanes.filter_map(|(target, lane)| Some((*target, lane.first.into_iter().chain(lane.mark).min()?)))
    }

    /// Number of entries before this instant, without expired records.
    pub(super) fn count_before(&self, at_ms: u64) -> usize {
        let due = self.due.keys();
        due.filter(|(target, at)| is_of_fires(*target) && at.0 < at_ms).count()
    }

    /// Changes a lane, and updates its keys in `heads` and `wanting`.
    fn change(&mut self, target: Target, change: impl FnOnce(&mut Lane)) {
        let lane = self.by_target.entry(target).or_insert(Lane {
            held: 0,
            taken: 0,
            mark: None,
            quota: 0,
            first: None,
            head: None,
            wants: None,
        });
        let (was_marked, held) = (lane.mark.is_some(), lane.held);
        change(lane);
        if lane.held < held {
            let mut of_lane = self.due.range((target, LOWEST)..).map(|(key, _)| *key);
            lane.first = of_lane.next().filter(|(of, _)| *of == target).map(|(_, at)| at);
        }
        let head = lane.first.filter(|_| !lane.is_full());
        if lane.head != head {
            if is_of_fires(target) {
                lane.head.map(|at| self.heads.remove(&(at, target)));
                head.map(|at| self.heads.insert((at, target)));
            }
            lane.head = head;
        }
        let wants = lane.mark.filter(|_| lane.held == 0);
        if lane.wants != wants {
            lane.wants.map(|at| self.wanting.remove(&(at, target)));
            wants.map(|at| self.wanting.insert((at, target)));
            lane.wants = wants;
        }
        self.marks = self.marks + usize::from(lane.mark.is_some()) - usize::from(was_marked);
        if lane.is_empty() {
            self.by_target.remove(&target);
        }
    }
}
