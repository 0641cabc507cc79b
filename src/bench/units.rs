//! Units that all phases of the bench share: histograms, microseconds, refusals by code, numbers with separators.

use std::collections::BTreeMap;
use std::time::Duration;

use hdrhistogram::Histogram;
use serde::Serialize;

pub use xcron_types::text::thousands;

/// Largest time in a histogram: one hour, in microseconds. Larger ones count as this.
const HISTOGRAM_US_MAX: u64 = 3_600_000_000;

pub(crate) fn new_histogram() -> Histogram<u64> {
    Histogram::new_with_bounds(1, HISTOGRAM_US_MAX, 3).expect("the bounds are valid constants")
}

/// The answers with one error code.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct RefusedCalls {
    pub count: u64,
    /// The message of the first answer.
    pub message: String,
}

impl RefusedCalls {
    pub fn count(refusals: &mut BTreeMap<i64, Self>, code: i64, message: &str) {
        let first = || Self {
            count: 0,
            message: message.to_owned(),
        };
        refusals.entry(code).or_insert_with(first).count += 1;
    }
}

pub fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}
