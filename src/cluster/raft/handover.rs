//! The interface by which a transfer of leadership has the attempts in flight handed over to the next leader.
//! `fire/handover.rs` describes the protocol, and `router/handover.rs` has its requests.

use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;

use crate::raft::fires::FireGuard;
use xcron_core::op::RecordAttempt;
use xcron_core::target::Target;
use xcron_types::id::{GroupId, NodeId, TaskKey};

/// An attempt whose request may have been sent, and whose outcome is not recorded. Sent between nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenAttempt {
    pub key: TaskKey,
    /// Whether it is a notification to the task's `on_result` URL.
    pub is_result: bool,
    /// The leadership under which it began, and its number within that.
    pub generation: u64,
    pub number: u64,
    pub flow: Target,
}

/// Keeps this node from running the tasks for which a former leader has an attempt in flight.
pub trait AttemptHolder: Send + Sync {
    /// Begins or renews the holds for the `open` attempts, and ends those for the `ended` ones. Each hold keeps a guard
    /// from `begin_fire`.
    fn hold(&self, group: GroupId, open: &[OpenAttempt], ended: &[OpenAttempt], begin_fire: &dyn Fn() -> FireGuard);

    /// Whether this node waits for the outcome in `settle`, and so has not repeated its attempt.
    fn awaits(&self, group: GroupId, settle: &RecordAttempt) -> bool;

    /// Ends the hold for an attempt whose outcome is applied.
    fn recorded(&self, group: GroupId, settle: &RecordAttempt);
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HandoverStep {
    /// Only finds out whether the successor can hold attempts.
    Ask,
    HandOver,
}

#[derive(Debug)]
pub struct HandoverRequest {
    pub group: GroupId,
    pub to: NodeId,
    pub step: HandoverStep,
    /// Gets whether the successor has confirmed the step.
    pub is_done: oneshot::Sender<bool>,
}
