//! The measurements for one adjustment of a path's limit.
//!
//! A queue delays every request, whereas an uneven handler delays only some. So the quickest response under full load
//! shows how long the queue is, even where the average shows nothing.

#![expect(clippy::cast_precision_loss, reason = "counts of requests are small")]

use std::time::Duration;

/// A round lasts until as many requests have ended as were in flight at its peak, and some of them were sent under
/// that load.
#[derive(Debug, Default)]
pub(super) struct Round {
    began: Duration,
    peak_load: u64,
    responses: u64,
    /// Requests that were found to hang, or have ended without reaching a handler.
    unmeasured: u64,
    /// The shortest response time among the samples: the requests that were sent in this round, near its peak load.
    quickest: Option<Duration>,
    samples: u64,
    /// The load with which the latest sample was sent.
    sampled_load: u64,
}

impl Round {
    pub(super) fn begin(now: Duration) -> Self {
        Self {
            began: now,
            ..Self::default()
        }
    }

    pub(super) fn note_load(&mut self, load: u64) {
        self.peak_load = self.peak_load.max(load);
    }

    pub(super) fn note_ended_unmeasured(&mut self, requests: u64) {
        self.unmeasured += requests;
    }

    /// Counts a response. `load` is the load with which its request was sent, if that was in this round.
    pub(super) fn note_response(&mut self, load: Option<u64>, limit: u64, took: Duration) {
        self.responses += 1;

        // A probe may have raised the peak beyond what other requests can reach.
        if let Some(load) = load
            && 4 * load > 3 * self.peak_load.min(limit)
        {
            self.quickest = Some(self.quickest.unwrap_or(took).min(took));
            self.samples += 1;
            self.sampled_load = load;
        }
    }

    /// Returns the round's result if it is over.
    pub(super) fn summary(&self, limit: u64, samples_min: u64, now: Duration) -> Option<RoundSummary> {
        if self.responses + self.unmeasured < self.peak_load || self.samples < samples_min.max(self.peak_load / 8) {
            return None;
        }
        Some(RoundSummary {
            load: self.sampled_load.max(self.peak_load.min(limit)),
            quickest: self.quickest?,
            samples: self.samples,
            responses: self.responses,
            duration: now.saturating_sub(self.began),
        })
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct RoundSummary {
    pub(super) load: u64,
    pub(super) quickest: Duration,
    pub(super) samples: u64,
    responses: u64,
    duration: Duration,
}

impl RoundSummary {
    /// How many requests the receiver finishes in `time`, at this round's throughput.
    pub(super) fn finished_within(&self, time: Duration) -> f64 {
        self.responses as f64 * time.div_duration_f64(self.duration.max(Duration::from_micros(1)))
    }
}
