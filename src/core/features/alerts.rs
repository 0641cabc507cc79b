//! Alerts: the steps from a run's outcome to a message for a channel, without any I/O.
//!
//! ```text
//! event --> outbox --seal--> batch --collect--> mailbox --compose--> message --send--> history
//! ```
//!
//! The outbox is in the task's group. Mailboxes, one per rule and channel, are in the *home group* of the namespace.
//! Each stage keeps its events until the next stage has stored them. For example, if a leader dies before a batch is
//! acknowledged, the next leader sends the batch again, and the home group ignores the duplicate.
//!
//! `rules.rs` is a group's copy of the rules, `conditions.rs` decides what they report, and `event.rs` builds the
//! events. `rows.rs` defines outboxes and mailboxes, and `sending.rs` decides when to send. For people,
//! `incidents.rs` composes the messages instead. See doc/design/alerts.md#alerts.

pub(crate) mod apply;
pub mod channel;
pub mod conditions;
#[doc(hidden)]
pub mod coverage;
pub mod event;
pub mod incidents;
pub mod message;
pub mod rows;
pub mod rule;
pub mod rules;
pub mod sending;
pub mod shared;
#[doc(hidden)]
pub mod successes;
