//! Translates between xcron's records and the types of raft-rs. Only what is translated here can reach the library from
//! another node: no proposal, no priority, no snapshot, and no protobuf.

use bytes::Bytes;
use raft_rs::eraftpb::{
    ConfChangeSingle, ConfChangeTransition, ConfChangeType, ConfChangeV2, ConfState, Entry, Message as RaftMessage,
    MessageType,
};
use raft_rs::{CAMPAIGN_TRANSFER, Config, Raft, Storage};

use crate::raft::records::{self, Configuration, Content, EntryRecord, LogId};
use crate::raft::wire::{Body, Election};
use xcron_core::stored::RecordError;
use xcron_types::id::NodeId;
use xcron_types::limits::APPEND_BYTES_MAX;

/// Most messages with entries that one follower has not answered yet.
pub(super) const APPENDS_IN_FLIGHT_MAX: usize = 16;

/// The library's state machine on this storage. It never gets a tick: all timers are those of `replica/`.
pub(super) fn start<S: Storage>(node: NodeId, storage: S) -> Raft<S> {
    let config = Config {
        max_size_per_msg: APPEND_BYTES_MAX as u64,
        max_inflight_msgs: APPENDS_IN_FLIGHT_MAX,
        pre_vote: true,
        // `Body::Committed` tells it, and needs no answer.
        skip_bcast_commit: true,
        ..Config::new(node)
    };
    let silent = slog::Logger::root(slog::Discard, slog::o!());
    Raft::new(&config, storage, &silent).expect("the settings are valid, and no node has the id 0")
}

/// Encoded entries as the library has them, from the index `first` on.
pub(super) fn entries(first: u64, encoded: Vec<Bytes>) -> Result<Vec<Entry>, RecordError> {
    let entry = |(index, data): (u64, Bytes)| {
        let term = EntryRecord::decode(&data)?.term;
        Ok(Entry {
            term,
            index,
            data,
            ..Entry::default()
        })
    };
    (first..).zip(encoded).map(entry).collect()
}

/// The bytes of an entry. The library itself makes only blank ones.
pub(super) fn encoded(entry: &Entry) -> Bytes {
    if entry.data.is_empty() {
        return records::encode(&EntryRecord {
            term: entry.term,
            content: Content::Blank,
        });
    }
    entry.data.clone()
}

/// A message without content.
pub(super) fn bare(msg_type: MessageType, from: NodeId, term: u64) -> RaftMessage {
    RaftMessage {
        msg_type,
        from,
        term,
        ..RaftMessage::default()
    }
}

/// The message of another replica as the library reads it. `None` if the library has no such message.
pub(super) fn incoming(from: NodeId, term: u64, body: Body) -> Result<Option<RaftMessage>, RecordError> {
    let with = |kind, id: LogId, commit: LogId| RaftMessage {
        index: id.index,
        log_term: id.term,
        commit: commit.index,
        commit_term: commit.term,
        ..bare(kind, from, term)
    };
    Ok(Some(match body {
        Body::Append {
            previous,
            commit,
            entries: encoded,
        } => RaftMessage {
            commit,
            entries: entries(previous.index + 1, encoded)?.into(),
            ..with(MessageType::MsgAppend, previous, LogId::default())
        },
        Body::Appended { index } => RaftMessage {
            index,
            ..bare(MessageType::MsgAppendResponse, from, term)
        },
        Body::Rejected { index, hint } => RaftMessage {
            index,
            reject: true,
            reject_hint: hint.index,
            log_term: hint.term,
            ..bare(MessageType::MsgAppendResponse, from, term)
        },
        Body::AskVote { election, last, commit } => match election {
            Election::PreVote => with(MessageType::MsgRequestPreVote, last, commit),
            Election::Timeout | Election::Transfer => with(MessageType::MsgRequestVote, last, commit),
        },
        Body::Voted {
            is_pre_vote,
            is_granted,
            commit,
        } => {
            let kind = if is_pre_vote {
                MessageType::MsgRequestPreVoteResponse
            } else {
                MessageType::MsgRequestVoteResponse
            };
            RaftMessage {
                reject: !is_granted,
                ..with(kind, LogId::default(), commit)
            }
        }
        Body::TakeOver => bare(MessageType::MsgTimeoutNow, from, term),
        Body::Committed(_) | Body::Heartbeat { .. } | Body::Confirmed { .. } => return Ok(None),
    }))
}

/// A message of the library as it is sent. `None` for heartbeats and snapshots, which `replica/` sends in its own way.
pub(super) fn outgoing(message: &RaftMessage) -> Option<Body> {
    let id = LogId {
        term: message.log_term,
        index: message.index,
    };
    let commit = LogId {
        term: message.commit_term,
        index: message.commit,
    };
    let ask = |election| Body::AskVote {
        election,
        last: id,
        commit,
    };
    let voted = |is_pre_vote| Body::Voted {
        is_pre_vote,
        is_granted: !message.reject,
        commit,
    };
    Some(match message.msg_type {
        MessageType::MsgAppend => Body::Append {
            previous: id,
            commit: commit.index,
            entries: message.entries.iter().map(encoded).collect(),
        },
        MessageType::MsgAppendResponse if message.reject => Body::Rejected {
            index: id.index,
            hint: LogId {
                index: message.reject_hint,
                ..id
            },
        },
        MessageType::MsgAppendResponse => Body::Appended { index: id.index },
        MessageType::MsgRequestPreVote => ask(Election::PreVote),
        MessageType::MsgRequestVote if message.context == CAMPAIGN_TRANSFER => ask(Election::Transfer),
        MessageType::MsgRequestVote => ask(Election::Timeout),
        MessageType::MsgRequestPreVoteResponse => voted(true),
        MessageType::MsgRequestVoteResponse => voted(false),
        MessageType::MsgTimeoutNow => Body::TakeOver,
        _ => return None,
    })
}

pub(super) fn conf_state(members: &Configuration) -> ConfState {
    let (learners_next, learners) = members
        .learners
        .iter()
        .partition(|node| members.outgoing.contains(node));
    ConfState {
        voters: members.voters.iter().copied().collect(),
        voters_outgoing: members.outgoing.iter().copied().collect(),
        learners,
        learners_next,
        ..ConfState::default()
    }
}

/// The changes that take the library from one membership to the next. An entry has all members, the library wants differences.
pub(super) fn conf_changes(before: &Configuration, after: &Configuration) -> Vec<ConfChangeV2> {
    let single = |change_type| {
        move |node_id| ConfChangeSingle {
            change_type,
            node_id,
            ..ConfChangeSingle::default()
        }
    };
    let voters = after.voters.difference(&before.voters).copied();
    let learners = after.learners.difference(&before.learners).copied();
    let removed = before.nodes().filter(|node| after.nodes().all(|stays| stays != *node));
    let mut differences: Vec<_> = voters.map(single(ConfChangeType::AddNode)).collect();
    differences.extend(learners.map(single(ConfChangeType::AddLearnerNode)));
    differences.extend(removed.map(single(ConfChangeType::RemoveNode)));
    let change = |transition| ConfChangeV2 {
        transition,
        changes: differences.clone().into(),
        ..ConfChangeV2::default()
    };
    if before.voters.is_empty() {
        // The first entry of every log has one voter.
        return vec![change(ConfChangeTransition::Auto)];
    }
    let leave_joint = ConfChangeV2::default;
    let mut changes = Vec::from_iter(before.is_joint().then(leave_joint));
    if after.is_joint() || !differences.is_empty() {
        changes.push(change(ConfChangeTransition::Explicit));
        changes.extend((!after.is_joint()).then(leave_joint));
    }
    changes
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use raft_rs::storage::MemStorage;

    use super::*;

    fn sorted(mut state: ConfState) -> ConfState {
        for nodes in [
            &mut state.voters,
            &mut state.voters_outgoing,
            &mut state.learners,
            &mut state.learners_next,
        ] {
            nodes.sort_unstable();
        }
        state
    }

    proptest! {
        #[test]
        fn the_library_has_the_members_of_the_last_entry(steps in prop::collection::vec(
            (prop::collection::btree_set(1_u64..7, 1..5), prop::collection::btree_set(1_u64..7, 0..3), any::<bool>()), 0..8,
        )) {
            let mut raft = start(1, MemStorage::new());
            let mut before = Configuration::default();
            for (voters, learners, is_joint) in [([2].into(), [].into(), false)].into_iter().chain(steps) {
                let outgoing = if is_joint { before.voters.clone() } else { [].into() };
                let after = Configuration { learners: &(&learners | &outgoing) - &voters, voters, outgoing };
                for change in conf_changes(&before, &after) {
                    raft.apply_conf_change(&change).expect("a valid change");
                }
                prop_assert_eq!(sorted(raft.prs().conf().to_conf_state()), conf_state(&after));
                before = after;
            }
        }
    }
}
