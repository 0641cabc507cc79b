//! A fence that blocks a task's callbacks while its delete is decided and committed
//! (doc/design/tasks.md#the-delete-verdict).

use std::sync::Arc;

use crate::raft::hook::{AppliedHook, Unrecorded};
use xcron_core::intent::Sends;
use xcron_types::id::{GroupId, TaskKey};

/// A fence on one task: until this guard is dropped, the leader generation that set it starts no callback request for
/// the task.
#[derive(Debug)]
pub struct SendFence {
    hook: Arc<dyn AppliedHook>,
    group: GroupId,
    generation: u64,
    key: TaskKey,
    unrecorded: Unrecorded,
}

impl SendFence {
    pub(super) fn set(hook: &Arc<dyn AppliedHook>, group: GroupId, generation: u64, key: TaskKey) -> Option<Self> {
        hook.bar(group, generation, key).map(|unrecorded| Self {
            hook: hook.clone(),
            group,
            generation,
            key,
            unrecorded,
        })
    }

    /// Whether an attempt was waiting for its response, or for its result to be committed, when the fence was set.
    pub fn is_in_flight(&self) -> bool {
        self.unrecorded == Unrecorded::InFlight
    }

    /// Returns which of the task's runs may have been sent without being recorded. Valid for any task state that is
    /// read after the fence was set.
    pub fn sends(&self) -> Sends {
        match self.unrecorded {
            Unrecorded::InFlight => Sends::unknown(self.generation),
            Unrecorded::DueUntil(unrecorded_to_ms) => Sends {
                generation: self.generation,
                unrecorded_to_ms,
            },
        }
    }
}

impl Drop for SendFence {
    fn drop(&mut self) {
        self.hook.lift(self.group, self.generation, self.key);
    }
}
