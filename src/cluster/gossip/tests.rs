//! Tests of gossip on a network in memory, with tokio's paused time.
mod cluster;
mod hostile;
mod hub;
mod parts;
mod seal;
mod udp;
