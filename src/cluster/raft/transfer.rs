//! Transfers the leadership of a group to another replica on purpose.
//!
//! Callbacks in flight are handed over (`fire/handover.rs`), so the group pauses for only a tenth of a second.
//!
//! If the successor cannot take them, the transfer waits for them instead, because the successor would repeat them.
//! [`TransferMode`] says what happens if they do not end in time.

use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::sync::oneshot;

use crate::raft::error::ChangeError;
use crate::raft::fires::FireGuard;
use crate::raft::group::Group;
use crate::raft::handover::{AttemptHolder, HandoverRequest, HandoverStep};
use xcron_types::id::NodeId;

/// How long one try of a planned transfer waits until no callback is in flight. It is short because the plan may name
/// another node by the next try.
pub const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a transfer waits for quick callbacks to end, before it hands the others over.
const QUICK_CALLBACKS: Duration = Duration::from_millis(100);

/// What to do when callbacks in flight can neither be handed over nor end in time.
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
    pub async fn fires_settled(&self) {
        self.0.fires.settled().await;
    }

    /// This node is about to stop. It claims no further at-most-once fires of the group. Completes when the outcomes of those that
    /// it has claimed are recorded.
    pub(crate) async fn last_claims(&self) {
        self.0.claims.close();
        self.0.claims.none().await;
    }

    /// Transfers leadership to a voter that is caught up. First this node starts no new attempts, and hands over those in
    /// flight, or else waits at most `drain_timeout` for their outcomes. Then it stops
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
        let _pause = if self.has_fires() && self.hand_over_attempts(to, HandoverStep::Ask).await {
            self.pause_and_hand_over(to, mode).await?
        } else {
            self.pause_without_fires(drain_timeout, mode).await?
        };

        match self.with(|replica| replica.begin_transfer(to))?.await {
            Ok(()) => Err(ChangeError(format!("node {to:016x} did not take over in time"))),
            Err(_term_ended) => Ok(()),
        }
    }

    /// Pauses the group, and has the node `to` hold the tasks whose attempts do not end at once.
    async fn pause_and_hand_over(&self, to: NodeId, mode: TransferMode) -> Result<PauseGuard<'_>, ChangeError> {
        let pause = PauseGuard::begin(self);
        #[cfg(feature = "testing")]
        crate::raft::transfer_log::note_pause(self.id());

        let have_ended = tokio::time::timeout(QUICK_CALLBACKS, self.0.fires.none()).await.is_ok();
        if have_ended || self.hand_over_attempts(to, HandoverStep::HandOver).await || mode == TransferMode::Forced {
            Ok(pause)
        } else {
            Err(in_flight())
        }
    }

    /// Pauses the group at a moment without callbacks in flight.
    async fn pause_without_fires(
        &self,
        drain_timeout: Duration,
        mode: TransferMode,
    ) -> Result<PauseGuard<'_>, ChangeError> {
        if mode == TransferMode::Planned {
            let moment = tokio::time::timeout(DRAIN_TIMEOUT, self.0.fires.none()).await;
            moment.map_err(|_| in_flight())?;
        }
        if mode == TransferMode::Opportunistic {
            // Beside a slow callback the pause would be in vain, and would make all other tasks of the group late.
            let settled = tokio::time::timeout(drain_timeout, self.fires_settled()).await;
            settled.map_err(|_| in_flight())?;
        }
        let pause = PauseGuard::begin(self);
        #[cfg(feature = "testing")]
        crate::raft::transfer_log::note_pause(self.id());
        if tokio::time::timeout(drain_timeout, self.0.fires.none()).await.is_err() && mode != TransferMode::Forced {
            return Err(in_flight());
        }
        Ok(pause)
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

impl Group {
    /// Returns whether the node `to` has confirmed the step.
    pub(crate) async fn hand_over_attempts(&self, to: NodeId, step: HandoverStep) -> bool {
        let Some(requests) = self.0.shared.handovers.get() else {
            return false;
        };

        let (is_done, reply) = oneshot::channel();
        let request = HandoverRequest {
            group: self.id(),
            to,
            step,
            is_done,
        };
        requests.send(request).await.is_ok() && reply.await == Ok(true)
    }

    pub(crate) fn attempt_holder(&self) -> Option<&dyn AttemptHolder> {
        self.parts().hook.attempt_holder()
    }
}
