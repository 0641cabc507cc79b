//! Firing: from the due index to the callback, and back into the log.
//!
//! `window.rs` holds the next due times of a group, and `group.rs` is its loop. `queues.rs` shares the limits fairly among
//! namespaces and targets, `dispatch.rs` makes the attempts, and `deliver.rs` is the HTTP part and the only user of reqwest.
pub mod alerts;
pub mod calendars;
pub mod channels;
pub mod deliver;
pub mod dispatch;
pub mod firing;
pub mod flows;
pub mod group;
pub mod jobs;
mod metrics;
mod outbox;
pub mod queues;
mod recorder;
pub mod scrub;
mod speeds;
pub mod target_rules;
pub mod test_clock;
pub mod throttle;
pub mod window;
pub mod windows;

pub use metrics::{AnswerClass, Metrics};
