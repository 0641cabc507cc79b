//! The interface from the Raft groups to the code that runs their tasks: notifications of applied changes, and fences
//! on sending.

use std::fmt::Debug;

use xcron_core::apply::{Changes, GroupState};
use xcron_types::id::{GroupId, TaskKey};

/// Receives the changes of each applied batch, in log order, before any client gets its response. Must not block.
pub trait AppliedHook: Debug + Send + Sync + 'static {
    /// Called after a batch of log entries is applied. `changes` no longer contains the task and state rows, because
    /// they are already written.
    fn applied(&self, group: GroupId, state: &GroupState, changes: &Changes);

    /// Sets a fence: this leader generation starts no callback request for the task until each call has a matching
    /// [`Self::lift`].
    ///
    /// Returns the attempts that may be missing from the task's state. Returns `None`, and sets no fence, if this
    /// generation has not started running tasks or has stopped.
    fn bar(&self, _group: GroupId, _generation: u64, _key: TaskKey) -> Option<Unrecorded> {
        Some(Unrecorded::DueUntil(u64::MAX))
    }

    fn lift(&self, _group: GroupId, _generation: u64, _key: TaskKey) {}
}

/// The attempts that may have been sent, but are not recorded in the task's stored state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unrecorded {
    /// An attempt has passed its pre-send check, and its result has not been applied yet.
    InFlight,
    /// Runs that were due up to this time, in milliseconds since the Unix epoch, may have unrecorded attempts.
    DueUntil(u64),
}
