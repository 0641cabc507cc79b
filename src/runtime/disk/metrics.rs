//! The metrics of the disk space.

use crate::metrics::{Gauge, declare};

declare! {
    /// The metrics of the disk.
    pub struct Metrics {
        /// Free bytes on the data disk.
        free: Gauge = "disk_free_bytes";
        /// Used bytes on the data disk, including files of other programs.
        used: Gauge = "disk_used_bytes";
    }
}
