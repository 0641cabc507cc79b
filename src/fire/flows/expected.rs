//! Asks for the turns of a flow before its fires are due, by the time that an answer takes. So a distant ledger makes no fire late.
//!
//! A turn then comes at about the due time, and waits only a moment for its fire: the flow keeps its rate.

use std::collections::VecDeque;
use std::time::Duration;

/// A ledger that answers sooner is asked when the fire is due, in microseconds.
const ROUND_TRIP_US_MIN: u64 = 2_000;
/// A longer time is that of an election, in microseconds.
const ROUND_TRIP_US_MAX: u64 = 400_000;
/// How long after its due time a fire is still expected, in microseconds. It may have been deleted.
const PATIENCE_US: u64 = 10_000;

#[derive(Clone, Debug, Default)]
pub(super) struct ExpectedFires {
    /// The due times that are not near yet, with their numbers of fires.
    later: VecDeque<(u64, usize)>,
    /// Those that are near, and have not begun.
    near: VecDeque<(u64, usize)>,
    /// The last due time that has been near.
    near_to_us: u64,
    round_trip_us: u64,
}

impl ExpectedFires {
    /// Takes the due times of a new look, if there was one. Returns how many fires to ask for now.
    pub(super) fn advance(&mut self, seen: Option<Vec<(Duration, usize)>>, now_us: u64) -> usize {
        if let Some(seen) = seen {
            let seen = seen
                .into_iter()
                .map(|(at, count)| (u64::try_from(at.as_micros()).unwrap_or(u64::MAX), count));
            // Two looks may differ by a millisecond about one due time.
            self.later = seen.filter(|(at_us, _)| *at_us > self.near_to_us + 1_000).collect();
        }
        if self.round_trip_us < ROUND_TRIP_US_MIN {
            self.later.clear();
        }
        while let Some(next) = self
            .later
            .pop_front_if(|(at_us, _)| *at_us <= now_us + self.round_trip_us)
        {
            self.near_to_us = next.0;
            self.near.extend(Some(next).filter(|(at_us, _)| *at_us > now_us));
        }
        self.near.retain(|(at_us, _)| now_us < at_us + PATIENCE_US);
        self.near.iter().map(|(_, count)| count).sum()
    }

    pub(super) fn note_begun(&mut self, mut begun: usize) {
        while let Some((_, count)) = self.near.pop_front_if(|(_, count)| *count <= begun) {
            begun -= count;
        }
        if let Some((_, count)) = self.near.front_mut() {
            *count -= begun;
        }
    }

    /// It follows a shorter time at once, and a longer one slowly: a turn that comes early waits, which shifts it against the rate.
    pub(super) fn note_round_trip(&mut self, took_us: u64) {
        if took_us <= ROUND_TRIP_US_MAX {
            self.round_trip_us = took_us.min(self.round_trip_us.midpoint(took_us));
        }
    }

    /// When [`Self::advance`] has something to do.
    pub(super) fn next_us(&self) -> Option<u64> {
        let later = self
            .later
            .front()
            .map(|(at_us, _)| at_us.saturating_sub(self.round_trip_us));
        later
            .into_iter()
            .chain(self.near.front().map(|(at_us, _)| at_us + PATIENCE_US))
            .min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Three fires are due at one second, and the ledger takes this long.
    fn expecting(round_trip_us: u64) -> ExpectedFires {
        let mut expected = ExpectedFires {
            round_trip_us,
            ..ExpectedFires::default()
        };
        assert_eq!(expected.advance(Some(vec![(Duration::from_secs(1), 3)]), 0), 0);
        expected
    }

    #[test]
    fn turns_are_asked_for_one_round_trip_ahead_and_once() {
        let mut expected = expecting(40_000);
        assert_eq!(expected.next_us(), Some(960_000));
        assert_eq!(expected.advance(None, 960_000), 3);
        assert_eq!(
            expected.advance(Some(vec![(Duration::from_micros(1_000_400), 3)]), 970_000),
            3
        );
        expected.note_begun(2);
        assert_eq!(expected.advance(None, 1_001_000), 1);
    }

    #[test]
    fn a_fire_that_does_not_come_is_given_up() {
        let mut expected = expecting(40_000);
        assert_eq!(
            [960_000, 1_000_000 + PATIENCE_US].map(|now_us| expected.advance(None, now_us)),
            [3, 0]
        );
    }

    #[test]
    fn a_ledger_nearby_is_not_asked_ahead() {
        assert_eq!(expecting(500).advance(None, 999_900), 0);
    }
}
