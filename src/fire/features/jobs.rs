//! Node-level support for long jobs: report URLs for receivers, and each flow's count of running jobs.
//!
//! `dispatch/jobs.rs` starts and ends jobs, following the rules in `core/features/jobs.rs`.

mod counts;
mod urls;

pub use counts::count_jobs;
pub(crate) use counts::{ChangedJobs, JobCounts};
pub use urls::{Origins, ReportUrls};
