//! Converts between the JSON types of the API and the stored definition of a task: `read.rs` checks a request, and `show.rs` builds
//! a response. `/v1`, exports and imports use the same form.

pub mod bulk;
pub mod calendar;
pub mod callback;
pub mod channel;
pub mod defaults;
pub mod details;
pub(crate) mod error;
mod fixed_delay;
mod handling;
pub mod headers;
pub mod interval;
pub mod json;
pub mod mistakes;
pub mod outset;
pub(crate) mod range;
pub mod read;
pub mod replace;
mod retry;
pub mod rule;
pub mod run_body;
pub mod schedule;
pub mod schedule_patch;
pub mod secret_subject;
pub mod show;
pub mod side_effects;
pub mod sizes;
mod url;

pub use show::result_body;
pub use xcron_types::json::{invalid, merge};

#[cfg(test)]
mod tests;
