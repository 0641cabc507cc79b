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
//! `incidents.rs` composes the messages instead, and `paging.rs` adds the keys that pagers need. `pacing.rs` keeps the
//! services' rate limits. See doc/design/alerts.md#alerts.
//!
//! Each group gets its own copy of the rules through its log. The copy's version is the directory's revision, and a
//! group accepts only a higher one. Writing a rule sends it to all groups, and a leader that has missed it proposes it
//! later. Only the difference is logged. A restore sets every copy. After a recovery that has set the directory back,
//! leaders replace their copies by compare-and-set.
//!
//! A run that is delivered within a second of its due time, for a task without an open alert, reads no rule.
//!
//! A batch of events is numbered by generation and log index. The home group keeps the highest number from each
//! source, to recognise repeats. A restore raises the generation, so new events are not mistaken for repeats. Groups
//! are backed up at different moments, so a restore can repeat or lack the events of that interval.
//!
//! A group has an outbox for each rule with unacknowledged events, and the home group has a mailbox for each rule and
//! channel. Each holds at most two digests of about 12 KiB. A namespace with several rules stores each event once. It
//! has a single outbox in each group, with a digest for each set of matching rules, and an inbox in its home group.
//! The inbox is emptied into 100 mailboxes a second. Beyond 16 sets in one batch, events go to the outboxes of their
//! individual rules.
//!
//! A webhook's message never changes once it has an id, so a receiver can drop repeats. A message that keeps failing
//! blocks only its own mailbox, and only for a limited time.
//!
//! The leader proposes `Inspect` only for a task with something new. Applying it checks again and marks the task, so
//! that each episode is reported once.
//!
//! Only the leader judges whether work is overdue, because periods need time zones and causes need the directory. Its
//! operation carries finished digests, and a mark for each of up to 128 tasks. The judgement can thus change without
//! changing how old logs replay. The marks cost one write for each overdue task. One high-water mark per group would be
//! cheaper, but would miss work whose deadline an edit moves into the past.

pub(crate) mod apply;
pub mod channel;
pub mod conditions;
pub mod coverage;
pub mod event;
pub mod incidents;
pub mod loss;
pub mod message;
pub mod pacing;
pub mod paging;
pub mod rows;
pub mod rule;
pub mod rules;
pub mod sending;
pub mod shared;
pub mod successes;
