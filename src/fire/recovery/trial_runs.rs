//! Chooses the run with which a node tests a failing receiver. Any one rule could keep choosing runs that always fail,
//! so several rules take turns.

use std::ops::Range;

use crate::recovery::scan::Scan;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Choice {
    Oldest,
    Newest,
    Random,
    /// The next run of a rotation through all of them.
    Rotation,
}

/// The oldest and the newest run are each chosen every 45 seconds.
const CYCLE: [Choice; 6] = [
    Choice::Newest,
    Choice::Oldest,
    Choice::Random,
    Choice::Newest,
    Choice::Oldest,
    Choice::Rotation,
];

#[derive(Debug, Default)]
pub(super) struct TrialRuns {
    /// The place of the next trial run in [`CYCLE`].
    turn: usize,
    oldest: u128,
    newest: u128,
    rotation_from: u128,
}

impl TrialRuns {
    /// The scan whose first run should be the next trial run among `positions`.
    pub(super) fn next_scan(&self, positions: Range<u128>, random: u128) -> Scan {
        let from = match CYCLE[self.turn] {
            Choice::Newest => return Scan::newest_first(positions),
            Choice::Oldest => 0,
            Choice::Random => self.oldest + random % (self.newest.saturating_sub(self.oldest) + 1),
            Choice::Rotation => self.rotation_from.max(self.oldest + 1),
        };
        Scan::oldest_first(from.max(positions.start)..positions.end)
    }

    /// Records that the run at `position` has been chosen.
    pub(super) fn note(&mut self, position: u128) {
        match CYCLE[self.turn] {
            Choice::Oldest => self.oldest = position,
            Choice::Newest => self.newest = position,
            Choice::Rotation => self.rotation_from = position + 1,
            Choice::Random => {}
        }
        self.turn = (self.turn + 1) % CYCLE.len();
    }
}
