//! The stored forms of Raft's data: log ids, votes, memberships and entries.
//!
//! The library's own encoding is never used. `log.rs`, `machine.rs` and `promise.rs` store these records, `wire.rs` sends them.
//! The tests freeze the bytes.

use std::collections::BTreeSet;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use xcron_core::stored::{self, RecordError};
use xcron_types::id::NodeId;

/// Version 1 belongs to data format 1, which orders its log ids in another way.
const RECORD_V2: u8 = 2;

/// The identity of a log entry. Two logs that have the same one agree on all entries up to it. The log with the higher last id is
/// the more up to date one. The default stands before the first entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LogId {
    /// Term of the leader that wrote the entry.
    pub term: u64,
    /// Place in the log, from 1.
    pub index: u64,
}

/// The newest term that a replica knows, and its vote in that term.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Vote {
    pub term: u64,
    /// 0 if it has not voted.
    pub candidate: NodeId,
}

/// The members of a group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Configuration {
    pub voters: BTreeSet<NodeId>,
    /// During a joint consensus the voters before it, otherwise empty. A decision needs a majority of each set.
    pub outgoing: BTreeSet<NodeId>,
    /// All members that are not in `voters`.
    pub learners: BTreeSet<NodeId>,
}

impl Configuration {
    /// Every voter and learner.
    pub fn nodes(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.voters.union(&self.learners).copied()
    }

    pub fn is_joint(&self) -> bool {
        !self.outgoing.is_empty()
    }

    pub fn is_voter(&self, node: NodeId) -> bool {
        self.voters.contains(&node) || self.outgoing.contains(&node)
    }

    /// Whether the nodes for which `counts` holds can decide.
    pub(crate) fn is_quorum(&self, counts: impl Fn(NodeId) -> bool) -> bool {
        let is_majority = |set: &BTreeSet<NodeId>| 2 * set.iter().filter(|node| counts(**node)).count() > set.len();
        is_majority(&self.voters) && (!self.is_joint() || is_majority(&self.outgoing))
    }

    pub(crate) fn is_only_voter(&self, node: NodeId) -> bool {
        self.is_quorum(|voter| voter == node)
    }
}

/// How far the store has applied the log of a group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppliedPosition {
    pub applied: LogId,
    /// Index of the entry that has set the members.
    pub members_index: u64,
    pub members: Configuration,
}

impl AppliedPosition {
    /// Reads a stored position, which is empty before the first entry.
    pub fn decode(bytes: &[u8]) -> Result<Self, RecordError> {
        if bytes.is_empty() {
            return Ok(Self::default());
        }
        decode("position", bytes)
    }
}

/// One entry of a log. The leader encodes it once; all logs and messages have these same bytes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EntryRecord<'a> {
    pub term: u64,
    #[serde(borrow)]
    pub content: Content<'a>,
}

/// What an entry does. Append-only.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Content<'a> {
    /// Nothing: the first entry of a leader, which commits those of earlier leaders.
    Blank,
    /// Changes tasks (`core/op.rs`).
    Operations(#[serde(serialize_with = "stored::raw_bytes")] &'a [u8]),
    /// Sets the members of the group, from the moment at which a replica knows that it is committed.
    Members(Configuration),
}

impl<'a> EntryRecord<'a> {
    pub fn decode(bytes: &'a [u8]) -> Result<Self, RecordError> {
        decode("log entry", bytes)
    }
}

pub fn encode<T: Serialize>(record: &T) -> Bytes {
    stored::versioned(RECORD_V2, record).into()
}

/// Reads a record. `what` names it in an error.
pub fn decode<'a, T: Deserialize<'a>>(what: &'static str, bytes: &'a [u8]) -> Result<T, RecordError> {
    stored::decode(what, RECORD_V2, bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn joint() -> Configuration {
        Configuration {
            voters: [1, 2, 4].into(),
            outgoing: [1, 2, 3].into(),
            learners: [3].into(),
        }
    }

    fn frozen<'a, T: Serialize + Deserialize<'a> + PartialEq + std::fmt::Debug>(record: &T, bytes: &'a [u8]) {
        assert_eq!(encode(record), bytes);
        assert_eq!(decode::<T>("record", bytes).as_ref(), Ok(record));
    }

    #[test]
    fn the_stored_bytes_are_frozen() {
        let applied = LogId { term: 7, index: 300 };
        frozen(&applied, &[2, 7, 0xac, 2]);
        frozen(&Vote { term: 7, candidate: 9 }, &[2, 7, 9]);
        let entry = |content| EntryRecord { term: 7, content };
        frozen(&entry(Content::Blank), &[2, 7, 0]);
        frozen(&entry(Content::Operations(b"ab")), &[2, 7, 1, 2, b'a', b'b']);
        frozen(
            &entry(Content::Members(joint())),
            &[2, 7, 2, 3, 1, 2, 4, 3, 1, 2, 3, 1, 3],
        );
        let position = AppliedPosition {
            applied,
            members_index: 5,
            members: joint(),
        };
        frozen(&position, &[2, 7, 0xac, 2, 5, 3, 1, 2, 4, 3, 1, 2, 3, 1, 3]);
    }

    #[test]
    fn a_position_of_the_former_engine_is_refused() {
        let refused = AppliedPosition::decode(&[1, 0, 0, 0, 0]);
        assert!(
            matches!(refused, Err(RecordError::Version { version: 1, .. })),
            "{refused:?}"
        );
    }

    #[test]
    fn a_joint_consensus_needs_both_majorities() {
        for (nodes, decide) in [
            (&[1, 2][..], true),
            (&[1, 4], false),
            (&[1, 3], false),
            (&[1, 3, 4], true),
        ] {
            assert_eq!(joint().is_quorum(|node| nodes.contains(&node)), decide, "{nodes:?}");
        }
        assert!(!Configuration::default().is_quorum(|_| true));
    }
}
