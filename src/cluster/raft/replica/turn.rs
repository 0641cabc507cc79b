//! What a replica writes, sends and applies in one turn of the engine, and in which order.
//!
//! A message that makes a promise waits until all writes before it are on disk. A leader's entries make none: they are written and
//! sent at the same time, and its own copy counts only once it is synced (Ongaro's thesis, section 10.2.1).

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use raft_rs::eraftpb::Entry;
use tokio::sync::oneshot;

use crate::raft::applier::Priority;
use crate::raft::burst::Phase;
use crate::raft::library::{self, APPENDS_IN_FLIGHT_MAX};
use crate::raft::log::Log;
use crate::raft::machine::Machine;
use crate::raft::proposal;
use crate::raft::records::{self, Content, EntryRecord, LogId, Vote};
use crate::raft::replica::{LEASE, Replica};
use crate::raft::wire::{Body, Message};
use xcron_storage::wal::Done;
use xcron_types::id::{GroupId, NodeId};

/// Maximum number of uncommitted entries of one group. It is more than one so that an operation does not wait for the fsync of
/// the previous entry. See doc/design/replication.md#groups.
const ENTRIES_IN_FLIGHT_MAX: u64 = 4;
/// When this many messages wait for the disk, further requests are dropped. That bounds the memory behind a disk that hangs.
const HELD_MAX: usize = 4 * APPENDS_IN_FLIGHT_MAX;
/// A follower applies its entries when it has this many, or this many bytes, and else after this many heartbeats. One write for
/// many entries costs half as much as one for each.
pub(super) const COLLECTED_ENTRIES: u64 = 32;
const COLLECTED_BYTES: usize = 64 << 10;
const COLLECTED_BEATS: u32 = 3;

/// The work of all groups in one turn.
#[derive(Default)]
pub struct Turn {
    /// The monotonic time at its start.
    pub now: Duration,
    pub(in crate::raft) burst: Phase,
    pub messages: Vec<(NodeId, Message)>,
    pub to_apply: Vec<(Arc<Machine>, Priority)>,
    pub jobs: Vec<CatchUp>,
    /// The groups whose leadership was given up, by the reason.
    pub stepped_down: BTreeMap<&'static str, Vec<u16>>,
}

/// Work of a leader for one follower that waits for the disk or the network (`sending.rs`).
pub struct CatchUp {
    pub group: GroupId,
    pub term: u64,
    pub to: NodeId,
    pub kind: CatchUpKind,
    /// Completes when the replica does not need the job any more.
    pub ended: oneshot::Receiver<()>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CatchUpKind {
    Entries,
    Snapshot,
}

/// The writes of a replica to its log.
#[derive(Default)]
pub(super) struct Writes {
    /// How many were begun, and how many of them are on disk.
    begun: u64,
    synced: Arc<AtomicU64>,
    /// The writes that were not on disk at the last turn, with their numbers.
    open: VecDeque<(u64, Written)>,
    /// Messages, each with the number of the write that it waits for.
    held: VecDeque<(u64, NodeId, Message)>,
    /// A change of members was committed since the last turn.
    pub has_new_members: bool,
    /// The index up to which the applier was called, and the bytes and heartbeats since.
    pub scheduled: u64,
    collected_bytes: usize,
    collected_beats: u32,
    /// While `collected_bytes` is below this, a follower applies nothing. 0 except around a burst.
    deferred_bytes_max: usize,
}

enum Written {
    Vote { before: Vote },
    Entries { last: LogId },
    Commit,
}

impl Writes {
    pub fn is_full(&self) -> bool {
        self.held.len() >= HELD_MAX
    }

    /// The vote that is on disk.
    pub(crate) fn synced_vote(&self, log: &Log) -> Vote {
        let before = self.open.iter().find_map(|(_, written)| match written {
            Written::Vote { before } => Some(*before),
            _ => None,
        });
        before.unwrap_or(log.vote)
    }
}

impl Replica {
    /// Hands out everything that has changed since the last turn.
    pub fn advance(&mut self, turn: &mut Turn) {
        if self.is_stopped() {
            return;
        }
        self.note_synced(turn);
        if self.leader.as_ref().is_some_and(|leader| leader.transfer.is_none()) {
            self.append_proposals(ENTRIES_IN_FLIGHT_MAX);
        }
        self.write();
        let has_new_members = std::mem::take(&mut self.writes.has_new_members);
        if has_new_members {
            // Otherwise a power cut could bring back voters that are gone by then, and whose votes would be needed.
            let (commit, vote, done) = (self.stored_commit(), self.vote(), self.begin_write(Written::Commit));
            self.raft.mut_store().save_commit(commit);
            self.raft.mut_store().save_vote(vote, done);
        }
        self.send(turn);
        self.find_jobs(turn);
        if self.leader.is_some() || has_new_members || self.machine.has_proposals() {
            self.apply(Priority::Awaited, turn);
        } else if self.has_collected_a_batch() {
            self.apply(Priority::Background, turn);
        }
    }

    /// Whether a follower has enough committed entries that applying them is worth a write.
    pub(super) fn has_collected_a_batch(&self) -> bool {
        let entries = self.durable_commit() - self.writes.scheduled;
        entries >= COLLECTED_ENTRIES || self.writes.collected_bytes >= COLLECTED_BYTES
    }

    /// Called once for each heartbeat.
    pub fn tick(&mut self, turn: &mut Turn) {
        if self.is_stopped() {
            return;
        }
        self.check_leadership(turn);
        self.beat(turn);
        let (commit, log) = (self.stored_commit(), self.raft.mut_store());
        log.recent_from = log.commit + 1;
        log.save_commit(commit);
        self.writes.deferred_bytes_max = turn.burst.deferred_bytes_max(self.id, self.parts.count);
        self.writes.collected_beats = self.writes.collected_beats.saturating_add(1);
        if self.writes.collected_beats >= COLLECTED_BEATS {
            self.apply(Priority::Background, turn);
        }
        // Until then the next leader may still commit them, as it does after a transfer.
        if self.leader.is_none() && turn.now >= self.timer.changed + LEASE {
            self.machine.abandon_proposals();
        }
    }

    /// Whether entries wait to be synced or applied. A replica that catches up, or gets a snapshot, waits on purpose.
    pub(crate) fn waits_for_disk(&self) -> bool {
        let log = &self.raft.raft_log;
        let is_current = self.leader.is_some() || self.raft.promotable() && !self.following.is_catching_up();
        let has_work =
            log.persisted < log.last_index() || self.machine.applied_index() + self.deferred_entries() < log.committed;
        has_work && is_current && self.machine.is_open() && !self.is_installing && !self.is_stopped()
    }

    /// Returns the number of committed entries that this follower leaves unapplied on purpose, because its node is in a burst.
    pub(super) fn deferred_entries(&self) -> u64 {
        let is_current = self.leader.is_none() && self.raft.promotable() && !self.following.is_catching_up();
        if is_current && self.writes.collected_bytes < self.writes.deferred_bytes_max && !self.machine.owes_view() {
            self.machine.target().saturating_sub(self.writes.scheduled)
        } else {
            0
        }
    }

    fn apply(&mut self, priority: Priority, turn: &mut Turn) {
        if priority == Priority::Background && self.deferred_entries() > 0 {
            return;
        }
        let (target, writes) = (self.machine.target(), &mut self.writes);
        if target > writes.scheduled {
            (writes.scheduled, writes.collected_bytes, writes.collected_beats) = (target, 0, 0);
            let is_late =
                !self.raft.promotable() || priority == Priority::Background && self.following.is_catching_up();
            let priority = if is_late { Priority::CatchingUp } else { priority };
            turn.to_apply.push((self.machine.clone(), priority));
        }
    }

    fn note_synced(&mut self, turn: &mut Turn) {
        let synced = self.writes.synced.load(Ordering::SeqCst);
        while let Some((_, written)) = self.writes.open.pop_front_if(|(number, _)| *number <= synced) {
            match written {
                Written::Entries { last } => self.raft.on_persist_entries(last.index, last.term),
                Written::Vote { .. } if self.raft.vote != 0 && self.raft.leader_id == 0 => self.timer.voted(turn.now),
                Written::Vote { .. } | Written::Commit => {}
            }
        }
        while let Some((_, to, message)) = self.writes.held.pop_front_if(|(number, ..)| *number <= synced) {
            turn.messages.push((to, message));
        }
        self.observe();
    }

    /// Joins the queued proposals into as few entries as possible. Only a leader has some.
    pub(super) fn append_proposals(&mut self, in_flight_max: u64) {
        while !self.queue.is_empty() && self.raft.raft_log.last_index() - self.durable_commit() < in_flight_max {
            let (proposals, ops) = proposal::take_entry(&mut self.queue);
            let count = proposals.iter().map(|proposal| proposal.ops.count()).sum();
            self.parts.metrics.proposal_ops.observe_size(count);
            let id = self.append(Content::Operations(&ops));
            self.machine.expect(id, proposals);
        }
    }

    /// Adds an entry to the log of this leader.
    pub(super) fn append(&mut self, content: Content<'_>) -> LogId {
        let term = self.raft.term;
        let data = records::encode(&EntryRecord { term, content });
        let is_taken = self.raft.append_entry(&mut [Entry {
            data,
            ..Entry::default()
        }]);
        assert!(is_taken, "the library has no limit of its own");
        self.raft.bcast_append();
        LogId {
            term,
            index: self.raft.raft_log.last_index(),
        }
    }

    /// Hands a new vote and new entries to the log, in this order: no log has an entry of a later term than its vote.
    pub(super) fn write(&mut self) {
        let (vote, before) = (self.vote(), self.log().vote);
        if vote != before {
            self.parts.metrics.elections.add(vote.term - before.term);
            let done = self.begin_write(Written::Vote { before });
            self.raft.mut_store().save_vote(vote, done);
        }
        let unstable = self.raft.raft_log.unstable_entries();
        let Some((first, last)) = unstable.first().zip(unstable.last()) else {
            return;
        };
        let (first, last) = (
            first.index,
            LogId {
                term: last.term,
                index: last.index,
            },
        );
        let entries: Vec<Bytes> = unstable.iter().map(library::encoded).collect();
        self.writes.collected_bytes += entries.iter().map(Bytes::len).sum::<usize>();
        let done = self.begin_write(Written::Entries { last });
        self.raft.mut_store().append(first, entries, done);
        self.raft.raft_log.stable_entries(last.index, last.term);
        self.observe();
    }

    fn begin_write(&mut self, written: Written) -> Done {
        self.writes.begun += 1;
        let (number, group) = (self.writes.begun, self.id);
        self.writes.open.push_back((number, written));
        let (synced, wake, failure) = (
            self.writes.synced.clone(),
            self.wake.clone(),
            self.parts.failure.clone(),
        );
        Box::new(move |result| match result {
            Ok(()) => {
                synced.fetch_max(number, Ordering::SeqCst);
                wake.add_for_writer(group);
            }
            Err(error) => failure.report(error.to_string()),
        })
    }

    fn send(&mut self, turn: &mut Turn) {
        let committed = self.raft.raft_log.committed;
        if let Some(leader) = &mut self.leader {
            let must_beat = leader.must_beat;
            if std::mem::replace(&mut leader.told_commit, committed) < committed {
                self.tell_followers(&Body::Committed(self.commit()), turn);
            }
            if must_beat {
                self.beat(turn);
            }
        }
        // The only voter leads before its term is on disk. After a power cut it would make other entries with the same ids.
        let is_term_synced = self.vote() == self.writes.synced_vote(self.log());
        for message in std::mem::take(&mut self.raft.msgs) {
            let Some(mut body) = library::outgoing(&message) else {
                continue;
            };
            self.shorten_probe(message.to, &mut body);
            if body == Body::TakeOver
                && let Some(transfer) = self.leader.as_mut().and_then(|leader| leader.transfer.as_mut())
            {
                transfer.is_asked = true;
            }
            let may_leave = self.writes.open.is_empty() || body.is_from_leader() && is_term_synced;
            let (to, message) = (
                message.to,
                Message {
                    group: self.id,
                    term: message.term,
                    body,
                },
            );
            if may_leave {
                turn.messages.push((to, message));
            } else {
                self.writes.held.push_back((self.writes.begun, to, message));
            }
        }
    }

    pub(super) fn tell_followers(&self, body: &Body, turn: &mut Turn) {
        let message = || Message {
            group: self.id,
            term: self.raft.term,
            body: body.clone(),
        };
        let followers = self.raft.prs().iter().filter(|(node, _)| **node != self.raft.id);
        turn.messages.extend(followers.map(|(node, _)| (*node, message())));
    }
}
