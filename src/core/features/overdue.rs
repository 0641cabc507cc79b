//! Overdue work: runs and periods that should be finished by now, whatever holds them up (doc/reference/alerts.md#when-work-is-overdue).
//!
//! Each run or period passes through these states:
//!
//! ```text
//! due --deadline passes--> overdue --leader reports it--> reported --each day, periods only--> reminded
//! ```
//!
//! An item leaves any state when it succeeds or is marked as resolved. For example, a daily period that is due at 01:00
//! and keeps failing is reported at 01:15, and gets a reminder at 01:15 on the next day.
//!
//! `assess.rs` decides what is overdue. Alerts (`notice.rs`), the health report (`findings.rs`) and the health shown
//! for a task all use that one result. `late.rs` covers the work that finished before any scan saw it.

mod apply;
pub mod assess;
pub mod expired;
pub mod findings;
pub mod gone;
pub mod item;
pub mod late;
pub mod notice;
pub mod summary;
#[cfg(test)]
mod tests;
