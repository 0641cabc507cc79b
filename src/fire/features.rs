//! What leaders do for each feature besides firing. `cluster/supervisor.rs` runs their loops.

pub mod alerts;
pub mod calendars;
pub mod jobs;
pub mod periods;
