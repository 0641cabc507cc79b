//! xcron, a timer service.
//!
//! # Map
//! `api` takes requests, `router` finds the task's group, `raft` commits through `wal`, `core` decides, `store` keeps the
//! state, `fire` delivers. `node` puts them together, `cli` is the program.
//!
//! Layer rule: `core` imports only `id` and `limits`; everything else follows doc/architecture.md and `tests/tidy.rs`.
pub mod api;
pub mod blocking;
pub mod cli;
pub mod clock;
pub mod cluster;
pub mod config;
pub mod core;
pub mod entropy;
pub mod events;
pub mod failure;
pub mod fire;
pub mod format1;
pub mod header_keys;
pub mod id;
pub mod identity;
pub mod limits;
pub mod log_limit;
pub mod membership;
pub mod metrics;
pub mod net;
pub mod networks;
pub mod node;
pub mod open_files;
pub mod pace;
pub mod peer;
pub mod placement;
pub mod raft;
pub mod readiness;
pub mod recent;
pub mod router;
pub mod searches;
pub mod secret;
pub mod signature;
pub mod space;
pub mod store;
pub mod target_rules;
pub mod trust;
pub mod trusted_clock;
pub mod version;
pub mod wal;
