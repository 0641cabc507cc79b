//! The groups as submitted: their state, the position of each live entry, and a bounded cache of recent entries.
//!
//! Keeps 12 bytes per live entry; payloads are only in the cache. An entry can be read as soon as it is submitted: it
//! stays in the cache at least until it is written. Called under the log's lock. Does no I/O.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound::{Excluded, Unbounded};

use bytes::Bytes;

use crate::wal::error::WalError;
use crate::wal::frame::{HEADER_BYTES, RECORD_BYTES, Record, head_group_bytes, len32};
use crate::wal::group::{RecoveredGroup, Span};
use crate::wal::ledger::NO_SEGMENT;
use crate::wal::position::{Piece, Placed, Position};
use crate::wal::segment::Segments;

/// Largest vote, committed position or purge mark, in bytes.
pub const VALUE_BYTES_MAX: usize = 1 << 10;
/// Maximum number of entries of a group that may be known only from a head frame while a log is opened.
const HOLES_MAX: u64 = 1 << 27;
/// The list of positions is not shrunk below this many.
const POSITIONS_KEPT: usize = 1 << 10;
/// Memory that a cached entry takes in addition to its bytes.
const CACHED_OVERHEAD_BYTES: usize = size_of::<Bytes>();

/// Limits of the index.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// Maximum number of cached entries of one group.
    pub cache_entries: usize,
    /// Maximum number of cached bytes of all groups.
    pub cache_bytes: usize,
    /// Largest entry, in bytes.
    pub entry_bytes: usize,
    /// Largest head frame, in bytes.
    pub head_bytes: usize,
}

#[derive(Debug, Default)]
struct Group {
    state: RecoveredGroup,
    /// One position per live entry.
    positions: VecDeque<Position>,
    /// The most recent live entries.
    cache: VecDeque<Bytes>,
}

impl Group {
    fn span(&self) -> Span {
        self.state.span.unwrap_or_default()
    }

    fn slot(&mut self, index: u64) -> Option<&mut Position> {
        let at = index.checked_sub(self.span().first)?;
        self.positions.get_mut(usize::try_from(at).ok()?)
    }

    /// Drops the positions and cached entries that are in `old` but not in `new`. Returns the freed live bytes and
    /// cached bytes.
    fn fit(&mut self, old: Span, new: Span) -> (u64, usize) {
        let kept = Span {
            first: new.first.max(old.first),
            next: new.next.min(old.next),
        };
        let size = |count: u64| usize::try_from(count).unwrap_or(usize::MAX);
        let front = size(kept.first - old.first).min(self.positions.len());
        // An append removes nothing, and is by far the most frequent change.
        if front == 0 && size(kept.count()) >= self.positions.len() {
            return (0, 0);
        }
        let mut live = self.positions.drain(..front).map(Position::live_bytes).sum::<u64>();
        let count = size(kept.count()).min(self.positions.len());
        let removed = self.positions.len() - count;
        live += self.positions.drain(count..).map(Position::live_bytes).sum::<u64>();
        if self.positions.capacity() > POSITIONS_KEPT && self.positions.capacity() > 4 * count {
            self.positions.shrink_to(2 * count);
        }
        let last = self.cache.len().saturating_sub(removed);
        let mut cached: usize = self.cache.drain(last..).map(|entry| cached_bytes(&entry)).sum();
        let first = self.cache.len().saturating_sub(count);
        cached += self
            .cache
            .drain(..first)
            .map(|entry| cached_bytes(&entry))
            .sum::<usize>();
        (live, cached)
    }

    /// Drops the oldest cached entry if it is already written. Returns its bytes.
    fn evict(&mut self) -> Option<usize> {
        let position = self
            .positions
            .get(self.positions.len().checked_sub(self.cache.len())?)?;
        if !position.is_placed() {
            return None;
        }
        self.cache.pop_front().map(|entry| cached_bytes(&entry))
    }
}

/// All groups as submitted.
#[derive(Debug)]
pub struct Index {
    groups: BTreeMap<u16, Group>,
    limits: Limits,
    cached_bytes: usize,
    live_bytes: u64,
    head_bytes: usize,
    /// The group that last dropped a cached entry. The next one after it is tried first.
    last_evicted_group: u16,
}

impl Index {
    /// An index without groups and without limits: entries that are already on disk must be accepted.
    pub fn new() -> Self {
        let none = usize::MAX;
        let limits = Limits {
            cache_entries: none,
            cache_bytes: none,
            entry_bytes: none,
            head_bytes: none,
        };
        Self {
            groups: BTreeMap::new(),
            limits,
            cached_bytes: 0,
            live_bytes: 0,
            head_bytes: 4,
            last_evicted_group: 0,
        }
    }

    /// The same index, with limits for all later operations.
    pub fn limited(mut self, limits: Limits) -> Self {
        self.limits = limits;
        self
    }

    /// Adds entries that were submitted with this ticket. They can be read from now on.
    pub fn append(&mut self, group: u16, first_index: u64, entries: &[Bytes], ticket: u64) -> Result<(), WalError> {
        if let Some(entry) = entries.iter().find(|entry| entry.len() > self.limits.entry_bytes) {
            return Err(too_large(group, "an entry", entry.len(), self.limits.entry_bytes));
        }
        let count = entries.len() as u64;
        let expected = self
            .groups
            .get(&group)
            .and_then(|known| known.state.expected())
            .unwrap_or(first_index);
        if expected != first_index || first_index.checked_add(count).is_none() {
            return Err(WalError::Gap {
                group,
                first_index,
                expected,
            });
        }
        self.change(group, |state| state.append(first_index, count))?;
        let known = self.groups.entry(group).or_default();
        known
            .positions
            .extend(entries.iter().map(|_| Position::pending(ticket)));
        known.cache.extend(entries.iter().cloned());
        self.cached_bytes += entries.iter().map(cached_bytes).sum::<usize>();
        Ok(())
    }

    /// Sets the vote of a group.
    pub fn vote(&mut self, group: u16, vote: Bytes) -> Result<(), WalError> {
        check_value(group, "a vote", &vote)?;
        self.change(group, |state| state.vote = Some(vote))
    }

    /// Sets the committed position of a group.
    pub fn committed(&mut self, group: u16, committed: Bytes) -> Result<(), WalError> {
        check_value(group, "a commit index", &committed)?;
        self.change(group, |state| state.committed = Some(committed))
    }

    /// Deletes the entries from `from` on.
    pub fn truncate(&mut self, group: u16, from: u64) -> Result<(), WalError> {
        self.change(group, |state| state.truncate(from))
    }

    /// Deletes the entries up to `upto`.
    pub fn purge(&mut self, group: u16, upto: u64, mark: Bytes) -> Result<(), WalError> {
        check_value(group, "a purge mark", &mark)?;
        self.change(group, |state| state.purge(upto, mark))
    }

    /// Deletes everything about the group.
    pub fn drop_group(&mut self, group: u16) {
        if let Some(mut known) = self.groups.remove(&group) {
            self.head_bytes -= head_group_bytes(&known.state);
            let (live, cached) = known.fit(known.span(), Span::default());
            self.live_bytes -= live;
            self.cached_bytes -= cached;
        }
    }

    /// Changes a group's state, and adapts positions and cache to it. Refused if the new state does not fit into a head
    /// frame.
    fn change(&mut self, group: u16, f: impl FnOnce(&mut RecoveredGroup)) -> Result<(), WalError> {
        let known = self.groups.get(&group);
        let before = known.map_or(0, |known| head_group_bytes(&known.state));
        let mut state = known.map_or_default(|known| known.state.clone());
        f(&mut state);
        let head_bytes = self.head_bytes - before + head_group_bytes(&state);
        if head_bytes > self.limits.head_bytes && head_bytes > self.head_bytes {
            return Err(too_large(
                group,
                "the state of all groups",
                head_bytes,
                self.limits.head_bytes,
            ));
        }
        self.head_bytes = head_bytes;
        let known = self.groups.entry(group).or_default();
        let old = known.span();
        known.state = state;
        let (live, cached) = known.fit(old, known.span());
        self.live_bytes -= live;
        self.cached_bytes -= cached;
        Ok(())
    }

    /// Records that entries were written. They can now be read from the disk, so the cache may drop them.
    pub fn place(&mut self, placed: &Placed) {
        let Some(known) = self.groups.get_mut(&placed.group) else {
            return;
        };
        let mut offset = placed.offset;
        for (index, bytes) in (placed.first_index..).zip(&placed.lengths) {
            if let Some(slot) = known.slot(index)
                && placed.previous.matches(*slot)
            {
                self.live_bytes -= slot.live_bytes();
                *slot = Position {
                    segment: placed.segment,
                    offset,
                    bytes: *bytes,
                };
                self.live_bytes += slot.live_bytes();
            }
            offset = offset.saturating_add(len32(RECORD_BYTES)).saturating_add(*bytes);
        }
        while known.cache.len() > self.limits.cache_entries {
            let Some(bytes) = known.evict() else { break };
            self.cached_bytes -= bytes;
        }
        while self.cached_bytes > self.limits.cache_bytes && self.evict_one() {}
    }

    /// Drops the oldest cached entry of the next group that has one it can drop.
    fn evict_one(&mut self) -> bool {
        let after = self.groups.range_mut((Excluded(self.last_evicted_group), Unbounded));
        let found = after
            .map(|(group, known)| (*group, known.evict()))
            .find(|(_, bytes)| bytes.is_some());
        let found = found.or_else(|| {
            let upto = self.groups.range_mut(..=self.last_evicted_group);
            upto.map(|(group, known)| (*group, known.evict()))
                .find(|(_, bytes)| bytes.is_some())
        });
        let Some((group, Some(bytes))) = found else {
            return false;
        };
        self.last_evicted_group = group;
        self.cached_bytes -= bytes;
        true
    }

    /// Repeats the operation of a frame at `offset` of a segment, after the ledger has accepted it. Returns `Err` only
    /// for an operation that this index would never have accepted.
    pub fn replay(
        &mut self,
        group: u16,
        record: &Record<'_>,
        moved: bool,
        (segment, offset): (u32, u32),
    ) -> Result<(), WalError> {
        let bytes = Bytes::copy_from_slice;
        match record {
            Record::Entries(entries) => {
                let (first, count) = (entries.first_index, u64::from(entries.count));
                if !moved {
                    self.change(group, |state| state.append(first, count))?;
                }
                let known = self.groups.entry(group).or_default();
                for (index, (at, entry)) in (first..).zip(entries.iter()) {
                    let offset = offset.saturating_add(len32(HEADER_BYTES + at));
                    let position = Position {
                        segment,
                        offset,
                        bytes: len32(entry.len()),
                    };
                    self.live_bytes += position.live_bytes();
                    if !moved {
                        known.positions.push_back(position);
                    } else if let Some(slot) = known.slot(index) {
                        self.live_bytes -= slot.live_bytes();
                        *slot = position;
                    }
                }
                Ok(())
            }
            Record::Vote(vote) => self.change(group, |state| state.vote = Some(bytes(vote))),
            Record::Committed(at) => self.change(group, |state| state.committed = Some(bytes(at))),
            Record::Truncate(from) => self.truncate(group, *from),
            Record::Purge(upto, mark) => self.change(group, |state| state.purge(*upto, bytes(mark))),
            Record::DropGroup => {
                self.drop_group(group);
                Ok(())
            }
            Record::Head(_) => Ok(()),
        }
    }

    /// Starts from the head frame of the oldest segment. Returns `Err` if it lists more entries than could fit in memory.
    pub fn start(&mut self, head: &[(u16, RecoveredGroup)]) -> Result<(), String> {
        for (group, state) in head {
            let count = state.span.unwrap_or_default().count();
            if count > HOLES_MAX {
                return Err(format!(
                    "the head of the oldest segment lists {count} entries of group {group}"
                ));
            }
            let hole = Position {
                segment: NO_SEGMENT,
                offset: 0,
                bytes: 0,
            };
            let positions = (0..count).map(|_| hole).collect();
            self.head_bytes += head_group_bytes(state);
            self.groups.insert(
                *group,
                Group {
                    state: state.clone(),
                    positions,
                    cache: VecDeque::new(),
                },
            );
        }
        Ok(())
    }

    /// The live entries of `from..to`: as many as fit in `bytes_max`, and at least one.
    pub fn plan(&self, group: u16, from: u64, to: u64, bytes_max: usize, segments: &Segments) -> Vec<Piece> {
        let Some(known) = self.groups.get(&group) else {
            return Vec::new();
        };
        let span = known.span();
        let (from, to) = (from.max(span.first), to.min(span.next));
        let cached_from = span.next - known.cache.len() as u64;
        let mut pieces = Vec::new();
        let mut bytes = 0_usize;
        for index in from..to {
            let at = |first: u64| usize::try_from(index - first).ok();
            let piece = if index >= cached_from {
                at(cached_from)
                    .and_then(|at| known.cache.get(at))
                    .cloned()
                    .map(Piece::Cached)
            } else {
                let position = at(span.first).and_then(|at| known.positions.get(at)).copied();
                position.and_then(|position| {
                    let file = segments.file(position.segment)?;
                    Some(Piece::Disk { index, position, file })
                })
            };
            // Every live entry is either cached or written to a segment that still exists.
            let Some(piece) = piece else { break };
            bytes = bytes.saturating_add(piece.bytes());
            if bytes > bytes_max && !pieces.is_empty() {
                break;
            }
            pieces.push(piece);
        }
        pieces
    }

    /// The position of an entry, if it is live and written.
    pub fn position(&self, group: u16, index: u64) -> Option<Position> {
        let known = self.groups.get(&group)?;
        let at = usize::try_from(index.checked_sub(known.span().first)?).ok()?;
        known.positions.get(at).copied().filter(|position| position.is_placed())
    }

    /// A group's state as submitted.
    pub fn state(&self, group: u16) -> Option<&RecoveredGroup> {
        self.groups.get(&group).map(|known| &known.state)
    }

    /// The groups that have any state, in ascending order.
    pub fn groups(&self) -> Vec<u16> {
        self.groups.keys().copied().collect()
    }

    /// Bytes on disk of all live entries.
    pub(crate) fn live_bytes(&self) -> u64 {
        self.live_bytes
    }

    /// Bytes in the cache.
    #[cfg(test)]
    pub fn cached_bytes(&self) -> usize {
        self.cached_bytes
    }
}

fn cached_bytes(entry: &Bytes) -> usize {
    entry.len() + CACHED_OVERHEAD_BYTES
}

fn check_value(group: u16, what: &'static str, value: &Bytes) -> Result<(), WalError> {
    if value.len() > VALUE_BYTES_MAX {
        return Err(too_large(group, what, value.len(), VALUE_BYTES_MAX));
    }
    Ok(())
}

fn too_large(group: u16, what: &'static str, bytes: usize, bytes_max: usize) -> WalError {
    WalError::TooLarge {
        group,
        what,
        bytes,
        bytes_max,
    }
}
