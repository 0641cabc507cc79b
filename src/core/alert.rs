//! Alerts without any I/O: from the outcome of a run to a message for a channel.

pub mod message;
