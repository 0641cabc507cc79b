//! One replica of a group: the library's state machine, with the timers, leases and order of writes that it leaves to its user.
//!
//! Nothing here waits. Messages and calls change the replica at once, under its lock. What must then be written, sent or applied
//! is collected by the next turn of `engine.rs`, together with that of all other groups.
//!
//! - `receive.rs` takes the messages of other replicas, `turn.rs` hands out the work.
//! - `election.rs` says when this replica votes and stands, `leader.rs` how long it leads and may act.
//! - `catch_up.rs` is for followers that are behind, `membership.rs` changes the members.
//! - `repair.rs` is for a replica whose rows are damaged.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use raft_rs::eraftpb::Message as RaftMessage;
use raft_rs::{Raft, StateRole};
use tokio::sync::watch;

use crate::raft::error::{ProposeError, StartError};
use crate::raft::library;
use crate::raft::log::Log;
use crate::raft::machine::Machine;
use crate::raft::parts::RaftParts;
use crate::raft::proposal::Proposal;
use crate::raft::records::{LogId, Vote};
use crate::raft::wake::Wake;
use xcron_core::verify::Integrity;
use xcron_types::id::{GroupId, NodeId};

mod catch_up;
mod election;
mod following;
mod leader;
mod membership;
mod receive;
mod repair;
mod turn;

pub(super) use turn::{CatchUp, CatchUpKind, Turn};

/// Time between two heartbeats.
pub(super) const HEARTBEAT: Duration = Duration::from_millis(200);
/// For this long after it has heard its leader, a replica helps to elect no other.
pub(super) const LEASE: Duration = Duration::from_millis(650);

pub(super) struct Replica {
    id: GroupId,
    parts: Arc<RaftParts>,
    wake: Arc<Wake>,
    raft: Raft<Log>,
    machine: Arc<Machine>,
    timer: election::Timer,
    /// The end of the log of an earlier replica on this node, which was removed.
    former_log_end: LogId,
    leader: Option<leader::Leader>,
    /// Publishes the term of `leader`. `None` after the replica was stopped.
    led_term: Option<watch::Sender<Option<u64>>>,
    /// Proposals that are in no entry yet.
    queue: VecDeque<Proposal>,
    writes: turn::Writes,
    following: following::Following,
    /// A snapshot is replacing the data. The log does not change meanwhile.
    is_installing: bool,
    /// Set when this leader's lease runs out, until the node's health is next sampled.
    pub has_lost_lease: bool,
    integrity: Integrity,
    /// The rows are damaged, and are closed.
    awaits_repair: bool,
}

impl Replica {
    pub fn new(
        (parts, wake): (Arc<RaftParts>, Arc<Wake>),
        machine: Arc<Machine>,
        mut log: Log,
        former_log_end: LogId,
        led_term: watch::Sender<Option<u64>>,
    ) -> Self {
        log.message_entries = parts.log_steps.message_entries;
        let mut replica = Self {
            id: machine.store.group(),
            raft: library::start(parts.node, log),
            timer: election::Timer::new(parts.clock.monotonic(), parts.entropy.as_ref()),
            writes: turn::Writes::default(),
            following: following::Following::default(),
            parts,
            wake,
            machine,
            former_log_end,
            leader: None,
            led_term: Some(led_term),
            queue: VecDeque::new(),
            is_installing: false,
            has_lost_lease: false,
            integrity: Integrity::Intact,
            awaits_repair: false,
        };
        replica.observe();
        replica.stand_if_alone();
        replica
    }

    pub fn log(&self) -> &Log {
        self.raft.store()
    }

    fn now(&self) -> Duration {
        self.parts.clock.monotonic()
    }

    fn vote(&self) -> Vote {
        Vote {
            term: self.raft.term,
            candidate: self.raft.vote,
        }
    }

    fn commit(&self) -> LogId {
        let (index, term) = self.raft.raft_log.commit_info();
        LogId { term, index }
    }

    /// The last committed entry that was handed to the log. After it, the log may have entries that are about to be replaced.
    fn stored_commit(&self) -> u64 {
        self.raft.raft_log.committed.min(self.raft.raft_log.unstable.offset - 1)
    }

    /// The last committed entry that is on this node's disk.
    fn durable_commit(&self) -> u64 {
        self.raft.raft_log.committed.min(self.raft.raft_log.persisted)
    }

    /// Makes the group claim its term once more.
    pub(super) fn announce_term(&self) {
        if let Some(led_term) = &self.led_term {
            led_term.send_modify(|_| {});
        }
    }

    fn is_stopped(&self) -> bool {
        self.led_term.is_none()
    }

    /// Passes a message to the library.
    fn step(&mut self, message: RaftMessage) {
        self.raft
            .step(message)
            .expect("only proposals are refused, and they take another way");
        self.changed();
    }

    /// Must follow every change of the library's state outside a turn.
    fn changed(&mut self) {
        self.observe();
        self.wake.add(self.id);
    }

    /// Brings the members and the leadership into line with the library's state.
    fn observe(&mut self) {
        self.commit_members();
        // For the library, an entry is applied once it cannot change the members any more.
        self.raft.commit_apply(self.durable_commit());
        self.machine.allow(self.durable_commit());
        let term = (self.raft.state == StateRole::Leader).then_some(self.raft.term);
        if term == self.led_term() {
            return;
        }
        self.leader = term.map(leader::Leader::new);
        self.timer.leadership_changed(self.now());
        for proposal in self.queue.drain(..) {
            proposal.answer(Err(ProposeError::NotLeader));
        }
        if let Some(led_term) = &self.led_term {
            led_term.send_replace(term);
        }
    }

    /// Queues operations for the next entry. Returns whether the caller must wake the log's writer.
    pub fn propose(&mut self, proposal: Proposal) -> bool {
        if self.leader.is_none() {
            proposal.answer(Err(ProposeError::NotLeader));
            return false;
        }

        self.queue.push_back(proposal);
        let is_first = self.queue.len() == 1;
        if is_first {
            self.wake.add_for_writer(self.id);
        }
        is_first
    }

    /// The leader of the group, if it has contacted this process recently.
    pub(crate) fn known_leader(&self) -> Option<NodeId> {
        let is_recent = self.leader.is_some() || self.now() < self.timer.heard + 2 * LEASE;
        Some(self.raft.leader_id).filter(|leader| *leader != 0 && is_recent)
    }

    /// Ends a leadership or a candidacy.
    fn step_down(&mut self) {
        self.raft.become_follower(self.raft.term, 0);
        self.changed();
    }

    /// From now on the replica neither sends nor writes anything.
    pub fn halt(&mut self) {
        self.leader = None;
        self.led_term = None;
        for proposal in self.queue.drain(..) {
            proposal.answer(Err(ProposeError::NotLeader));
        }
    }

    /// Halts the replica. The future completes when all that it has written is on disk.
    pub fn stop(&mut self) -> impl Future<Output = Result<(), StartError>> + use<> {
        self.halt();
        let (commit, vote) = (self.stored_commit(), self.vote());
        self.raft.mut_store().save_commit(commit);
        self.raft.mut_store().sync(vote)
    }
}
