//! Requests a flow's rate-limit slots (permissions to start one run each) one network round trip before its runs are
//! due. The flow's limiter may be on a distant node, and asking only at the due time would delay the runs.
//!
//! Each slot arrives at about the due time and is held only briefly, so the flow still keeps to its rate.

use std::collections::VecDeque;
use std::time::Duration;

/// Below this round-trip time to the flow's limiter, slots are not requested in advance. In microseconds.
const ROUND_TRIP_US_MIN: u64 = 2_000;
/// Longer round trips are attributed to a leader election and ignored. In microseconds.
const ROUND_TRIP_US_MAX: u64 = 400_000;
/// How long after its due time a run that has not started is still expected, in microseconds. After that, no rate-limit
/// slot is requested for it in advance, because its task may have been deleted.
const PATIENCE_US: u64 = 10_000;

#[derive(Clone, Debug, Default)]
pub(super) struct ExpectedFires {
    /// Due times more than one round trip away, each with its number of fires.
    later: VecDeque<(u64, usize)>,
    /// Due times within one round trip, each with the number of fires that have not started.
    near: VecDeque<(u64, usize)>,
    /// The latest due time taken from `later`, so that a new scan does not count it twice.
    latest_near_us: u64,
    round_trip_us: u64,
}

impl ExpectedFires {
    /// Updates the upcoming due times from `scanned`, the result of a new scan if there was one. Returns how many
    /// rate-limit slots to request now.
    pub(super) fn advance(&mut self, scanned: Option<Vec<(Duration, usize)>>, now_us: u64) -> usize {
        if let Some(scanned) = scanned {
            // Skip the due times that were already moved to `near`. Allow one millisecond of difference, because two
            // scans may compute the same due time that far apart.
            self.later = scanned
                .into_iter()
                .map(|(at, count)| (u64::try_from(at.as_micros()).unwrap_or(u64::MAX), count))
                .filter(|(at_us, _)| *at_us > self.latest_near_us + 1_000)
                .collect();
        }

        // A nearby limiter responds fast enough to be asked at the due time.
        if self.round_trip_us < ROUND_TRIP_US_MIN {
            self.later.clear();
        }

        // Slots must be requested now for the runs that are due within one round trip.
        let horizon_us = now_us + self.round_trip_us;
        while let Some((at_us, count)) = self.later.pop_front_if(|(at_us, _)| *at_us <= horizon_us) {
            self.latest_near_us = at_us;
            if at_us > now_us {
                self.near.push_back((at_us, count));
            }
        }

        // Stop expecting runs that should have started by now, because their tasks may have been deleted.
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

    /// Updates the round-trip estimate, which falls at once but rises slowly. An overestimate would fetch slots early,
    /// and holding them distorts the rate.
    pub(super) fn note_round_trip(&mut self, took_us: u64) {
        if took_us <= ROUND_TRIP_US_MAX {
            self.round_trip_us = took_us.min(self.round_trip_us.midpoint(took_us));
        }
    }

    /// Returns the next time at which [`Self::advance`] must be called, or `None` if no fire is expected.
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

    /// Sets up three fires due at one second, with the given round-trip time to the limiter.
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
