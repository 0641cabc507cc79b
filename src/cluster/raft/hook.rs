//! The interface from the Raft groups to the code that runs their tasks. Through it, a group announces the changes that
//! it has applied, and temporarily blocks a task's callbacks.

use std::fmt::Debug;

use crate::raft::handover::AttemptHolder;
use xcron_core::apply::{Changes, GroupState};
use xcron_types::id::{GroupId, TaskKey};

/// Receives the changes of each applied batch, in log order, before any client gets its response. Must not block.
pub trait AppliedHook: Debug + Send + Sync + 'static {
    /// Called after a batch of log entries is applied. `changes` no longer contains the task and state rows, because
    /// they are already written.
    fn applied(&self, group: GroupId, state: &GroupState, changes: &Changes);

    /// Blocks a task's callbacks: during the given generation (one leader's period of leadership), no callback request
    /// for the task starts until each call of this method has a matching [`Self::lift`].
    ///
    /// Returns the attempts that may be missing from the task's stored state. Returns `None`, and blocks nothing, if
    /// this generation has not started running tasks or has stopped.
    fn bar(&self, _group: GroupId, _generation: u64, _key: TaskKey) -> Option<Unrecorded> {
        Some(Unrecorded::DueUntil(u64::MAX))
    }

    fn lift(&self, _group: GroupId, _generation: u64, _key: TaskKey) {}

    /// `None` if this node cannot wait for the attempts of a former leader.
    fn attempt_holder(&self) -> Option<&dyn AttemptHolder> {
        None
    }
}

/// The attempts that may have been sent, but are not recorded in the task's stored state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unrecorded {
    /// An attempt has passed the last check before its request is sent, and its result has not been applied to the
    /// task's state yet.
    InFlight,
    /// Runs that were due up to this time, in milliseconds since the Unix epoch, may have unrecorded attempts.
    DueUntil(u64),
}
