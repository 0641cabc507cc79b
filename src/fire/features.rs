//! Background work of group leaders for alerts, calendars, jobs and periods. `cluster/supervisor.rs` runs the loops.

pub mod alerts;
pub mod calendars;
pub mod jobs;
pub mod periods;
