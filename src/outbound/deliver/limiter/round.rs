//! The measurements from which the limiter adjusts a target's load limit, collected in rounds.
//!
//! The limit changes after each *round*, which lasts until as many requests have ended as were in flight. The round's
//! quickest response under full load shows whether there is a queue: a queue delays every request, whereas an uneven
//! handler delays only some. It takes three such responses in a row to show one, because a single slow request proves
//! nothing.
//!
//! What the round shows decides the next limit:
//!
//! - No queue: The number of requests that the target finishes in a third of the timeout, and at least 50% more than
//!   before.
//! - No queue, and all responses together within an eighth of the timeout: The number that it finishes in four fifths
//!   of the timeout.
//! - A queue: The number that it finishes in a quarter of the timeout, and at least a sixteenth more than before.
//! - A queue, and no response within a third of the timeout: Half or less. If that shortens nothing, the handler
//!   itself is slow, and the limit rises again.
//! - Timeouts for more than an eighth of the requests: Half of those that were answered, but not below the first
//!   limit.
//!
//! The first limit is 32, divided among the nodes. It grows at most eightfold in a round. A target that has queued
//! starts its next burst from 32 at most, because the node that finished last had the target to itself. After ten idle
//! seconds, a lower limit returns to 32.
//!
//! Rejected:
//!
//! - Limiting only new connections: a proxy accepts them all, and a lost packet looks like a full listen queue.
//! - A first wave of 200: four workers that take 250 ms would need 12.5 s, and nothing tells them from a large service
//!   in advance.
//! - Raising the limit after silence: one worker with a slow handler then gets requests that time out, and runs them
//!   twice.

use std::time::Duration;

use crate::deliver::limiter::{RequestClass, THIRD_OF_TIMEOUT, WHOLE_TIMEOUT};

/// The largest factor by which the load limit may grow beyond a round's peak load.
const GROWTH_FACTOR_MAX: u64 = 8;
/// How many requests must be in flight at once for a round to show that the target works in parallel.
const PARALLEL_REQUESTS_MIN: u64 = 8;

/// Measurements for one adjustment of the load limit. A round ends when as much load has finished as was in flight at
/// its peak.
#[derive(Debug, Default)]
pub(super) struct Round {
    began: Duration,
    pub(super) peak_load: u64,
    pub(super) answered_load: u64,
    pub(super) timed_out_load: u64,
    /// The shortest response time among requests sent near the round's peak load. The minimum reveals queueing: a queue
    /// delays every request, whereas an uneven handler delays only some.
    quickest: Option<u64>,
    /// The number of response times from which `quickest` was taken.
    samples: u64,
}

impl Round {
    /// Begins a round at `now`, with `load` already in flight.
    pub(super) fn begin(now: Duration, load: u64) -> Self {
        Self {
            began: now,
            peak_load: load,
            ..Self::default()
        }
    }

    pub(super) fn is_over(&self) -> bool {
        self.answered_load + self.timed_out_load >= self.peak_load
    }

    /// Records a response time, if the request was sent at more than three quarters of the peak load.
    pub(super) fn sample_if_near_peak(&mut self, load_at_admission: u64, response_permille: u64) {
        if 4 * load_at_admission > 3 * self.peak_load {
            let quickest = self.quickest.unwrap_or(response_permille);
            self.quickest = Some(quickest.min(response_permille));
            self.samples += 1;
        }
    }

    /// Summarises a round that ends `now`. Its duration is expressed relative to the timeout of `request_class`.
    /// Returns `None` if no response time was sampled.
    pub(super) fn summarise(&self, request_class: RequestClass, now: Duration) -> Option<RoundSummary> {
        let quickest_response = self.quickest?;
        let elapsed = now.saturating_sub(self.began);
        Some(RoundSummary {
            peak_load: self.peak_load,
            answered_load: self.answered_load,
            timed_out_load: self.timed_out_load,
            quickest_response,
            samples: self.samples,
            // Even the shortest round has taken some time.
            duration: request_class.permille_of_timeout(elapsed).max(1),
        })
    }
}

/// The measurements of a round that has ended. Times are in thousandths of the timeout.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RoundSummary {
    pub(super) peak_load: u64,
    pub(super) answered_load: u64,
    timed_out_load: u64,
    pub(super) quickest_response: u64,
    pub(super) samples: u64,
    duration: u64,
}

impl RoundSummary {
    /// A round lasts until as much load has finished as was in flight at once, which takes about one response time.
    pub(super) fn typical_response_time(&self) -> u64 {
        self.duration
    }

    /// Whether the round was slow in a way that a queue cannot explain: less load than in the `previous` round did not
    /// speed up the responses, or one was fast at full load.
    pub(super) fn shows_slow_handler(&self, previous: &Self) -> bool {
        let is_slow = self.timed_out_load == 0 && self.duration > THIRD_OF_TIMEOUT;
        let load_fell_by_a_third = 3 * self.peak_load <= 2 * previous.peak_load;
        let is_equally_slow =
            self.quickest_response.abs_diff(previous.quickest_response) <= self.quickest_response / 16;
        let had_fast_response = self.quickest_response <= self.duration / 8;

        is_slow && ((load_fell_by_a_third && is_equally_slow) || had_fast_response)
    }

    /// Whether even the quickest response took noticeably longer than `baseline_time`, as happens in a queue.
    pub(super) fn delayed_every_request(&self, baseline_time: u64) -> bool {
        let noticeably_slower = baseline_time * 9 / 8;
        let negligible_time = (self.duration / 8).max(WHOLE_TIMEOUT / 16);
        self.answered_load > 0 && self.quickest_response > noticeably_slower.max(negligible_time)
    }

    pub(super) fn had_many_timeouts(&self) -> bool {
        8 * self.timed_out_load > self.peak_load
    }

    /// Whether the round was short, and many requests together took hardly longer than the quickest alone.
    pub(super) fn was_fast_and_parallel(&self, request_weight: u64) -> bool {
        let had_many_requests = self.peak_load >= PARALLEL_REQUESTS_MIN * request_weight;
        had_many_requests && self.duration <= (self.quickest_response * 5 / 4).min(WHOLE_TIMEOUT / 8)
    }

    /// Estimates the load that the target would finish in `time` at this round's throughput.
    pub(super) fn load_finishable_within(&self, time: u64) -> u64 {
        (self.answered_load * time / self.duration.max(1)).min(GROWTH_FACTOR_MAX * self.peak_load)
    }
}
