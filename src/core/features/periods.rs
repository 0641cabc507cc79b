//! Periods: a task with `period` runs once for each day, week or month, whatever happens to its schedule (doc/decisions/063-periods.md).
//!
//! `ledger.rs` has the state, and `advance.rs` moves it after each operation. A leader opens periods in `due.rs`, serves clients in
//! `request.rs`, and asks parents in `needs.rs`.

mod advance;
pub(crate) mod apply;
pub mod dates;
pub mod due;
pub mod form;
pub mod ledger;
pub mod list;
pub mod needs;
pub mod notes;
pub mod request;
pub mod rule;
#[cfg(test)]
mod tests;
