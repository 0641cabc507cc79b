//! Tests of gossip on a network in memory, with tokio's paused time.
mod hostile;
mod hub;
mod parts;
mod seal;
mod udp;

mod long {
    mod cluster;
}
