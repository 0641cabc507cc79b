//! A replica while it leads: its heartbeats, its lease, the transfer of its leadership, and the reasons to give it up.

use std::collections::BTreeMap;
use std::time::Duration;

use raft_rs::eraftpb::MessageType;
use tokio::sync::oneshot;

use crate::raft::error::ChangeError;
use crate::raft::library;
use crate::raft::replica::catch_up::Running;
use crate::raft::replica::{LEASE, Replica, Turn};
use crate::raft::wire::Body;
use xcron_types::id::{NodeHex, NodeId};

/// How long the other replica may take to become leader.
const TRANSFER_TIMEOUT: Duration = Duration::from_millis(1_500);
/// A leader steps down after this many heartbeats in a row without a new confirmation by a majority (Raft's `CheckQuorum`), or in
/// which its own disk has applied nothing that is committed. They are counted, not timed: a process that was paused must first get
/// a chance to catch up.
const STALLED_BEATS_MAX: u32 = 20;
/// A lease runs out at the heartbeat after this many unconfirmed ones. Counting them keeps a paused process from blaming its network.
const LEASE_BEATS: u32 = 2;

pub(super) struct Leader {
    term: u64,
    pub followers: BTreeMap<NodeId, Follower>,
    /// When the last heartbeat was sent that a majority has confirmed.
    confirmed: Option<Duration>,
    /// The next turn sends a heartbeat.
    pub must_beat: bool,
    /// The commit index that the followers were told.
    pub told_commit: u64,
    beats_unconfirmed: u32,
    /// The applied index at the last heartbeat, and for how many of them it has been behind without a change.
    applied: (u64, u32),
    pub transfer: Option<Transfer>,
    /// Waits for the change of members in the log.
    pub changing: Option<oneshot::Sender<()>>,
}

#[derive(Default)]
pub(super) struct Follower {
    /// When the last heartbeat was sent that it has confirmed.
    pub confirmed: Option<Duration>,
    /// The end of its log at that time.
    matched: u64,
    /// How many committed entries it had yet to apply. A new leader can do nothing before it has applied them.
    pub backlog: u64,
    /// Its rows are damaged, so it gets a snapshot whatever its log has.
    pub needs_repair: bool,
    pub job: Option<Running>,
}

pub(super) struct Transfer {
    deadline: Duration,
    /// The other replica was asked to take over. That request may arrive at any later time, and its election does not wait for
    /// the lease. So this node never acts again in this term.
    pub is_asked: bool,
    /// Is dropped when the term ends.
    failed: oneshot::Sender<()>,
}

impl Leader {
    pub fn new(term: u64) -> Self {
        Self {
            term,
            followers: BTreeMap::new(),
            confirmed: None,
            must_beat: true,
            told_commit: 0,
            beats_unconfirmed: 0,
            applied: (0, 0),
            transfer: None,
            changing: None,
        }
    }
}

impl Replica {
    /// The term in which this replica leads.
    pub(crate) fn led_term(&self) -> Option<u64> {
        self.leader.as_ref().map(|leader| leader.term)
    }

    /// The term in which this replica leads, while no other one can be elected.
    pub fn acting_term(&self) -> Option<u64> {
        let leader = self.leader.as_ref().filter(|leader| leader.transfer.is_none())?;
        self.has_lease(self.now()).then_some(leader.term)
    }

    /// A tenth of the lease is kept as a margin for clocks that run at different speeds.
    pub(super) fn has_lease(&self, now: Duration) -> bool {
        let confirmed = self.leader.as_ref().and_then(|leader| leader.confirmed);
        confirmed.is_some_and(|sent| now < sent + LEASE * 9 / 10) || self.log().members.is_only_voter(self.raft.id)
    }

    /// Whether `node` is this one, or has confirmed a heartbeat that was sent at `since` or later.
    pub(crate) fn has_confirmed(&self, node: NodeId, since: Duration) -> bool {
        let follower = self.leader.as_ref().and_then(|leader| leader.followers.get(&node));
        node == self.raft.id || follower.is_some_and(|follower| follower.confirmed >= Some(since))
    }

    /// Whether `node` has confirmed this leader within a lease.
    pub(crate) fn is_in_touch(&self, node: NodeId) -> bool {
        self.has_confirmed(node, self.now().saturating_sub(LEASE))
    }

    /// Sends a heartbeat in the next turn.
    pub(crate) fn beat_soon(&mut self) {
        if let Some(leader) = &mut self.leader {
            leader.must_beat = true;
            self.wake.add(self.id);
        }
    }

    pub(super) fn beat(&mut self, turn: &mut Turn) {
        // After a power cut, the only voter could lead again in a term that was not on its disk, with a clock that starts anew.
        let is_term_synced = self.vote() == self.writes.synced_vote(self.log());
        if let Some(leader) = self.leader.as_mut().filter(|_| is_term_synced) {
            leader.must_beat = false;
            self.tell_followers(
                &Body::Heartbeat {
                    sent: turn.now,
                    commit: self.commit(),
                },
                turn,
            );
        }
    }

    /// A follower has confirmed the heartbeat of the time `sent`.
    pub(super) fn confirmed(&mut self, from: NodeId, term: u64, sent: Duration, backlog: u64) {
        let leader = self.leader.as_mut().filter(|leader| leader.term == term);
        let Some((leader, progress)) = leader.zip(self.raft.prs().get(from)) else {
            return;
        };
        let follower = leader.followers.entry(from).or_default();
        follower.confirmed = follower.confirmed.max(Some(sent));
        follower.backlog = backlog;
        let is_unchanged = std::mem::replace(&mut follower.matched, progress.matched) == progress.matched;
        let is_stuck = is_unchanged && progress.matched < self.raft.raft_log.last_index();
        if leader.confirmed < Some(sent) {
            self.renew_lease();
        }
        if is_stuck {
            // Entries, or the answer to them, may have been lost. The library asks again.
            self.step(library::bare(MessageType::MsgHeartbeatResponse, from, term));
        }
    }

    /// Finds the last heartbeat that a majority of the present voters has confirmed.
    pub(super) fn renew_lease(&mut self) {
        let Some(leader) = &self.leader else { return };
        let beats = leader.followers.values().filter_map(|follower| follower.confirmed);
        let confirmed = beats
            .filter(|sent| self.log().members.is_quorum(|node| self.has_confirmed(node, *sent)))
            .max();
        if let Some(leader) = self.leader.as_mut().filter(|leader| leader.confirmed != confirmed) {
            (leader.confirmed, leader.beats_unconfirmed) = (confirmed, 0);
        }
    }

    /// Called once for each heartbeat. Ends a leadership that keeps the others from electing a leader that works.
    pub(super) fn check_leadership(&mut self, turn: &mut Turn) {
        let is_unconfirmed = |leader: &Leader| {
            leader.beats_unconfirmed == LEASE_BEATS && leader.confirmed.is_some() && leader.transfer.is_none()
        };
        self.has_lost_lease |= self.leader.as_ref().is_some_and(is_unconfirmed) && !self.has_lease(turn.now);
        let is_alone = self.log().members.is_only_voter(self.raft.id);
        let Some(leader) = self.leader.as_mut() else { return };
        let applied = self.machine.applied_index();
        let is_stalled = !is_alone && applied == leader.applied.0 && applied < self.raft.raft_log.committed;
        leader.applied = (applied, if is_stalled { leader.applied.1 + 1 } else { 0 });
        leader.beats_unconfirmed += u32::from(!is_alone);
        let why = if leader.beats_unconfirmed > STALLED_BEATS_MAX {
            "lost quorum; this node stops leading these groups"
        } else if leader.applied.1 > STALLED_BEATS_MAX {
            "disk is not responding; this node stops leading these groups"
        } else if let Some(transfer) = leader.transfer.take_if(|transfer| turn.now >= transfer.deadline) {
            // The caller may have stopped waiting.
            let _ = transfer.failed.send(());
            if !transfer.is_asked {
                self.raft.abort_leader_transfer();
                self.raft
                    .msgs
                    .retain(|message| message.msg_type != MessageType::MsgTimeoutNow);
                return self.changed();
            }
            "leadership transfer failed; these groups will elect a new leader"
        } else {
            return;
        };
        turn.stepped_down.entry(why).or_default().push(self.id.0);
        self.step_down();
    }

    /// Stops acting, and asks another voter to lead as soon as it has the whole log. The receiver gets a value if that fails.
    pub(crate) fn begin_transfer(&mut self, to: NodeId) -> Result<oneshot::Receiver<()>, ChangeError> {
        if to == self.raft.id || !self.log().members.voters.contains(&to) {
            return Err(ChangeError(format!(
                "node {} is not one of the other voters",
                NodeHex(to)
            )));
        }
        let deadline = self.now() + TRANSFER_TIMEOUT;
        let leader = self.leader.as_mut().ok_or_else(ChangeError::not_leader)?;
        if leader.transfer.is_some() {
            return Err(ChangeError("a leadership transfer is already in progress".into()));
        }
        let (failed, has_failed) = oneshot::channel();
        leader.transfer = Some(Transfer {
            deadline,
            is_asked: false,
            failed,
        });
        // What was proposed before still counts: the outcome of a fire may be among it.
        self.append_proposals(u64::MAX);
        self.step(library::bare(MessageType::MsgTransferLeader, to, 0));
        Ok(has_failed)
    }
}
