//! The metrics of the log stream. The writer updates them at every sync.

use xcron_runtime::metrics::buckets::{BATCH_BYTES, BATCH_COUNTS, WORK_SECONDS};
use xcron_runtime::metrics::{Histogram, SecondsGauge, declare};

declare! {
    /// The log stream's metrics.
    pub struct Metrics {
        /// Writes per log sync, across all groups.
        batch_jobs: Histogram = "log_batch_jobs", BATCH_COUNTS;
        /// Bytes written per log sync.
        batch_bytes: Histogram = "log_batch_bytes", BATCH_BYTES;
        /// Duration of a log sync.
        sync: Histogram = "log_sync_seconds", WORK_SECONDS;
        /// Duration of the latest log sync, in seconds.
        latest_sync: SecondsGauge = "log_latest_sync_seconds";
    }
}
