//! A node's data on disk: the write-ahead log, the state of its Raft groups, and its identity.

pub mod header_keys;
pub mod identity;
pub mod store;
pub mod wal;
