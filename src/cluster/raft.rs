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
//!
//! We guard against these known faults of raft-rs, listed by upstream number:
//!
//! - 557: a follower's next index can fall to its match index (`correct_progress`).
//! - 489: a new leader asserts that its log is durable (`may_stand` waits for the disk).
//! - 530: a candidate reads all unapplied entries (they are reported as applied).
//! - 537, 543: bounds on applying unpersisted entries (not in the pinned version; a leader with a hung disk steps down).
//! - 511, 512: panic with pre-vote and priorities in term 0 (no priorities; term 0 is dropped).
//! - RUSTSEC-2024-0437: recursion in protobuf 2 (no protobuf is parsed).
//! - RUSTSEC-2025-0057: `fxhash` is unmaintained (hashes only member ids).
//!
//! A library panic stops the node. On platforms without a bundled `protoc`, the build needs one installed.
//!
//! Rejected:
//!
//! - A single-threaded runtime: no faster, and it would cap large machines.
//! - rmqtt-raft-core (untried): one company's fork, whose protobuf 3 we do not need.
mod applier;
mod burst;
mod calendar;
mod changes;
mod checking;
mod checks;
mod compact;
mod delete_barrier;
mod demand;
mod departing;
mod engine;
mod error;
mod fires;
mod graceful_shutdown;
mod group;
mod groups;
mod handover;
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
pub mod transfer_log;
mod verifier;
mod verify;
mod wake;
pub mod wire;

#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;

pub use compact::compact_followed_logs;
pub use delete_barrier::DeleteBarrier;
pub use error::{ChangeError, ProposeError, StartError};
pub use fires::FireGuard;
pub use group::{Group, Leadership};
pub use groups::Groups;
pub use handover::{AttemptHolder, HandoverRequest, HandoverStep, OpenAttempt};
pub use hook::{AppliedHook, Unrecorded};
pub use members::{MemberState, Members, Standing};
pub use metrics::Metrics;
pub use parts::{LogSteps, RaftParts};
pub use progress::ApplyProgress;
pub use transfer::{DRAIN_TIMEOUT, TransferMode};
pub use xcron_storage::store::BACKLOG_FULL;
