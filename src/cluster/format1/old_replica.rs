//! Describes a group's replica as the old release has left it: its log, its Raft votes, and whether it is complete.

use std::ops::Range;

use crate::format1::convert;
use crate::format1::error::MigrationError;
use crate::format1::records as old;
use crate::raft::records::{LogId, Vote};
use xcron_storage::wal::GroupLog;

/// What format 1 has stored about one replica, apart from its rows and log entries.
pub(super) struct OldReplica {
    pub(super) condition: ReplicaCondition,
    pub(super) log: GroupLog,
    pub(super) log_span: LogSpan,
    pub(super) vote: Option<Vote>,
    /// The tombstone from the last time that this node deleted a replica of the group, if it ever has.
    pub(super) earlier_tombstone: Option<Tombstone>,
}

impl OldReplica {
    /// Returns the tombstone that this replica leaves if it is deleted. It also covers any earlier tombstone, which it
    /// replaces.
    pub(super) fn tombstone(&self) -> Tombstone {
        let earlier = self.earlier_tombstone.unwrap_or_default();
        Tombstone {
            vote: self.vote.unwrap_or(earlier.vote),
            last_entry: self.log_span.last.max(earlier.last_entry),
        }
    }
}

/// The last Raft vote and last log entry of a deleted replica, in the current format. They keep a later replica on this
/// node from casting a conflicting vote.
#[derive(Clone, Copy, Default)]
pub(super) struct Tombstone {
    pub(super) vote: Vote,
    pub(super) last_entry: LogId,
}

impl Tombstone {
    pub(super) fn from_old_format(old: &old::Tombstone) -> Self {
        Self {
            vote: old.vote.map_or_default(convert::vote),
            last_entry: old.last.map_or_default(convert::log_id),
        }
    }
}

/// The entries that a format 1 log covers, as ids in the current format.
#[derive(Clone, Copy)]
pub(super) struct LogSpan {
    /// The last entry that was deleted from the front of the log. The log starts after it.
    pub(super) purged: LogId,
    /// The log's last entry. Equals `purged` if the log is empty.
    pub(super) last: LogId,
}

impl LogSpan {
    /// Returns the format 1 indexes of all entries after `entry`.
    pub(super) fn old_indexes_after(self, entry: LogId) -> Range<u64> {
        let first_index = entry.index + 1;
        let end_index = self.last.index + 1;
        to_old_index(first_index)..to_old_index(end_index)
    }
}

/// The condition in which the old release has left a replica.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ReplicaCondition {
    Complete,
    PartlyRemoved,
    InstallingSnapshot,
}

/// Converts a log index of format 1, which counts from 0, to the current format, which counts from 1.
pub(super) fn to_new_index(old_index: u64) -> u64 {
    old_index + 1
}

pub(super) fn to_old_index(new_index: u64) -> u64 {
    new_index - 1
}

/// Returns the vote that is saved in a format 1 log, converted to the current format.
pub(super) fn saved_vote(log: &GroupLog) -> Result<Option<Vote>, MigrationError> {
    let Some(bytes) = log.vote.as_deref() else {
        return Ok(None);
    };
    let vote: old::Vote = old::read("vote", bytes)?;
    Ok(Some(convert::vote(vote)))
}

/// Returns the id of the last entry that a format 1 log has saved as committed, if any.
pub(super) fn saved_commit(log: &GroupLog) -> Result<Option<old::LogId>, MigrationError> {
    let Some(bytes) = log.committed.as_deref() else {
        return Ok(None);
    };
    let committed: Option<old::LogId> = old::read("commit index", bytes)?;
    Ok(committed)
}
