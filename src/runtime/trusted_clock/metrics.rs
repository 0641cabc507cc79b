//! The metrics of the trusted clock.

use crate::metrics::{Counters, declare};

declare! {
    /// The metrics of the trusted clock.
    pub struct Metrics {
        /// Large wall clock jumps accepted, by source of confirmation.
        accepted: Counters = "clock_jumps_accepted", "by";
    }
}
