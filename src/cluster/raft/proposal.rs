//! Operations on their way through a log, and the caller that waits for their replies.
//!
//! Made by `proposer.rs`, joined into entries by the replica, answered after `machine.rs` has applied them.

use std::collections::VecDeque;

use tokio::sync::{OwnedSemaphorePermit, oneshot};

use crate::raft::delete_barrier::DeleteBarrier;
use crate::raft::error::ProposeError;
use xcron_core::op::{self, EncodedOps, Reply};
use xcron_types::limits::{ENTRY_BYTES_MAX, ENTRY_OPS_MAX};

/// Operations that go into the same log entry. If it is dropped, their outcome is unknown.
#[derive(Debug)]
pub(super) struct Proposal {
    pub ops: EncodedOps,
    /// Its places among the open proposals of the group.
    pub places: OwnedSemaphorePermit,
    /// The fences of its deletes. They last until it is applied or this node has stopped leading, even if the caller stops waiting.
    pub fences: Vec<DeleteBarrier>,
    pub reply: oneshot::Sender<Result<Vec<Reply>, ProposeError>>,
}

impl Proposal {
    pub fn answer(self, result: Result<Vec<Reply>, ProposeError>) {
        // First, so that the caller's next read does not find it open.
        drop((self.places, self.fences));
        // The caller may have stopped waiting.
        drop(self.reply.send(result));
    }
}

/// Takes the first proposals, as many as fit into one entry. Returns them and their joined operations.
pub(super) fn take_entry(queue: &mut VecDeque<Proposal>) -> (Vec<Proposal>, Vec<u8>) {
    let (mut count, mut bytes) = (0, 0);
    let fitting = queue.iter().take_while(|proposal| {
        count += proposal.ops.count();
        bytes += proposal.ops.bytes();
        count <= ENTRY_OPS_MAX && bytes <= ENTRY_BYTES_MAX
    });
    let fitting = fitting.count().max(1);
    let taken: Vec<Proposal> = queue.drain(..fitting).collect();
    let joined = op::join(taken.iter().map(|proposal| &proposal.ops));
    (taken, joined)
}
