//! A range of a route's parked runs, and the order in which to read it.

use std::ops::Range;

use xcron_core::features::recovery::ParkedOrder;

/// A run's position among the parked runs of its route: its due time in the high 64 bits, and a hash that breaks ties.
pub(super) type DueOrder = u128;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Scan {
    pub(super) order: ParkedOrder,
    pub(super) positions: Range<DueOrder>,
}

impl Scan {
    pub(super) fn oldest_first(positions: Range<DueOrder>) -> Self {
        Self {
            order: ParkedOrder::OldestFirst,
            positions,
        }
    }

    pub(super) fn newest_first(positions: Range<DueOrder>) -> Self {
        Self {
            order: ParkedOrder::NewestFirst,
            positions,
        }
    }

    /// Removes `position`, and everything that the scan reads before it.
    pub(super) fn advance_past(&mut self, position: DueOrder) {
        if self.order == ParkedOrder::OldestFirst {
            self.positions.start = position + 1;
        } else {
            self.positions.end = position;
        }
    }

    pub(super) fn finish(&mut self) {
        self.positions.start = self.positions.end;
    }
}
