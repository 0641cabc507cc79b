//! Background work of group leaders for alerts, calendars, jobs and periods. `cluster/supervisor.rs` runs the loops.
//!
//! # Bounds of the background loops
//!
//! No namespace may cause unbounded work on a node.
//!
//! - Scans for `late` and other alert conditions with a duration: A fixed scan rate for each condition. For `late`,
//!   namespaces have equal shares. While there is a backlog, each also gets a share for scanning its own tasks
//!   (`tests/it/alerts.rs`).
//! - Recovery of persistent runs: Two trial runs for each of 256 routes of a namespace every 15 s, and waves of at most
//!   1,024 runs (`src/fire/recovery/backlog/tests.rs`).
//! - Relay of alert events: Stored once for up to 16 sets of rules; 100 mailboxes a second for each namespace
//!   (`src/core/features/alerts/apply/tests/shared.rs`).
//! - Sending alerts: One message at a time for each channel, at its service's rate
//!   (`src/core/features/alerts/sending.rs`).
//! - The output of running jobs: A size for each node (`src/cluster/router/jobs/live_output.rs`).
//! - Responses and job output: `fire.output_bytes_max` (`tests/it/jobs.rs`).
//! - The list of runs: A number and a size for each verdict (`src/cluster/router/runs/tests.rs`).
//! - Rendering business-day placeholders: A small budget for each run. Longer work waits for the namespace's turn to
//!   search (`src/schedule/calendar/tests.rs`).
//! - Batches: Half of the memory that other namespaces leave (`src/fire/dispatch/batch.rs`).
//! - Preparing bursts, and connecting in advance: A share of each (`src/storage/store/prepared.rs`,
//!   `src/outbound/deliver/connection_tests.rs`).
//! - Measuring the speed of flows: 1,024 flows. The namespace with the most is evicted first (`src/fire/speeds.rs`).
//! - Polling the parents of waiting periods: 4,096 queries per namespace every 2 s; further ones take turns
//!   (untested).
//! - Moving runs after a calendar's change: Calendars take turns, in bounded steps (`tests/it/calendars.rs`).
//! - Timeouts of jobs: One timer for each running job (`src/server/node/tests/jobs.rs`).
//! - Verification, trimming a full disk, the watchdog: No namespace can start them (`tests/it/recovery/cluster/verify.rs`,
//!   `tests/it/recovery/disk.rs`, `tests/it/recovery/cluster/watchdog.rs`).

pub mod alerts;
pub mod calendars;
pub mod jobs;
pub mod periods;
mod task_page;

/// Returns the earlier of two times, either of which may be missing.
pub(crate) fn earliest(one_ms: Option<u64>, other_ms: Option<u64>) -> Option<u64> {
    one_ms.into_iter().chain(other_ms).min()
}
