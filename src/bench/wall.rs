//! The wall time in microseconds, for the arrival times of callbacks.
//!
//! The product's `Clock` rounds down to milliseconds, which is too coarse to measure it. Only the bench uses this function:
//! the simulation does not control it.

use std::time::{SystemTime, UNIX_EPOCH};

/// Microseconds since the Unix epoch.
#[expect(
    clippy::disallowed_methods,
    reason = "the bench measures from outside, finer than Clock's milliseconds"
)]
pub(crate) fn wall_us() -> u64 {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since_epoch.as_micros()).unwrap_or(u64::MAX)
}
