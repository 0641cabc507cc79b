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
/// Two scans may compute the same due time this far apart, in microseconds.
const SCAN_TOLERANCE_US: u64 = 1_000;

#[derive(Clone, Debug, Default)]
pub(super) struct UpcomingRuns {
    /// Due times more than one round trip away, each with its number of runs.
    beyond_round_trip: VecDeque<(u64, usize)>,
    /// Due times within one round trip, each with the number of runs that have not started.
    within_round_trip: VecDeque<(u64, usize)>,
    /// The latest due time taken from `beyond_round_trip`, so that a new scan does not count it twice.
    counted_to_us: u64,
    round_trip_us: u64,
}

impl UpcomingRuns {
    /// Updates the list of upcoming runs, and returns how many need their rate-limit slots requested by now. These are
    /// the runs that have not started, and are due within one round trip to the flow's limiter.
    ///
    /// `scanned` is a new list of monotonic due times, each with its number of runs, or `None` to keep the old list.
    pub(super) fn advance(&mut self, scanned: Option<Vec<(Duration, usize)>>, now_us: u64) -> usize {
        if let Some(scanned) = scanned {
            self.replace_due_times(scanned);
        }

        // A limiter that responds this fast can be asked at the due time.
        if self.round_trip_us < ROUND_TRIP_US_MIN {
            self.beyond_round_trip.clear();
        }

        // Move the due times that have come within one round trip. Runs that are already due request their own slots.
        let horizon_us = now_us + self.round_trip_us;
        while let Some((due_us, run_count)) = self.beyond_round_trip.pop_front_if(|(due_us, _)| *due_us <= horizon_us) {
            self.counted_to_us = due_us;
            if due_us > now_us {
                self.within_round_trip.push_back((due_us, run_count));
            }
        }

        // Stop expecting runs that should have started by now, because their tasks may have been deleted.
        self.within_round_trip
            .retain(|(due_us, _)| now_us < due_us + PATIENCE_US);
        self.within_round_trip.iter().map(|(_, run_count)| run_count).sum()
    }

    /// Replaces the due times that are more than one round trip away with those of a new scan. Skips the ones that have
    /// already been counted.
    fn replace_due_times(&mut self, scanned: Vec<(Duration, usize)>) {
        self.beyond_round_trip = scanned
            .into_iter()
            .map(|(at, run_count)| (u64::try_from(at.as_micros()).unwrap_or(u64::MAX), run_count))
            .filter(|(due_us, _)| *due_us > self.counted_to_us + SCAN_TOLERANCE_US)
            .collect();
    }

    pub(super) fn note_begun(&mut self, mut begun: usize) {
        while let Some((_, count)) = self.within_round_trip.pop_front_if(|(_, count)| *count <= begun) {
            begun -= count;
        }
        if let Some((_, count)) = self.within_round_trip.front_mut() {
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

    /// Returns the next time at which [`Self::advance`] must be called, or `None` if no run is expected.
    pub(super) fn next_us(&self) -> Option<u64> {
        let next_request_us = self
            .beyond_round_trip
            .front()
            .map(|(at_us, _)| at_us.saturating_sub(self.round_trip_us));
        next_request_us
            .into_iter()
            .chain(self.within_round_trip.front().map(|(at_us, _)| at_us + PATIENCE_US))
            .min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sets up three runs due at one second, with the given round-trip time to the limiter.
    fn expecting(round_trip_us: u64) -> UpcomingRuns {
        let mut expected = UpcomingRuns {
            round_trip_us,
            ..UpcomingRuns::default()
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
