//! Reads entries of the due index into the window. One scan moves the end of the window forward. Another one reads for lanes that
//! have entries only in the index. This file also decides which entries are dropped when the memory is full.

use std::collections::HashMap;

use crate::window::lanes::lane_of;
use crate::window::{DuePosition, LOWEST_KEY, Window};
use xcron_core::apply::DueEntry;
use xcron_core::target::Target;
use xcron_types::id::TaskKey;

/// Most rows that are read at once. This takes about a millisecond.
pub(super) const ROWS_MAX: usize = 1_024;

/// A part of the index that is to be scanned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Refill {
    pub from: DuePosition,
    /// The first instant after the part, in milliseconds since the Unix epoch.
    pub to_ms: u64,
    pub limit: usize,
    /// Set by the scan if it has stopped before this position, because of removed entries.
    pub stopped_at: Option<DuePosition>,
}

/// The state of the scans, for changes that happen while they run.
#[derive(Debug, Default)]
pub(super) struct Scans {
    /// Set while lanes are being read: for each lane, the first position at which an entry was added or dropped since the scan
    /// began.
    touched: Option<HashMap<Target, DuePosition>>,
    /// Where the reading of lanes continues.
    lanes_at: Option<DuePosition>,
    /// Number of held entries when dropping entries of lanes last freed too little. It is not tried again until some of them are
    /// gone.
    packed_at: Option<usize>,
}

impl Scans {
    /// Lets the next scan try again to make room, whatever the last try has freed.
    pub(super) fn note_freed_room(&mut self) {
        self.packed_at = None;
    }

    pub(super) fn touched(&mut self, lane: Target, at: DuePosition) {
        if let Some(touched) = &mut self.touched {
            let first = touched.entry(lane).or_insert(at);
            *first = at.min(*first);
        }
    }
}

pub(super) fn after((at_ms, key): DuePosition) -> DuePosition {
    (
        at_ms,
        TaskKey((u128::from_be_bytes(key.0).saturating_add(1)).to_be_bytes()),
    )
}

impl Window {
    fn room(&self) -> usize {
        self.entries_max.saturating_sub(self.held_entries())
    }

    /// This part of the maximum, at least 1.
    fn part(&self, of: usize) -> usize {
        (self.entries_max / of).max(1)
    }

    /// Whether there is enough room for a scan at the end.
    pub(super) fn has_room(&self) -> bool {
        self.room() >= self.part(4)
    }

    /// Whether a lane must be read, and there is room for it.
    pub(super) fn can_read_lanes(&self) -> bool {
        self.lanes.is_wanting() && self.room() >= self.part(16)
    }

    /// How many entries of one lane may be taken at the same time, so that a few lanes do not take everything.
    pub(super) fn taken_max(&self) -> usize {
        self.part(8 * self.lanes.count().max(1))
    }

    /// Drops entries until the rest is within the limit: from the longest lanes, or at the end of the window.
    pub(super) fn fit(&mut self) {
        while self.held_entries() > self.entries_max && (self.trim() || self.give_up_end()) {}
    }

    fn trim(&mut self) -> bool {
        let (room, least) = (self.part(4), self.part(16));
        let Some(marks) = self.lanes.trim(room, least) else {
            self.scans.packed_at = Some(self.held_entries());
            return false;
        };
        self.scans.note_freed_room();
        for (lane, mark) in marks {
            // A running scan may have read an older state than this.
            self.scans.touched(lane, mark);
        }
        true
    }

    /// Drops entries of the longest lanes, unless this freed too little a moment ago.
    fn make_room(&mut self) {
        let is_worth_it = |at: usize| self.held_entries() + self.part(8) <= at;
        if self.scans.packed_at.is_none_or(is_worth_it) {
            self.trim();
        }
    }

    /// Moves the end of the window back. `false` if there is nothing to drop.
    fn give_up_end(&mut self) -> bool {
        let positions = self.lanes.positions();
        let kept = positions.len() - (positions.len() / 4).max(1).min(positions.len());
        let Some(end) = positions.get(kept) else { return false };
        self.end = self.end.min(*end);
        self.lanes.cut(self.end);
        true
    }

    /// Begins a scan up to `to_ms`, if there is room. The new end is set before the scan, so that entries that are added during
    /// the scan are held and not lost.
    pub fn begin_refill(&mut self, to_ms: u64) -> Option<Refill> {
        let from = self.end;
        if to_ms <= from.0 {
            return None;
        }
        if !self.has_room() {
            self.make_room();
        }
        if !self.has_room() {
            return None;
        }
        self.end = (to_ms, LOWEST_KEY);
        let limit = ROWS_MAX;
        Some(Refill {
            from,
            to_ms,
            limit,
            stopped_at: None,
        })
    }

    /// Adds the scanned entries. If the scan reached its limit, or there is no more room, the window ends after the last entry.
    pub fn end_refill(&mut self, refill: Refill, entries: impl ExactSizeIterator<Item = (u64, TaskKey, DueEntry)>) {
        let is_cut = entries.len() >= refill.limit;
        let mut cut = None;
        for (at_ms, key, entry) in entries {
            let at = (at_ms, key);
            if !self.bring(at, entry) {
                cut = Some(at);
                break;
            }
            cut = is_cut.then_some(after(at));
        }
        self.end = cut.or(refill.stopped_at).map_or(self.end, |cut| cut.min(self.end));
        // This is needed for a complete scan too: entries added during the scan may have moved the end back.
        self.lanes.cut(self.end);
        self.read_to_ms = Some(self.end.0);
    }

    /// Holds a scanned entry. `false` if there is no room for it.
    fn bring(&mut self, at: DuePosition, entry: DueEntry) -> bool {
        let lane = lane_of(entry);
        if at >= self.end || self.lanes.is_left(lane, at) {
            return true;
        }
        if self.room() == 0 && !self.trim() {
            return false;
        }
        // Making room may have left this part to the index.
        if !self.lanes.is_left(lane, at) {
            self.lanes.insert(at, entry);
        }
        true
    }

    /// Begins to read for lanes without an entry in memory, if there is room.
    pub fn begin_lanes(&mut self) -> Option<Refill> {
        if self.lanes.is_wanting() && !self.can_read_lanes() {
            self.make_room();
        }
        if !self.can_read_lanes() {
            return None;
        }
        let from = self
            .lanes
            .next_wanting(self.scans.lanes_at.unwrap_or((0, LOWEST_KEY)))?;
        self.scans.touched = Some(HashMap::new());
        Some(Refill {
            from,
            to_ms: self.end.0 + u64::from(self.end.1 != LOWEST_KEY),
            // No more than a single lane keeps.
            limit: match self.lanes.count() {
                1 => (self.part(2).max(self.room() / 2)).clamp(ROWS_MAX / 4, ROWS_MAX),
                _ => ROWS_MAX,
            },
            stopped_at: None,
        })
    }

    /// Adds the entries that were read for the lanes. Each lane gets its share, and its mark moves forward.
    pub fn end_lanes(&mut self, refill: Refill, entries: &[(u64, TaskKey, DueEntry)]) {
        let touched = self.scans.touched.take().unwrap_or_default();
        let is_cut = entries.len() >= refill.limit;
        let last = entries.last().filter(|_| is_cut);
        let read_to = last.map_or((refill.to_ms, LOWEST_KEY), |(at_ms, key, _)| after((*at_ms, *key)));
        let read_to = refill.stopped_at.unwrap_or(read_to).min(self.end);
        // Entries that were added during the scan may be missing in it: the mark stays before them.
        let up_to = |lane: Target| touched.get(&lane).map_or(read_to, |first| read_to.min(*first));
        let lanes = self.lanes.wanting(refill.from, read_to);
        let mut lanes: HashMap<Target, (DuePosition, DuePosition)> =
            lanes.map(|(lane, mark)| (lane, (mark, up_to(lane)))).collect();
        // The share is half of the free room divided by the lanes that are read now, or half of the whole divided by all lanes.
        let free = self.room() / (2 * lanes.len().max(1));
        let share = self.part(2 * self.lanes.count().max(1)).max(free);
        for (at_ms, key, entry) in entries {
            let (at, lane) = ((*at_ms, *key), lane_of(*entry));
            let Some((mark, up_to)) = lanes
                .get_mut(&lane)
                .filter(|(mark, up_to)| (*mark..*up_to).contains(&at))
            else {
                continue;
            };
            if self.lanes.held_of(lane) >= share || self.room() == 0 {
                *up_to = at;
                continue;
            }
            // The mark moves with each entry, so that the lane holds nothing after it.
            *mark = after(at);
            self.lanes.was_read(lane, Some(*mark));
            self.lanes.insert(at, *entry);
        }
        for (lane, (mark, up_to)) in lanes {
            let mark = up_to.max(mark);
            self.lanes.was_read(lane, (mark < self.end).then_some(mark));
        }
        self.scans.lanes_at = Some(read_to);
    }
}
