//! Blocks a task's callbacks while a request to delete the task is decided and committed, so that the response can say
//! reliably whether a callback was sent (doc/design/tasks.md#the-delete-verdict).

use std::sync::Arc;

use crate::raft::hook::{AppliedHook, Unrecorded};
use xcron_core::intent::Sends;
use xcron_types::id::{GroupId, TaskKey};

/// Blocks one task's callbacks: until this guard is dropped, the Raft leader that created it starts no callback request
/// for the task. The block applies only to that period of leadership (`generation`).
#[derive(Debug)]
pub struct DeleteBarrier {
    hook: Arc<dyn AppliedHook>,
    group: GroupId,
    generation: u64,
    key: TaskKey,
    unrecorded: Unrecorded,
}

impl DeleteBarrier {
    pub(super) fn set(hook: &Arc<dyn AppliedHook>, group: GroupId, generation: u64, key: TaskKey) -> Option<Self> {
        hook.bar(group, generation, key).map(|unrecorded| Self {
            hook: hook.clone(),
            group,
            generation,
            key,
            unrecorded,
        })
    }

    /// Whether a callback attempt was waiting for its response, or for its result to be committed, when this guard
    /// began to block the task's callbacks.
    pub fn is_in_flight(&self) -> bool {
        self.unrecorded == Unrecorded::InFlight
    }

    /// Returns which of the task's runs may have been sent without being recorded in its stored state. The result is
    /// valid for any task state that is read after this guard was created.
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

impl Drop for DeleteBarrier {
    fn drop(&mut self) {
        self.hook.lift(self.group, self.generation, self.key);
    }
}
