//! Decides when to compact a table to drop its tombstones, the markers of deleted rows.
//!
//! fjall compacts by the number and size of files, so on a node that gets no more writes, every scan would have to skip
//! the tombstones for ever. `fjall_kv.rs` polls this module once a second, and `merger.rs` does the compaction.

use std::iter::Sum;

/// Minimum number of tombstones that justifies the disk syncs of a flush and a compaction.
pub(super) const TOMBSTONES_MIN: u64 = 4_096;
/// A table is compacted only if it has at most this many rows per tombstone. A task that is created, deleted and
/// expired leaves three rows for one tombstone, so this must be well above three.
const ROWS_PER_TOMBSTONE_MAX: u64 = 6;
/// Size of the largest table that is compacted while rows are still being deleted. Limited because the table's other
/// compactions must wait meanwhile.
const BUSY_BYTES_MAX: u64 = 256 << 20;
/// Minimum number of polls between two compactions of a table while rows are still being deleted.
const BUSY_REST_POLLS: u32 = 30;

/// How many rows some part of a table has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct RowCount {
    /// All stored rows, including tombstones and overwritten versions.
    pub(super) all: u64,
    pub(super) tombstones: u64,
}

impl RowCount {
    pub(super) fn is_worth_a_rewrite(self) -> bool {
        self.tombstones >= TOMBSTONES_MIN && self.tombstones * ROWS_PER_TOMBSTONE_MAX >= self.all
    }
}

impl Sum for RowCount {
    fn sum<I: Iterator<Item = Self>>(parts: I) -> Self {
        parts.fold(Self::default(), |sum, part| Self {
            all: sum.all + part.all,
            tombstones: sum.tombstones + part.tombstones,
        })
    }
}

/// A table's statistics at one poll.
#[derive(Clone, Copy, Debug)]
pub(super) struct Poll {
    pub(super) rows: RowCount,
    pub(super) disk_bytes: u64,
    /// Whether a scan has stopped early since the last poll because it met too many tombstones.
    pub(super) has_stopped_a_scan: bool,
}

/// The state kept for one table between polls: its last tombstone count, and the polls left in its cooldown.
#[derive(Debug, Default)]
pub(super) struct Watch {
    tombstones: u64,
    rest: u32,
}

impl Watch {
    /// Records a poll, and returns whether to compact the table now. `bytes_max` is the disk space that the compaction
    /// may use.
    pub(super) fn is_due(&mut self, poll: Poll, bytes_max: u64) -> bool {
        let is_quiet = self.tombstones == poll.rows.tombstones;
        self.tombstones = poll.rows.tombstones;
        self.rest = self.rest.saturating_sub(1);

        let is_urgent = poll.has_stopped_a_scan && self.rest == 0 && poll.disk_bytes <= BUSY_BYTES_MAX;
        let is_due = (is_quiet || is_urgent) && poll.rows.is_worth_a_rewrite() && poll.disk_bytes < bytes_max;
        if is_due {
            self.rest = BUSY_REST_POLLS;
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MANY: u64 = 100_000;

    fn poll(all: u64, tombstones: u64) -> Poll {
        Poll {
            rows: RowCount { all, tombstones },
            disk_bytes: 1 << 20,
            has_stopped_a_scan: false,
        }
    }

    /// Returns the indexes of the polls that trigger a compaction.
    fn due(polls: impl IntoIterator<Item = Poll>, bytes_max: u64) -> Vec<usize> {
        let (mut watch, polls) = (Watch::default(), polls.into_iter().enumerate());
        polls
            .filter_map(|(at, poll)| watch.is_due(poll, bytes_max).then_some(at))
            .collect()
    }

    #[test]
    fn a_table_is_rewritten_when_the_removals_have_ended_and_it_is_worth_it() {
        assert_eq!(due([poll(2 * MANY, MANY); 2], u64::MAX), [1]);
        assert_eq!(due([poll(3 * MANY + 64, MANY); 2], u64::MAX), [1], "expired tasks");
        assert!(
            due([poll(7 * MANY, MANY); 2], u64::MAX).is_empty(),
            "most rows would stay"
        );
        assert!(due([poll(200, 100); 2], u64::MAX).is_empty(), "there are few");
        assert!(
            due([poll(2 * MANY, MANY); 2], 1 << 19).is_empty(),
            "the disk has no space"
        );
    }

    #[test]
    fn while_removals_go_on_only_a_small_table_that_stops_scans_is_rewritten() {
        let polls = |has_stopped_a_scan, disk_bytes| {
            (0..70).map(move |more| Poll {
                disk_bytes,
                has_stopped_a_scan,
                ..poll(2 * MANY, MANY + more)
            })
        };
        assert_eq!(due(polls(true, BUSY_BYTES_MAX), u64::MAX), [0, 30, 60]);
        assert!(due(polls(false, BUSY_BYTES_MAX), u64::MAX).is_empty());
        assert!(due(polls(true, BUSY_BYTES_MAX + 1), u64::MAX).is_empty());
    }
}
