//! Writes operations to the log of a group. Those that arrive before the next turn of the engine share one entry.
//!
//! Each operation without a reply holds one of `PROPOSALS_PER_GROUP_MAX` places. Without a free
//! place a client's request is refused, while the node's own reports wait for one.

use tokio::sync::{OwnedSemaphorePermit, oneshot};

use crate::raft::delete_barrier::DeleteBarrier;
use crate::raft::error::ProposeError;
use crate::raft::group::Group;
use crate::raft::proposal::Proposal;
use xcron_core::op::{EncodedOps, Op, Reply};
use xcron_types::id::TaskKey;
use xcron_types::limits::PROPOSALS_PER_GROUP_MAX;

impl Group {
    /// Proposes an operation of a client. It is refused immediately if the queue is full.
    pub async fn propose(&self, op: &Op<'_>) -> Result<Reply, ProposeError> {
        self.propose_all(EncodedOps::one(op)).await.map(only)
    }

    /// Proposes valid operations of clients that fit into one log entry. All of them are refused if the queue has no
    /// room for them. The replies have the order of the operations.
    pub(crate) async fn propose_all(&self, ops: EncodedOps) -> Result<Vec<Reply>, ProposeError> {
        self.propose_barred(ops, Vec::new()).await
    }

    /// Bars the sends of a task under the leadership with this generation. `None` if its firing has not begun yet, or has ended.
    pub fn bar(&self, generation: u64, key: TaskKey) -> Option<DeleteBarrier> {
        DeleteBarrier::set(&self.parts().hook, self.id(), generation, key)
    }

    /// Like [`Self::propose_all`], and holds the fences for as long as the operations may still be applied under this leadership.
    pub(crate) async fn propose_barred(
        &self,
        ops: EncodedOps,
        fences: Vec<DeleteBarrier>,
    ) -> Result<Vec<Reply>, ProposeError> {
        let places = u32::try_from(ops.count()).unwrap_or(u32::MAX);
        let places = self.0.places.clone().try_acquire_many_owned(places);
        let (parts, began) = (self.parts(), self.parts().clock.monotonic());
        let replies = self
            .enqueue(ops, places.map_err(|_| ProposeError::Overloaded)?, fences)
            .await;
        parts
            .metrics
            .proposal
            .observe(parts.clock.monotonic().saturating_sub(began));
        replies
    }

    /// Proposes an operation of the node itself. Waits for room, because a burst of creates must not cause the loss of
    /// an outcome.
    pub async fn propose_waiting(&self, op: &Op<'_>) -> Result<Reply, ProposeError> {
        self.propose_all_waiting(EncodedOps::one(op)).await.map(only)
    }

    /// The same for operations that fit into one log entry. The replies have their order.
    pub async fn propose_all_waiting(&self, ops: EncodedOps) -> Result<Vec<Reply>, ProposeError> {
        let count = u32::try_from(ops.count()).unwrap_or(u32::MAX);
        let places = self.0.places.clone().acquire_many_owned(count).await;
        let places = places.expect("the semaphore is never closed");
        self.enqueue(ops, places, Vec::new()).await
    }

    /// Completes when every proposal that was made before has its reply. A client that was told that the outcome of its write is
    /// unknown may ask again: no answer may contradict what that write still becomes.
    pub async fn settled(&self) -> Result<(), ProposeError> {
        if self.0.places.available_permits() == PROPOSALS_PER_GROUP_MAX {
            return Ok(());
        }
        // The queue is in order, so an empty proposal is behind all of them.
        let place = self.0.places.clone().acquire_owned().await;
        let place = place.expect("the semaphore is never closed");
        self.enqueue(EncodedOps::default(), place, Vec::new()).await.map(drop)
    }

    async fn enqueue(
        &self,
        ops: EncodedOps,
        places: OwnedSemaphorePermit,
        fences: Vec<DeleteBarrier>,
    ) -> Result<Vec<Reply>, ProposeError> {
        let (reply, answer) = oneshot::channel();
        let proposal = Proposal {
            ops,
            places,
            fences,
            reply,
        };

        let must_wake_writer = self.with(|replica| replica.propose(proposal));
        // The writer may preempt this thread at once, so it is woken only after the replica is unlocked.
        if must_wake_writer {
            self.parts().wal.request_feed();
        }
        answer.await.unwrap_or(Err(ProposeError::Unknown))
    }
}

/// The reply to a single operation.
fn only(replies: Vec<Reply>) -> Reply {
    replies.into_iter().next().expect("every operation has a reply")
}
