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
const START_GRACE_US: u64 = 10_000;
/// Two scans may compute the same due time this far apart, in microseconds.
const SCAN_TOLERANCE_US: u64 = 1_000;

#[derive(Clone, Debug, Default)]
pub(super) struct UpcomingRuns {
    /// Due times more than one round trip away, each with its number of runs.
    due_later: VecDeque<(u64, usize)>,
    /// Due times within one round trip, each with the number of runs that have not started.
    expected_soon: VecDeque<(u64, usize)>,
    /// The latest due time taken from `due_later`, so that a new scan does not count it twice.
    last_counted_due_us: u64,
    round_trip_us: u64,
}

impl UpcomingRuns {
    /// Returns how many runs need their rate-limit slots requested by now, to get them in time from the flow's limiter.
    /// For example, with a round trip of 40 ms to the limiter, these are the unstarted runs due in the next 40 ms.
    ///
    /// `scanned` is a new list of monotonic due times, each with its number of runs, or `None` to keep the old list.
    pub(super) fn advance(&mut self, scanned: Option<Vec<(Duration, usize)>>, now_us: u64) -> usize {
        if let Some(scanned) = scanned {
            self.replace_due_times(scanned);
        }

        self.forget_future_runs_if_limiter_is_fast();
        self.start_expecting_runs_due_soon(now_us);
        self.stop_expecting_missing_runs(now_us);

        self.expected_soon.iter().map(|(_, run_count)| run_count).sum()
    }

    /// A limiter that responds very quickly can be asked at the due time, so no run needs a slot in advance.
    fn forget_future_runs_if_limiter_is_fast(&mut self) {
        if self.round_trip_us < ROUND_TRIP_US_MIN {
            self.due_later.clear();
        }
    }

    /// Moves the runs that are now due within one round trip to the limiter from `due_later` to `expected_soon`.
    fn start_expecting_runs_due_soon(&mut self, now_us: u64) {
        let horizon_us = now_us + self.round_trip_us;
        while let Some((due_us, run_count)) = self.due_later.pop_front_if(|(due_us, _)| *due_us <= horizon_us) {
            // A later scan lists this due time again, and must then skip it.
            self.last_counted_due_us = due_us;

            // If the due time has passed, it is too late to ask in advance. The runs then ask as they are queued.
            if due_us > now_us {
                self.expected_soon.push_back((due_us, run_count));
            }
        }
    }

    /// Stops expecting the runs that should have started by now, because their tasks may have been deleted.
    fn stop_expecting_missing_runs(&mut self, now_us: u64) {
        self.expected_soon
            .retain(|(due_us, _)| now_us < due_us + START_GRACE_US);
    }

    /// Replaces the due times that are more than one round trip away with those of a new scan. Skips the ones that have
    /// already been counted.
    fn replace_due_times(&mut self, scanned: Vec<(Duration, usize)>) {
        self.due_later = scanned
            .into_iter()
            .map(|(at, run_count)| (u64::try_from(at.as_micros()).unwrap_or(u64::MAX), run_count))
            .filter(|(due_us, _)| *due_us > self.last_counted_due_us + SCAN_TOLERANCE_US)
            .collect();
    }

    pub(super) fn note_begun(&mut self, mut begun: usize) {
        while let Some((_, count)) = self.expected_soon.pop_front_if(|(_, count)| *count <= begun) {
            begun -= count;
        }
        if let Some((_, count)) = self.expected_soon.front_mut() {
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
            .due_later
            .front()
            .map(|(at_us, _)| at_us.saturating_sub(self.round_trip_us));
        next_request_us
            .into_iter()
            .chain(self.expected_soon.front().map(|(at_us, _)| at_us + START_GRACE_US))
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
            [960_000, 1_000_000 + START_GRACE_US].map(|now_us| expected.advance(None, now_us)),
            [3, 0]
        );
    }

    #[test]
    fn a_ledger_nearby_is_not_asked_ahead() {
        assert_eq!(expecting(500).advance(None, 999_900), 0);
    }
}
