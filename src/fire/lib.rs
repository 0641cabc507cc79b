//! Firing: from the due index to the callback, and back into the log.
//!
//! `window.rs` holds the next due times of a group, and `group.rs` is its loop. `queues.rs` shares the limits fairly among
//! namespaces and targets, `dispatch.rs` makes the attempts, and the crate `outbound` sends them.
pub mod dispatch;
pub mod features;
pub mod firing;
pub mod flows;
pub mod group;
pub mod handover;
mod holds;
mod keys;
mod lane_owners;
mod metrics;
mod outbox;
pub mod queues;
mod recorder;
mod recovery;
pub mod scrub;
mod speeds;
pub mod test_clock;
pub mod throttle;
mod upgrade;
pub mod window;
pub mod windows;

pub use metrics::{AnswerClass, Metrics};
