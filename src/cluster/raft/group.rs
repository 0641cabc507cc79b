//! One Raft group on this node: its data, its leader, and the right to act for it.
//!
//! A group fires only under a [`Leadership`]. It exists after an entry of this node's own term is applied, so the store has all
//! decisions of earlier leaders. The group also needs [`Group::authority`]: after the lease ends, another replica may be elected
//! without this node's knowledge.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore, watch};

use crate::raft::applier::{Applier, Priority};
use crate::raft::burst::BurstWatch;
use crate::raft::demand::VerifyQueue;
use crate::raft::departing::Departing;
use crate::raft::error::{ProposeError, StartError};
use crate::raft::fires::Running;
use crate::raft::handover::HandoverRequest;
use crate::raft::machine::Machine;
use crate::raft::members::Members;
use crate::raft::parts::RaftParts;
use crate::raft::replica::Replica;
use crate::raft::wake::Wake;
use xcron_core::auxiliary::FreezeStage;
use xcron_core::backup::log::LogSlice;
use xcron_core::features::calendars::CalendarId;
use xcron_storage::store::{BackupView, DecodedRules, GroupStore};
use xcron_types::id::{GroupId, NodeId};
use xcron_types::limits::PROPOSALS_PER_GROUP_MAX;

/// How long a stale read waits for entries that are committed and not applied yet.
const STALE_WAIT: Duration = Duration::from_millis(250);

/// A leadership of a group by this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Leadership {
    /// The generation of the group. It is the fencing token of every decision under this leadership.
    pub generation: u64,
    /// The Raft term in which the leadership was claimed. The leadership ends with this term, even if this node has not
    /// noticed it.
    pub(super) term: u64,
}

/// What all groups of a node share.
pub(super) struct Shared {
    pub parts: Arc<RaftParts>,
    pub wake: Arc<Wake>,
    pub applier: Arc<Applier>,
    pub decoded_rules: Arc<DecodedRules>,
    pub burst: BurstWatch,
    /// Notified when a leadership of this node has begun or ended.
    pub led_changed: Arc<Notify>,
    /// Wakes all who wait for the start of one.
    pub led_begun: Notify,
    /// The nodes that will stop soon.
    pub departing: Departing,
    /// Where a transfer of leadership asks for its attempts in flight to be handed over.
    pub handovers: std::sync::OnceLock<tokio::sync::mpsc::Sender<HandoverRequest>>,
    /// The verifications that should not wait for their turn.
    pub demand: VerifyQueue,
    /// One for each pace: a check holds it for one step.
    pub check_turns: [tokio::sync::Mutex<()>; 2],
}

pub(super) struct Inner {
    pub(super) shared: Arc<Shared>,
    replica: Mutex<Replica>,
    machine: Arc<Machine>,
    leadership: watch::Receiver<Option<Leadership>>,
    /// Each operation without a reply holds one place, even if nobody waits for it any more.
    pub(super) places: Arc<Semaphore>,
    /// The fires of this group that are being attempted or recorded here.
    pub(super) fires: Running,
    /// The at-most-once ones among them that this node has claimed.
    pub(super) claims: Running,
    /// The number of transfers that are waiting for callbacks in flight. While it is not zero, no new attempt starts.
    pub(super) pauses: AtomicUsize,
    pub(super) calendar_changes: Mutex<Vec<ProposedChange>>,
}

/// One group on this node.
#[derive(Clone)]
pub struct Group(pub(super) Arc<Inner>);

impl Group {
    pub(super) fn new(
        shared: Arc<Shared>,
        replica: Replica,
        machine: Arc<Machine>,
        leadership: watch::Receiver<Option<Leadership>>,
    ) -> Self {
        Self(Arc::new(Inner {
            shared,
            replica: Mutex::new(replica),
            machine,
            leadership,
            calendar_changes: Mutex::default(),
            places: Arc::new(Semaphore::new(PROPOSALS_PER_GROUP_MAX)),
            fires: Running::default(),
            claims: Running::default(),
            pauses: AtomicUsize::new(0),
        }))
    }

    /// Calls `work` under the replica's lock. The library reports a broken invariant by a panic. That ends the node, and the
    /// replica must promise nothing more until then.
    pub(super) fn with<T>(&self, work: impl FnOnce(&mut Replica) -> T) -> T {
        let _guard = self.parts().failure.on_panic("a Raft group");
        let mut replica = self.0.replica.lock();
        catch_unwind(AssertUnwindSafe(|| work(&mut replica))).unwrap_or_else(|panic| {
            replica.halt();
            resume_unwind(panic)
        })
    }

    pub(super) fn parts(&self) -> &RaftParts {
        &self.0.shared.parts
    }

    pub(super) fn machine(&self) -> &Arc<Machine> {
        &self.0.machine
    }

    /// The group's number.
    pub fn id(&self) -> GroupId {
        self.store().group()
    }

    /// The group's data.
    pub fn store(&self) -> &Arc<GroupStore> {
        &self.0.machine.store
    }

    /// The data as it is applied now. `None` if it is not consistent.
    pub async fn backup_view(&self) -> Option<BackupView> {
        let machine = self.machine().clone();
        self.parts().blocking.run(move || machine.backup_view()).await
    }

    /// About `bytes_max` of the applied entries that follow `after`. If the log lacks them, the slice is empty and at its end.
    pub(crate) async fn log_after(&self, after: u64, bytes_max: usize) -> Result<LogSlice, StartError> {
        let (machine, purged) = (self.machine().clone(), self.with(|replica| replica.log().purged.index));
        let after = if after < purged { u64::MAX } else { after };
        self.parts()
            .blocking
            .run(move || machine.log_after(after, bytes_max))
            .await
    }

    /// The last entry that is applied here.
    pub fn applied_index(&self) -> u64 {
        self.machine().applied_index()
    }

    /// Publishes this node's leadership of the group.
    pub fn leadership(&self) -> watch::Receiver<Option<Leadership>> {
        self.0.leadership.clone()
    }

    /// This node's current leadership. It is `None` as soon as the term has ended, even if the published value is still
    /// the old one.
    pub fn leads(&self) -> Option<Leadership> {
        let claim = *self.0.leadership.borrow();
        claim.filter(|claim| self.led_term() == Some(claim.term))
    }

    /// The term in which this node leads, whether it has claimed it yet or not.
    pub(super) fn led_term(&self) -> Option<u64> {
        self.with(|replica| replica.led_term())
    }

    /// The right to decide for the group now. This node leads the group, and no other replica can lead it yet: a majority has
    /// confirmed this leader within the lease, and so votes for no other node, and the leadership is not being transferred.
    pub fn authority(&self) -> Option<Leadership> {
        let claim = *self.0.leadership.borrow();
        claim.filter(|claim| self.with(|replica| replica.acting_term()) == Some(claim.term))
    }

    /// Whether this node has the [`Self::authority`].
    pub fn may_act(&self) -> bool {
        self.authority().is_some()
    }

    /// Whether an attempt may start now. This is the last check before it starts. A majority that needs nodes which
    /// will stop soon is not enough, because the outcome could not be recorded.
    pub fn may_fire(&self) -> bool {
        !self.is_frozen() && self.may_alert()
    }

    /// Like [`Self::may_fire`] for an alert message, which a frozen group may send so that a forgotten freeze is noticed.
    pub fn may_alert(&self) -> bool {
        self.0.pauses.load(Ordering::SeqCst) == 0 && self.may_act() && self.has_lasting_quorum()
    }

    /// Whether it refuses writes and starts no attempt, as applied here.
    pub fn is_frozen(&self) -> bool {
        self.store().freeze_stage() != FreezeStage::Ended
    }

    /// The generation of the last leader, as applied here.
    pub fn generation(&self) -> u64 {
        self.0.machine.state().generation
    }

    /// The number of tasks with a later due time or retry, as applied here.
    pub fn pending(&self) -> u64 {
        self.0.machine.state().pending
    }

    /// Completes once everything acknowledged before this call is visible in [`Self::store`], and everything else that was proposed
    /// here has been decided.
    pub(crate) async fn read_barrier(&self) -> Result<(), ProposeError> {
        self.settled().await?;
        self.authority().map(drop).ok_or(ProposeError::NotLeader)
    }

    /// Whether [`Self::store`] holds a consistent state of the group, which may be an old one. A follower first applies the
    /// entries that it has collected, unless that takes long.
    pub async fn is_readable(&self) -> bool {
        if self.leads().is_none() {
            drop(tokio::time::timeout(STALE_WAIT, self.flush()).await);
        }
        self.0.machine.is_open() && self.0.machine.applied_index() > 0
    }

    /// The leader of the group, if it has contacted this process recently.
    pub fn leader(&self) -> Option<NodeId> {
        self.with(|replica| replica.known_leader())
    }

    /// The group's members, as this node knows them.
    pub fn members(&self) -> Members {
        self.with(|replica| replica.members())
    }

    /// Applies the entries that are known to be committed.
    pub(super) async fn flush(&self) {
        if self.0.machine.is_behind() {
            self.0
                .shared
                .applier
                .schedule([(self.0.machine.clone(), Priority::Awaited)]);
            self.0.machine.caught_up().await;
        }
    }

    /// Stops the replica. After this returns, its log is on disk, and no more entries are applied to its data.
    pub(super) async fn end(&self) {
        if let Err(error) = self.with(Replica::stop).await {
            self.parts().failure.report(error.to_string());
        }
        self.flush().await;
        self.0.machine.abandon_proposals();
    }
}

/// A change of a calendar that may not be applied yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ProposedChange {
    pub(super) id: CalendarId,
    /// A later leadership begins when all earlier entries are applied or lost.
    pub(super) generation: u64,
    pub(super) version: u64,
    pub(super) at_ms: u64,
}
