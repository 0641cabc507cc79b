//! One module per feature, with its stored rows, the leader's decisions and the code that applies its operations. The
//! operations' log formats are in `op/`.

pub mod alerts;
pub mod calendars;
pub(crate) mod fixed_delay;
pub mod jobs;
pub mod lost;
pub mod overdue;
pub mod periods;
pub mod recovery;
pub mod repeats;
pub mod revisions;
pub mod runs;
pub mod undelete;
