//! The metrics of the trusted clock.

use crate::metrics::{Counters, declare};

declare! {
    /// The metrics of the trusted clock.
    pub struct Metrics {
        /// Large jumps of the wall clock that were accepted, by who confirmed them.
        accepted: Counters = "clock_jumps_accepted", "by";
    }
}
