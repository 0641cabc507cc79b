//! Long jobs on a node: the URLs to which receivers report, and the number of running jobs of each flow.
//!
//! `dispatch/jobs.rs` starts and ends them. `core/features/jobs.rs` decides.

mod counts;
mod urls;

pub use counts::count_jobs;
pub(crate) use counts::{ChangedJobs, JobCounts};
pub use urls::{Origins, ReportUrls};
