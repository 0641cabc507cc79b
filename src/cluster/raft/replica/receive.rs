//! The messages of other replicas: which of them reach the library, and the heartbeats, which mostly need not.

use std::time::Duration;

use raft_rs::StateRole;
use raft_rs::eraftpb::MessageType;

use crate::raft::library;
use crate::raft::members::CAUGHT_UP_ENTRIES;
use crate::raft::records::LogId;
use crate::raft::replica::Replica;
use crate::raft::replica::turn::COLLECTED_ENTRIES;
use crate::raft::wire::{Body, Message};
use xcron_core::stored::RecordError;
use xcron_types::id::NodeId;

impl Replica {
    /// Takes a message that arrived before `now`. Returns the confirmation of a heartbeat. That need not wait for the disk,
    /// because a replica is bound for one lease after every start.
    pub fn receive(&mut self, from: NodeId, message: Message, now: Duration) -> Result<Option<Message>, RecordError> {
        let Message { group, term, body } = message;
        // For the library, the term 0 marks a command of its own node.
        if self.is_stopped() || term == 0 {
            return Ok(None);
        }
        match body {
            Body::Heartbeat { sent, commit } => {
                if self.follow(from, term, now) {
                    self.learn_commit(commit);
                    let backlog = commit
                        .index
                        .saturating_sub(self.machine.applied_index() + COLLECTED_ENTRIES.max(self.deferred_entries()));
                    self.following.heard(now, backlog);
                    // So no leader takes it for a successor, or counts it as a replica.
                    let backlog = backlog.max(if self.is_damaged() { CAUGHT_UP_ENTRIES + 1 } else { 0 });
                    return Ok(Some(Message {
                        group,
                        term,
                        body: Body::Confirmed { sent, backlog },
                    }));
                }
            }
            Body::Confirmed { sent, backlog } => self.confirmed(from, term, sent, backlog),
            Body::Committed(commit) => self.learn_commit(commit),
            body => {
                if self.admit(from, term, &body, now)
                    && let Some(message) = library::incoming(from, term, body)?
                {
                    self.step(message);
                }
            }
        }
        Ok(None)
    }

    /// Whether the library gets this message.
    fn admit(&mut self, from: NodeId, term: u64, body: &Body, now: Duration) -> bool {
        match body {
            Body::Append { .. } => self.follow(from, term, now) && !self.is_installing && !self.writes.is_full(),
            Body::AskVote { election, last, .. } => !self.is_bound(*election, *last, now) && !self.writes.is_full(),
            Body::TakeOver => self.may_stand(),
            // An answer of a node that was removed must not end a term.
            _ if self.raft.prs().get(from).is_none() => false,
            answer => {
                if self.led_term() == Some(term) {
                    self.correct_progress(from, answer);
                }
                true
            }
        }
    }

    /// A leader has called. Returns whether this replica follows it; otherwise it is told of the newer term.
    pub(super) fn follow(&mut self, leader: NodeId, term: u64, now: Duration) -> bool {
        let is_followed = |replica: &Self| (replica.raft.leader_id, replica.raft.term) == (leader, term);
        if !is_followed(self) && !self.writes.is_full() {
            self.step(library::bare(MessageType::MsgHeartbeat, leader, term));
        }
        if is_followed(self) {
            self.timer.hear(now);
        }
        is_followed(self)
    }

    /// A log that has a committed entry agrees with all later leaders up to it, whoever has told of it.
    pub(super) fn learn_commit(&mut self, commit: LogId) {
        let follows = self.raft.state == StateRole::Follower;
        if follows && commit.term != 0 && self.raft.raft_log.maybe_commit(commit.index, commit.term) {
            self.observe();
            // A follower collects entries before it applies them, so most commits need no turn of the engine.
            if self.writes.has_new_members || self.machine.has_proposals() || self.has_collected_a_batch() {
                self.wake.add(self.id);
            }
        }
    }
}
