//! Consensus: the Raft groups that this node hosts. The only module that uses raft-rs.
//!
//! - `groups.rs` is all groups of this node, `group.rs` one of them, as the rest of the node sees it. `proposer.rs`, `changes.rs`
//!   and `transfer.rs` are its calls for operations, members and leadership.
//! - `replica.rs` is the Raft state of one group, and `engine.rs` the one loop over all of them. `library.rs` speaks to raft-rs.
//! - `log.rs` is a group's log, which `shorten.rs` keeps short. `machine.rs` applies it to the store when `applier.rs` says so.
//! - `wire.rs` has the messages between replicas, `outbox.rs` sends them, and `serve.rs` receives them.
//! - `sending.rs` sends old entries and snapshots, `install.rs` installs snapshots.
//! - `leading.rs` claims a leadership, `graceful_shutdown.rs` handles voters that will stop soon.
//! - `removal.rs` removes a replica, `promise.rs` keeps the votes that it gave.
//! - `verifier.rs` has groups verified, `verify.rs` compares the replicas of one, `checking.rs` checks one replica.
//! - `recover.rs` restores a cluster whose majority is lost permanently.
mod applier;
mod burst;
mod calendar;
mod changes;
mod checking;
mod checks;
mod compact;
mod demand;
mod departing;
mod engine;
mod error;
mod fence;
mod fires;
mod graceful_shutdown;
mod group;
mod groups;
mod hook;
mod install;
mod installs;
mod leading;
mod library;
mod log;
mod machine;
mod members;
mod metrics;
mod outbox;
mod parts;
mod progress;
mod proposal;
mod proposer;
pub mod records;
pub mod recover;
mod removal;
mod replica;
mod roll_call;
mod sending;
mod serve;
mod slots;
mod tombstone;
mod transfer;
#[cfg(feature = "testing")]
#[doc(hidden)]
pub mod transfer_log;
mod verifier;
mod verify;
mod wake;
pub mod wire;

#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;

pub use crate::compat::compact_logs;
pub use compact::compact_followed_logs;
pub use error::{ChangeError, ProposeError, StartError};
pub use fence::SendFence;
#[doc(hidden)]
pub use fence::SendFence as Bar;
pub use fires::FireGuard;
pub use group::{Group, Leadership};
pub use groups::Groups;
pub use hook::{AppliedHook, Unrecorded};
pub use members::{MemberState, Members, Standing};
pub use metrics::Metrics;
pub use parts::{LogSteps, RaftParts};
pub use progress::ApplyProgress;
pub use transfer::{DRAIN_TIMEOUT, TransferMode};
pub use xcron_storage::store::BACKLOG_FULL;
