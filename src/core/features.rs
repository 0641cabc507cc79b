//! Each feature has its rows, its decisions and the effect of its operations here. Its bytes in the log are in `op/`.

pub mod alerts;
pub mod calendars;
pub mod jobs;
pub mod overdue;
pub mod periods;
pub mod runs;
pub mod undelete;
