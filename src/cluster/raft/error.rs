//! The errors of the groups' operations.

use xcron_storage::store::StoreError;
use xcron_types::id::GroupId;
use xcron_types::limits::PROPOSALS_PER_GROUP_MAX;

/// Why the groups did not start, or cannot go on.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StartError {
    /// The state cannot be read or is damaged.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// More of the log was purged than the state has applied: the state has lost acknowledged changes.
    #[error(
        "group {group}: the state is at log index {applied}, but the log before {purged} is purged: the state lost \
         acknowledged changes. Start with --rejoin to set the directory aside"
    )]
    StateBehindLog {
        group: GroupId,
        /// Last entry in the state.
        applied: u64,
        /// Last entry purged from the log.
        purged: u64,
    },
    /// The state has applied entries that are not in the log: the log has lost acknowledged entries.
    #[error(
        "group {group}: the state is at log index {applied}, but the log ends at {last}: the log lost acknowledged \
         entries. Start with --rejoin to set the directory aside"
    )]
    LogBehindState {
        group: GroupId,
        /// Last entry in the state.
        applied: u64,
        /// Last entry in the log.
        last: u64,
    },
    /// An earlier replica of the group on this node is still being removed.
    #[error("group {0}: the previous replica on this node is still being removed; retry")]
    Leaving(GroupId),
    /// The log or the disk reported an error.
    #[error("group {group}: {what}")]
    Raft { group: GroupId, what: String },
}

/// For `map_err`: wraps an error of the log or the disk for this group.
pub(super) fn refused<E: ToString>(group: GroupId) -> impl FnOnce(E) -> StartError {
    move |error| StartError::Raft {
        group,
        what: error.to_string(),
    }
}

/// Why an operation got no reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// Not done: too many operations are waiting already.
    #[error(
        "too many requests are waiting for the group's leader; limit proposals_per_group ({PROPOSALS_PER_GROUP_MAX})"
    )]
    Overloaded,
    /// Not done: this node does not lead the group.
    #[error("this node is not the leader of the task's group")]
    NotLeader,
    /// The operation may or may not have been applied.
    #[error("the outcome is unknown")]
    Unknown,
}

/// A change of membership or leadership that failed, or whose result is unknown.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ChangeError(pub(super) String);

impl ChangeError {
    pub(super) fn not_leader() -> Self {
        Self("this node is no longer the group's leader".into())
    }

    pub(super) fn unfinished() -> Self {
        Self("another membership change is in progress".into())
    }
}
