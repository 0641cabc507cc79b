//! A node's traffic to systems outside the cluster: HTTP requests, with their DNS, TLS and proxy handling, and alert
//! messages.

pub mod channels;
pub mod deliver;
pub mod target_rules;
