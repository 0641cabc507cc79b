//! Keeps a finished task that has an owner for as long as its definition, if created again, would run.
//!
//! An owner, such as `xcron apply`, creates each task that it declares and does not find. The finished task is the only
//! record that its work is done.

use crate::apply::{Batch, View};
use crate::history::ApplyRule;
use crate::task::{Life, Schedule};
use xcron_types::id::TaskKey;
use xcron_types::limits::RECEIVED_BEFORE_MS_MAX;

impl<V: View> Batch<'_, V> {
    /// Postpones an expiry at `at_ms` until the task's schedule is over. Returns whether it has.
    pub(super) fn keep_expiring_task_for_owner(&mut self, key: TaskKey, at_ms: u64) -> Result<bool, V::Error> {
        let may_have_ended_early = self.load_state(key)?.is_some_and(|state| {
            let is_expiring = state.expire_ms.is_some_and(|expire_ms| expire_ms <= at_ms);
            // Only a client's write ends a one-shot early. This spares most timers the read of their definition.
            is_expiring
                && state.life == Life::Finished
                && (state.is_recurring() || !state.idempotency_records.is_empty())
        });
        if !may_have_ended_early || !self.follows(ApplyRule::KeepWork)? {
            return Ok(false);
        }
        let Some(task) = self.definition(key)?.filter(|task| task.definition.owner.is_some()) else {
            return Ok(false);
        };

        let end_ms = match task.definition.schedule {
            Schedule::Once { at_ms: due_ms } => Some(due_ms),
            Schedule::After { .. } | Schedule::Manual => return Ok(false),
            Schedule::Cron { .. } | Schedule::Every { .. } | Schedule::EveryLocal { .. } | Schedule::Any(_) => {
                task.definition.bounds.end_ms
            }
        };
        // A create is judged by the time at which its request came, which may be earlier.
        let expire_ms = end_ms.map(|end_ms| end_ms.saturating_add(RECEIVED_BEFORE_MS_MAX));
        if expire_ms.is_some_and(|expire_ms| expire_ms <= at_ms) {
            return Ok(false);
        }

        if let Some(state) = self.state_mut(key) {
            state.expire_ms = expire_ms;
        }
        Ok(true)
    }
}
