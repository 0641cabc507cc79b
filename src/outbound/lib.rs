//! All that a node sends to others than its peers: HTTP with its DNS, TLS and proxy, and the messages of alerts.

pub mod channels;
pub mod deliver;
pub mod target_rules;
