//! A task's definition as JSON: `task.rs` has its fields, `read.rs` reads them, `show.rs` writes them. `/v1`, exports and imports
//! use the same form.

pub mod fields;
pub mod headers;
pub mod json;
mod outcome;
pub mod read;
pub mod schedule;
mod show;
pub mod sizes;
pub mod table;
pub mod task;
mod url;

pub use outcome::{OutcomeForm, result_body};
pub use show::{DefinitionForm, ScheduleForm};
pub use xcron_types::json::{invalid, merge};

#[cfg(test)]
mod tests;
