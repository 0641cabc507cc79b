//! The messages between the replicas of groups, and their bytes.
//!
//! A [`Bundle`] has messages of many groups for one node, and is not answered. A [`RaftRequest`] is answered. Only defines the
//! encoding. Variants may only be appended, because the other node may run another release.

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::raft::records::{self, LogId};
use xcron_core::stored::RecordError;
use xcron_core::verify::{Checked, Integrity};
use xcron_types::id::GroupId;

/// Messages from one node to another. They may be lost.
pub type Bundle = Vec<Message>;

/// A message from one replica of a group to another.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Message {
    pub group: GroupId,
    /// The sender's term. In a pre-vote, and in its grant, the term of the election that would follow.
    pub term: u64,
    pub body: Body,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Body {
    /// Encoded entries that follow `previous`. Without entries, it asks whether the log has `previous`.
    Append {
        previous: LogId,
        commit: u64,
        entries: Vec<Bytes>,
    },
    /// The log on the sender's disk agrees with the leader's up to this index.
    Appended { index: u64 },
    /// The log lacks the entry with this index. The logs may agree at `hint`, but not after it.
    Rejected { index: u64, hint: LogId },
    /// This entry is committed.
    Committed(LogId),
    /// The sender leads. `sent` is a reading of its monotonic clock.
    Heartbeat { sent: Duration, commit: LogId },
    /// The sender has received that heartbeat, and helps to elect no other leader for one lease.
    /// `backlog` is the number of committed entries that it is late to apply.
    Confirmed { sent: Duration, backlog: u64 },
    AskVote {
        election: Election,
        last: LogId,
        commit: LogId,
    },
    Voted {
        is_pre_vote: bool,
        is_granted: bool,
        commit: LogId,
    },
    /// The leader asks the receiver to become leader.
    TakeOver,
}

/// Why a replica asks for votes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Election {
    /// It asks whether it would get the vote, before it begins a term.
    PreVote,
    Timeout,
    /// The leader has asked it to take over, so the voters are not bound by that leader's lease.
    Transfer,
}

impl Body {
    /// Whether leases or elections wait for it. Such a message overtakes entries.
    pub fn is_urgent(&self) -> bool {
        matches!(
            self,
            Self::Heartbeat { .. } | Self::Confirmed { .. } | Self::AskVote { .. } | Self::Voted { .. }
        )
    }

    /// Whether a leader sends it to make the receiver its follower.
    pub(crate) fn is_from_leader(&self) -> bool {
        matches!(self, Self::Append { .. } | Self::Heartbeat { .. })
    }

    /// Bytes of the entries in it.
    pub fn entry_bytes(&self) -> usize {
        match self {
            Self::Append { entries, .. } => entries.iter().map(Bytes::len).sum(),
            _ => 0,
        }
    }
}

/// A request of one replica to another.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RaftRequest {
    /// The next chunk of a snapshot, in order.
    Chunk(Bytes),
    /// The snapshot, which ends with the entry `last`, is complete. The sender leads in `term`.
    Install { term: u64, last: LogId },
    /// A node with a replica asks the leader whether it is no longer a member.
    ConfirmRemoval,
    /// Check your rows at the first blank entry after `after`.
    Check { after: LogId, pace: CheckPace },
    /// Asks for the result of that check.
    CheckResult { after: LogId },
    /// What the checks of all replicas have shown of the receiver.
    Verdict(Integrity),
    /// The rows of the sender are damaged: it asks the leader for a snapshot.
    Repair,
}

/// How much of the machine a check may take.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CheckPace {
    Background,
    OnDemand,
}

/// The answer to a [`RaftRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RaftAnswer {
    /// The receiver could not execute the request. Nothing was changed.
    Failed(String),
    /// The chunk is stored.
    Stored,
    /// The install is running, and this many parts of it are done. The sender should ask again.
    Installing(u64),
    Installed,
    /// Whether the receiver leads the group, and the sender is no member according to the committed membership.
    RemovalConfirmed(bool),
    /// The check is running, and this many steps of it are done.
    Checking(u64),
    Checked(Checked),
    /// The receiver is not checked, because it waits for a repair for this cause.
    Damaged(String),
    /// The request is taken.
    Accepted,
}

pub fn decode_bundle(bytes: &[u8]) -> Result<Bundle, RecordError> {
    records::decode("raft messages", bytes)
}

/// The bytes of a request to a group.
pub(crate) fn encode_request(group: GroupId, request: &RaftRequest) -> Bytes {
    records::encode(&(group, request))
}

pub fn decode_request(bytes: &[u8]) -> Result<(GroupId, RaftRequest), RecordError> {
    records::decode("raft request", bytes)
}

pub fn decode_answer(bytes: &[u8]) -> Result<RaftAnswer, RecordError> {
    records::decode("raft response", bytes)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const ID: LogId = LogId { term: 4, index: 5 };

    #[test]
    fn the_bytes_of_messages_are_frozen() {
        let (sent, commit) = (Duration::new(1, 2), LogId { term: 2, index: 3 });
        let ask = |election| Body::AskVote {
            election,
            last: ID,
            commit,
        };
        let entries = vec![Bytes::from_static(&[2, 4, 0])];
        for (body, bytes) in [
            (
                Body::Append {
                    previous: ID,
                    commit: 3,
                    entries,
                },
                &[0, 4, 5, 3, 1, 3, 2, 4, 0][..],
            ),
            (Body::Appended { index: 6 }, &[1, 6]),
            (Body::Rejected { index: 6, hint: ID }, &[2, 6, 4, 5]),
            (Body::Committed(ID), &[3, 4, 5]),
            (Body::Heartbeat { sent, commit }, &[4, 1, 2, 2, 3]),
            (Body::Confirmed { sent, backlog: 7 }, &[5, 1, 2, 7]),
            (ask(Election::PreVote), &[6, 0, 4, 5, 2, 3]),
            (ask(Election::Timeout), &[6, 1, 4, 5, 2, 3]),
            (ask(Election::Transfer), &[6, 2, 4, 5, 2, 3]),
            (
                Body::Voted {
                    is_pre_vote: true,
                    is_granted: false,
                    commit,
                },
                &[7, 1, 0, 2, 3],
            ),
            (Body::TakeOver, &[8]),
        ] {
            let bundle = vec![Message {
                group: GroupId(9),
                term: 7,
                body,
            }];
            let bytes = [&[2, 1, 9, 7], bytes].concat();
            assert_eq!(records::encode(&bundle), bytes);
            assert_eq!(decode_bundle(&bytes), Ok(bundle));
        }
    }

    #[test]
    fn the_bytes_of_requests_and_answers_are_frozen() {
        for (request, bytes) in [
            (RaftRequest::Chunk(Bytes::from_static(&[8])), &[2, 9, 0, 1, 8][..]),
            (RaftRequest::Install { term: 7, last: ID }, &[2, 9, 1, 7, 4, 5]),
            (RaftRequest::ConfirmRemoval, &[2, 9, 2]),
            (
                RaftRequest::Check {
                    after: ID,
                    pace: CheckPace::Background,
                },
                &[2, 9, 3, 4, 5, 0],
            ),
            (
                RaftRequest::Check {
                    after: ID,
                    pace: CheckPace::OnDemand,
                },
                &[2, 9, 3, 4, 5, 1],
            ),
            (RaftRequest::CheckResult { after: ID }, &[2, 9, 4, 4, 5]),
            (RaftRequest::Verdict(Integrity::Intact), &[2, 9, 5, 0]),
            (
                RaftRequest::Verdict(Integrity::Damaged("x".into())),
                &[2, 9, 5, 1, 1, b'x'],
            ),
            (
                RaftRequest::Verdict(Integrity::Disputed("x".into())),
                &[2, 9, 5, 2, 1, b'x'],
            ),
            (RaftRequest::Repair, &[2, 9, 6]),
        ] {
            assert_eq!(encode_request(GroupId(9), &request), bytes);
            assert_eq!(decode_request(bytes), Ok((GroupId(9), request)));
        }
        for (answer, bytes) in [
            (RaftAnswer::Failed("x".into()), &[2, 0, 1, b'x'][..]),
            (RaftAnswer::Stored, &[2, 1]),
            (RaftAnswer::Installing(6), &[2, 2, 6]),
            (RaftAnswer::Installed, &[2, 3]),
            (RaftAnswer::RemovalConfirmed(true), &[2, 4, 1]),
            (RaftAnswer::Checking(6), &[2, 5, 6]),
            (
                RaftAnswer::Checked(Checked {
                    index: 7,
                    release: 2,
                    digest: xcron_core::verify::Digest { version: 1, sum: 9 },
                    fault: Some("x".into()),
                }),
                &[2, 6, 7, 2, 1, 9, 1, 1, b'x'],
            ),
            (RaftAnswer::Damaged("x".into()), &[2, 7, 1, b'x']),
            (RaftAnswer::Accepted, &[2, 8]),
        ] {
            assert_eq!(records::encode(&answer), bytes);
            assert_eq!(decode_answer(bytes), Ok(answer));
        }
    }

    proptest! {
        #[test]
        fn any_bytes_are_refused_or_read_exactly(rest in prop::collection::vec(0_u8..9, 0..10)) {
            let bytes = [&[2, 1], rest.as_slice()].concat();
            if let Ok(bundle) = decode_bundle(&bytes) {
                prop_assert_eq!(records::encode(&bundle), bytes);
            }
        }
    }
}
