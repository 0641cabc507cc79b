//! Transfers the leadership of a group to another replica on purpose.
//!
//! A transfer waits for callbacks in flight, because the next leader would repeat them. The group pauses for at most
//! 0.8 s. If callbacks are still in flight then, a transfer for rebalancing is tried again later. A draining node
//! hands over regardless after the callback timeout, or a minute at most. Hanging targets can postpone a rebalance
//! indefinitely.

use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::raft::error::ChangeError;
use crate::raft::fires::FireGuard;
use crate::raft::group::Group;
use xcron_types::id::NodeId;

/// How long one try of a planned transfer waits until no callback is in flight. It is short because the plan may name
/// another node by the next try.
pub const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// What to do when callbacks in flight do not end in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransferMode {
    /// Leadership stays here. The transfer was only an improvement.
    Opportunistic,
    /// The plan does not want this node as leader. The node continues to fire until no callback is in flight. If this
    /// does not happen in time, leadership stays here and placement tries again later. If the node is being drained,
    /// placement finally uses `Forced`.
    Planned,
    /// Leadership is transferred anyway. The new leader repeats the callbacks in flight.
    Forced,
}

/// Prevents new attempts until it is dropped. This also works if the future that holds it is dropped.
struct PauseGuard<'a>(&'a Group);

impl<'a> PauseGuard<'a> {
    fn begin(group: &'a Group) -> Self {
        group.0.pauses.fetch_add(1, Ordering::SeqCst);
        Self(group)
    }
}

impl Drop for PauseGuard<'_> {
    fn drop(&mut self) {
        self.0.0.pauses.fetch_sub(1, Ordering::SeqCst);
    }
}

impl Group {
    /// Counts a fire until the guard is dropped. A transfer of leadership waits until the outcome of the fire is recorded.
    pub fn begin_fire(&self) -> FireGuard {
        self.0.shared.burst.count_run();
        self.0.fires.begin().expect("fires are never closed")
    }

    /// Allows an at-most-once fire to be claimed. The guard is dropped when its outcome is recorded. `None` if this node is about to
    /// stop: the next leader claims it.
    pub fn begin_claim(&self) -> Option<FireGuard> {
        self.0.claims.begin()
    }

    /// Whether fires of this group are being attempted or recorded here.
    pub fn has_fires(&self) -> bool {
        !self.0.fires.is_empty()
    }

    /// Completes when all fires have ended that were running at this call. The group continues to fire.
    pub(crate) async fn fires_settled(&self) {
        self.0.fires.settled().await;
    }

    /// This node is about to stop. It claims no further at-most-once fires of the group. Completes when the outcomes of those that
    /// it has claimed are recorded.
    pub(crate) async fn last_claims(&self) {
        self.0.claims.close();
        self.0.claims.none().await;
    }

    /// Transfers leadership to a voter that is caught up. First this node starts no new attempts, and waits at most for
    /// `drain_timeout` for the outcomes of those in flight, so that the new leader does not repeat them. Then it stops
    /// acting for the group, because the election of the other replica does not wait for the lease. If the other
    /// replica does not take over, this node ends its own term, because the request may still arrive.
    ///
    /// The future may be dropped at any point: the replica ends the transfer by itself.
    pub(crate) async fn transfer_leadership(
        &self,
        to: NodeId,
        drain_timeout: Duration,
        mode: TransferMode,
    ) -> Result<(), ChangeError> {
        if mode == TransferMode::Planned {
            let moment = tokio::time::timeout(DRAIN_TIMEOUT, self.0.fires.none()).await;
            moment.map_err(|_| in_flight())?;
        }
        if mode == TransferMode::Opportunistic {
            // Beside a slow callback the pause would be in vain, and would make all other tasks of the group late.
            let settled = tokio::time::timeout(drain_timeout, self.fires_settled()).await;
            settled.map_err(|_| in_flight())?;
        }
        let _pause = PauseGuard::begin(self);
        #[cfg(feature = "testing")]
        crate::raft::transfer_log::note_pause(self.id());
        if tokio::time::timeout(drain_timeout, self.0.fires.none()).await.is_err() && mode != TransferMode::Forced {
            return Err(in_flight());
        }
        match self.with(|replica| replica.begin_transfer(to))?.await {
            Ok(()) => Err(ChangeError(format!("node {to:016x} did not take over in time"))),
            Err(_term_ended) => Ok(()),
        }
    }

    /// Begins a new leadership on this node, at a moment without callbacks in flight, which it would have to repeat.
    pub(crate) async fn lead_anew(&self, drain_timeout: Duration) -> Result<(), ChangeError> {
        let _pause = PauseGuard::begin(self);
        let drained = tokio::time::timeout(drain_timeout, self.0.fires.none()).await;
        drained.map_err(|_| in_flight())?;
        let mut leadership = self.leadership();
        let old = *leadership.borrow();
        self.with(|replica| replica.announce_term());
        let renewed = leadership.wait_for(|lead| lead.is_some() && *lead != old);
        drop(tokio::time::timeout(drain_timeout, renewed).await);
        Ok(())
    }
}

fn in_flight() -> ChangeError {
    ChangeError("in-flight callbacks did not finish in time: this node remains the leader for now".into())
}
