//! The metrics of the disk space.

use crate::metrics::{Gauge, declare};

declare! {
    /// The metrics of the disk.
    pub struct Metrics {
        /// Bytes free on the disk of the data directory.
        free: Gauge = "disk_free_bytes";
        /// Bytes used on the disk of the data directory, by whomever.
        used: Gauge = "disk_used_bytes";
    }
}
