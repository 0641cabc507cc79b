//! Background work of group leaders for alerts, calendars, jobs and periods. `cluster/supervisor.rs` runs the loops.

pub mod alerts;
pub mod calendars;
pub mod jobs;
pub mod periods;
mod task_page;

/// Returns the earlier of two times, either of which may be missing.
pub(crate) fn earliest(one_ms: Option<u64>, other_ms: Option<u64>) -> Option<u64> {
    one_ms.into_iter().chain(other_ms).min()
}
