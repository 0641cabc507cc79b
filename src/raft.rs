//! Consensus: the Raft groups that this node hosts. The only module that uses openraft.
//!
//! - `groups.rs` is all groups of this node, `group.rs` is one of them.
//! - `log.rs` is openraft's log on the shared log stream, `machine.rs` its state machine on the store.
//! - `proposer.rs` collects operations into log entries.
//! - `leading.rs` claims a leadership, `transfer.rs` hands it over, `check_quorum.rs` ends it without a majority.
//! - `outlast.rs` handles voters that will stop soon, `suspension.rs` a machine that was suspended.
//! - `removal.rs` removes a replica, `promise.rs` keeps the votes that it gave.
//! - `wire.rs`, `network.rs` and `serve.rs` are the messages between replicas, `install.rs` installs snapshots.
//! - `runtime.rs` is the async runtime for openraft.
//! - `shorten.rs` shortens the logs when the disk is nearly full.
//! - `recover.rs` restores a cluster whose majority is lost permanently.
mod check_quorum;
mod departing;
mod error_text;
mod fires;
pub mod group;
pub mod groups;
mod install;
mod installs;
mod leading;
pub mod log;
pub mod machine;
mod members;
mod metrics;
pub mod network;
mod outlast;
mod parts;
mod promise;
pub mod proposer;
mod records;
pub mod recover;
mod removal;
mod roll_call;
mod runtime;
pub mod serve;
mod shorten;
pub mod suspension;
pub mod transfer;
mod types;
mod wire;

#[cfg(test)]
mod suite;
#[cfg(test)]
pub mod testing;
#[cfg(test)]
mod tests;

pub use check_quorum::check_quorum;
pub use fires::FireGuard;
pub use group::{ChangeError, Group, Leadership, ReadError};
pub use groups::Groups;
pub use machine::AppliedHook;
pub use members::{MemberState, Members, Standing};
pub use metrics::Metrics;
pub use parts::{LogSteps, RaftParts, StartError};
pub use proposer::{ProposeError, Proposer};
pub use shorten::shorten_logs;
pub use transfer::{DRAIN_TIMEOUT, TransferMode};
