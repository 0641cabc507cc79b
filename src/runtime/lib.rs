//! Process-level services for all parts of a node: time, random numbers, threads, metrics, disk space, open files and
//! secrets.

pub mod account;
pub mod blocking;
pub mod boxed;
pub mod busy_threads;
pub mod clock;
pub mod disk;
pub mod entropy;
pub mod events;
pub mod failure;
pub mod fair_queue;
pub mod fast_map;
pub mod log_limit;
pub mod metrics;
pub mod names;
pub mod networks;
pub mod open_files;
pub mod readiness;
pub mod recent;
pub mod searches;
pub mod secret;
pub mod socket;
pub mod trust;
pub mod trusted_clock;
pub mod version;
