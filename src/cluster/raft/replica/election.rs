//! When a replica stands for election, and when it may vote. All times are those of the monotonic clock, which goes on while
//! the process or the machine is suspended. See doc/design/replication.md#leases-and-failover.

use std::collections::BTreeMap;
use std::time::Duration;

use raft_rs::eraftpb::MessageType;

use crate::raft::library;
use crate::raft::records::LogId;
use crate::raft::replica::{LEASE, Replica};
use crate::raft::wire::Election;
use xcron_runtime::entropy::Entropy;
use xcron_types::id::NodeId;

/// The random part of every wait, so that two replicas seldom stand together.
const SPREAD_MS: u64 = 150;
/// Shortest wait for the answers to a request for votes.
const ANSWER_WAIT: Duration = Duration::from_millis(50);
/// How often the wait doubles while pre-votes fail, and while elections fail. Votes wait for disks, which may be slow.
const PRE_VOTE_DOUBLINGS_MAX: u32 = 2;
const VOTE_DOUBLINGS_MAX: u32 = 6;
/// The highest disk latency that an election allows for. Beyond it, only the doubling helps.
const VOTE_SYNC_MAX: Duration = Duration::from_secs(3);

pub(super) struct Timer {
    /// When a leader was heard last. At first the start of the replica: its last process may have heard one just before.
    pub heard: Duration,
    /// When this replica began or ceased to lead.
    pub changed: Duration,
    stands_at: Duration,
    /// An unhealthy node stands this much later.
    delay: Duration,
    /// How long a majority needs to store its votes, if every majority includes a slow disk. Otherwise zero.
    vote_sync: Duration,
    jitter: Duration,
    /// Tries since there was a leader.
    pre_votes: u32,
    elections: u32,
}

fn jitter(entropy: &dyn Entropy) -> Duration {
    Duration::from_millis(entropy.next_u64() % SPREAD_MS)
}

impl Timer {
    pub fn new(now: Duration, entropy: &dyn Entropy) -> Self {
        let jitter = jitter(entropy);
        Self {
            heard: now,
            changed: now,
            stands_at: now + LEASE + jitter,
            delay: Duration::ZERO,
            vote_sync: Duration::ZERO,
            jitter,
            pre_votes: 0,
            elections: 0,
        }
    }

    pub fn hear(&mut self, now: Duration) {
        self.heard = self.heard.max(now);
        self.restart(self.heard);
    }

    pub(crate) fn leadership_changed(&mut self, now: Duration) {
        self.changed = now;
        self.restart(now);
    }

    fn restart(&mut self, now: Duration) {
        (self.stands_at, self.pre_votes, self.elections) = (now + LEASE + self.jitter, 0, 0);
    }

    /// A vote of this replica is on its way, for itself or for another one. That election gets its time.
    pub fn voted(&mut self, now: Duration) {
        let wait = (ANSWER_WAIT + self.jitter) * (1 << self.elections.min(VOTE_DOUBLINGS_MAX));
        // Two to four syncs: standing again sooner would void the votes that are still being written.
        let spread = self.jitter.div_duration_f64(Duration::from_millis(SPREAD_MS));
        let for_disks = self.vote_sync.mul_f64(2.0 * (1.0 + spread));
        self.stands_at = self.stands_at.max(now + ANSWER_WAIT + wait.max(for_disks));
        self.elections += 1;
    }
}

impl Replica {
    /// Whether a vote for this candidate could break a lease, or a promise of an earlier replica on this node.
    pub(super) fn is_bound(&self, election: Election, last: LogId, now: Duration) -> bool {
        let is_leased = match &self.leader {
            Some(_) => now < self.timer.changed + LEASE || self.has_lease(now),
            None => now < self.timer.heard + LEASE,
        };
        is_leased && election != Election::Transfer || last < self.former_log_end
    }

    /// A replica that follows a removed one waits until its log is as long as that one's was. Until then it may know only the
    /// first members of the group: if it was their only voter, it would elect itself beside the true leader.
    pub(super) fn may_stand(&self) -> bool {
        let log = &self.raft.raft_log;
        let has_former_log = self.log().last >= self.former_log_end;
        // The library panics if a replica is elected with entries that are not on disk.
        let is_synced = log.persisted == log.last_index();
        let has_state = !self.is_installing && !self.is_damaged();
        self.raft.promotable() && has_former_log && is_synced && has_state && !self.is_stopped()
    }

    /// The only voter need not wait for the lease of another leader, unless its log has a change that may be committed.
    pub(super) fn stand_if_alone(&mut self) {
        if self.log().members.is_only_voter(self.raft.id) && !self.log().has_open_change() && self.may_stand() {
            self.stand(self.now());
        }
    }

    /// Stands for election if the time has come.
    pub(crate) fn check_election(&mut self, now: Duration) {
        let is_due = self.leader.is_none() && now >= self.timer.stands_at + self.timer.delay;
        if is_due && self.may_stand() && self.vote() == self.writes.synced_vote(self.log()) && !self.writes.is_full() {
            self.stand(now);
        }
    }

    /// When that time comes, if it is still ahead.
    pub(crate) fn stands_after(&self, now: Duration) -> Duration {
        let stands_at = self.timer.stands_at + self.timer.delay;
        if stands_at > now { stands_at } else { Duration::MAX }
    }

    pub(crate) fn delay_elections(&mut self, delay: Duration) {
        self.timer.delay = delay;
    }

    /// Gives elections time for the slow disks without which this group has no majority.
    pub(crate) fn allow_for_slow_disks(&mut self, slow: &BTreeMap<NodeId, Duration>) {
        let members = &self.log().members;
        let has_majority =
            |within: &Duration| members.is_quorum(|node| slow.get(&node).is_none_or(|sync| sync <= within));

        let needed = slow
            .values()
            .copied()
            .chain([Duration::ZERO])
            .filter(has_majority)
            .min();
        self.timer.vote_sync = needed.unwrap_or_default().min(VOTE_SYNC_MAX);
    }

    fn stand(&mut self, now: Duration) {
        let timer = &mut self.timer;
        timer.jitter = jitter(self.parts.entropy.as_ref());
        timer.stands_at = now + (ANSWER_WAIT + timer.jitter) * (1 << timer.pre_votes.min(PRE_VOTE_DOUBLINGS_MAX));
        timer.pre_votes += 1;
        self.step(library::bare(MessageType::MsgHup, self.raft.id, 0));
    }
}
