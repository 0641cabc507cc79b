//! Decides when a table is rewritten because of its tombstones: the rows that only say that an older row was removed.
//!
//! fjall merges by the number and size of files, so on a node that gets no more writes, every scan would step over them for ever.
//! Asked once a second by `fjall_kv.rs`; `merger.rs` does the work.

use std::iter::Sum;

/// Fewer tombstones than this are not worth the syncs of a flush and a merge.
pub(super) const TOMBSTONES_MIN: u64 = 4_096;
/// A rewrite reads at most so many rows for each tombstone that it drops. A task that is created, deleted and expired leaves three rows
/// for one tombstone, so this must be well above three.
const ROWS_PER_TOMBSTONE_MAX: u64 = 6;
/// Largest table that is rewritten while removals go on, in bytes. Its other merges wait meanwhile.
const BUSY_BYTES_MAX: u64 = 256 << 20;
/// While removals go on, a table is rewritten at most once in so many polls.
const BUSY_REST_POLLS: u32 = 30;

/// How many rows some part of a table has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct RowCount {
    /// With tombstones and hidden rows.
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

/// A table at one poll.
#[derive(Clone, Copy, Debug)]
pub(super) struct Poll {
    pub(super) rows: RowCount,
    pub(super) disk_bytes: u64,
    /// Tombstones have stopped a scan since the last poll.
    pub(super) has_stopped_a_scan: bool,
}

/// What is remembered of one table between two polls.
#[derive(Debug, Default)]
pub(super) struct Watch {
    tombstones: u64,
    rest: u32,
}

impl Watch {
    /// Whether the table is to be rewritten now, if that may take `bytes_max` on the disk.
    pub(super) fn is_due(&mut self, poll: Poll, bytes_max: u64) -> bool {
        let is_quiet = std::mem::replace(&mut self.tombstones, poll.rows.tombstones) == poll.rows.tombstones;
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

    /// The polls at which the table is rewritten.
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
