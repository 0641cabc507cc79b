//! Alerts without any I/O: from the outcome of a run to a message for a channel.
//!
//! `rules.rs` is a group's copy of the rules, `conditions.rs` decides what they report, and `event.rs` describes it. `rows.rs` holds
//! events on their way to a message, and `sending.rs` decides when to send it. See doc/decisions/054-alerts.md.

pub(crate) mod apply;
pub mod channel;
pub mod conditions;
pub mod event;
pub mod message;
pub mod rows;
pub mod rule;
pub mod rules;
pub mod sending;
pub mod shared;
