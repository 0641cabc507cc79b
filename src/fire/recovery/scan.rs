//! A range of a route's parked runs, and the order in which to read it.

use std::ops::Range;

use xcron_core::features::recovery::ParkedOrder;
use xcron_core::task::parked::ParkedRun;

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

    /// Moves on after reading the `page` of runs. An empty page ends the scan.
    pub(super) fn advance_past_page(&mut self, page: &[ParkedRun]) {
        let Some(last) = page.last() else {
            self.positions.start = self.positions.end;
            return;
        };

        if self.order == ParkedOrder::OldestFirst {
            self.positions.start = last.position() + 1;
        } else {
            self.positions.end = last.position();
        }
    }

    /// The lowest position that the scan has yet to read.
    pub(super) fn oldest_unread(&self) -> DueOrder {
        self.positions.start
    }
}
