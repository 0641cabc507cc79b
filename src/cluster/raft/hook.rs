//! What the groups tell the firing of their tasks, and what they ask it.

use std::fmt::Debug;

use xcron_core::apply::{Changes, GroupState};
use xcron_types::id::{GroupId, TaskKey};

/// Receives the changes of each batch before any client is answered. Called in the order of the group's log. Must not block.
pub trait AppliedHook: Debug + Send + Sync + 'static {
    /// `changes` no longer contains the task and state rows, because they are already written.
    fn applied(&self, group: GroupId, state: &GroupState, changes: &Changes);

    /// Starts no request of the task under this leadership until [`Self::lift`] was called as often as this. `None` if nothing was
    /// barred, because the firing under this leadership has not begun, or has ended.
    fn bar(&self, _group: GroupId, _generation: u64, _key: TaskKey) -> Option<Unrecorded> {
        Some(Unrecorded::DueUntil(u64::MAX))
    }

    fn lift(&self, _group: GroupId, _generation: u64, _key: TaskKey) {}
}

/// The attempts of a task that its state may lack.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unrecorded {
    /// One has passed its last look, and its report is not applied yet.
    InFlight,
    /// Those of fires that were due until this instant, in milliseconds since the Unix epoch.
    DueUntil(u64),
}
