//! Periods: a task with `period` runs once for each day, week or month, whatever happens to its schedule (doc/decisions/063-periods.md).
//!
//! `ledger.rs` has the state, and `advance.rs` moves it after each operation. A leader opens periods in `due.rs`, serves clients in
//! `request.rs`, and asks parents in `needs.rs`.
//! `define.rs` fits a ledger to a new definition, `review.rs` computes the dates that follow from that, and `retired.rs` keeps the
//! ledger of a task that is deleted or has lost its `period`.

mod advance;
pub(crate) mod apply;
pub mod dates;
mod define;
pub mod due;
pub mod effect;
pub mod form;
mod holidays;
pub mod ledger;
pub mod list;
pub mod needs;
pub mod notes;
pub(crate) mod owed;
pub mod packed;
pub mod request;
pub mod retired;
mod review;
pub mod rule;
#[cfg(test)]
mod tests;
