//! The metrics of the log stream. The writer updates them at every sync.

use xcron_runtime::metrics::buckets::{BATCH_BYTES, BATCH_COUNTS, WORK_SECONDS};
use xcron_runtime::metrics::{Gauge, Histogram, declare};

declare! {
    /// The log stream's metrics.
    pub struct Metrics {
        /// Writes of all groups that shared one sync of the log.
        batch_jobs: Histogram = "log_batch_jobs", BATCH_COUNTS;
        /// Bytes written for one sync of the log.
        batch_bytes: Histogram = "log_batch_bytes", BATCH_BYTES;
        /// Time of one sync of the log.
        sync: Histogram = "log_sync_seconds", WORK_SECONDS;
        /// Time of the latest sync of the log, in microseconds.
        latest_sync_us: Gauge = "log_latest_sync_us";
    }
}
