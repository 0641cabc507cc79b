//! Converts between the JSON types of the API and the stored definition of a task: `read.rs` checks a request, and `show.rs` builds
//! a response. `/v1`, exports and imports use the same form.

pub mod callback;
pub mod fields;
pub mod headers;
pub mod json;
mod old_show;
mod outcome;
mod range;
pub mod read;
pub mod schedule;
pub mod show;
pub mod sizes;
pub mod table;
pub mod task;
mod url;

pub use old_show::{DefinitionForm, ScheduleForm};
pub use outcome::OutcomeForm;
pub use show::result_body;
pub use xcron_types::json::{invalid, merge};

#[cfg(test)]
mod tests;
