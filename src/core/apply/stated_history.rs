//! Keeps a finished task for as long as its `history` states, as the proof that it ran.
//!
//! This is decided when the task's retention ends, so it holds however the task has finished, and after an edit.

use crate::apply::{Batch, View};
use crate::history::ApplyRule;
use crate::task::{Life, TaskState};
use xcron_types::id::TaskKey;

impl<V: View> Batch<'_, V> {
    /// Postpones an expiry at `at_ms` until the task's last outcome is as old as its `history`. Returns whether it has.
    pub(super) fn keep_expiring_task_for_history(&mut self, key: TaskKey, at_ms: u64) -> Result<bool, V::Error> {
        let Some(state) = self.load_state(key)? else {
            return Ok(false);
        };
        let is_expiring = state.expire_ms.is_some_and(|expire_ms| expire_ms <= at_ms);
        let end_ms = end_of_history_ms(state);
        if !is_expiring || end_ms.is_none_or(|end_ms| end_ms <= at_ms) || !self.follows(ApplyRule::KeepWork)? {
            return Ok(false);
        }

        if let Some(state) = self.state_mut(key) {
            state.expire_ms = end_ms;
        }
        Ok(true)
    }
}

/// When the stated history of a finished task ends. `None` if there is no such history.
pub(super) fn end_of_history_ms(state: &TaskState) -> Option<u64> {
    let limit = state.definition_summary.history;
    if state.life != Life::Finished || !limit.is_stated() {
        return None;
    }
    Some(state.outcomes.last()?.at_ms.saturating_add(limit.ms))
}
