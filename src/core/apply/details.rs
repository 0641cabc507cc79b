//! Keeps the details of a task's newest attempts.

use crate::apply::{Batch, View};
use crate::op::{Reply, Settle};
use crate::task::{AttemptDetail, AttemptKey, Captured, FireKey, Life};
use xcron_types::id::TaskKey;
use xcron_types::limits::ATTEMPT_DETAILS_KEPT;

impl<V: View> Batch<'_, V> {
    /// Records an attempt together with its response.
    pub(super) fn attempted(&mut self, settle: &Settle, captured: Option<&Captured>) -> Result<Reply, V::Error> {
        let reply = self.settle(settle)?;
        if let Some(captured) = captured.filter(|_| reply == Reply::Done) {
            let attempt = AttemptKey {
                fire: settle.of.fire,
                number: settle.attempt,
            };
            self.edit_detail(settle.of.key, attempt, |detail| {
                detail.captured = Some(captured.clone())
            })?;
        }
        Ok(reply)
    }

    /// Changes the detail of an attempt of a task that this batch has read. A new detail may replace the oldest.
    pub(super) fn edit_detail(
        &mut self,
        key: TaskKey,
        attempt: AttemptKey,
        edit: impl FnOnce(&mut AttemptDetail),
    ) -> Result<(), V::Error> {
        let Some(state) = self.state_mut(key).filter(|state| state.life != Life::Deleted) else {
            return Ok(());
        };
        if !state.details.contains(&attempt) {
            state.details.push(attempt);
        }
        if state.details.len() > ATTEMPT_DETAILS_KEPT {
            let oldest = state.details.remove(0);
            self.remove_row(oldest.row(key))?;
        }
        let mut detail = self.row(&attempt.row(key))?.unwrap_or_default();
        edit(&mut detail);
        self.put_row(attempt.row(key), &detail)
    }

    /// The detail of one attempt of a fire, if it is kept.
    pub(super) fn detail(
        &mut self,
        key: TaskKey,
        fire: FireKey,
        number: u16,
    ) -> Result<Option<AttemptDetail>, V::Error> {
        let attempt = AttemptKey { fire, number };
        if !self
            .state_mut(key)
            .is_some_and(|state| state.details.contains(&attempt))
        {
            return Ok(None);
        }
        self.row(&attempt.row(key))
    }

    pub(super) fn drop_details(&mut self, key: TaskKey) -> Result<(), V::Error> {
        let details = self.state_mut(key).map(|state| std::mem::take(&mut state.details));
        for attempt in details.into_iter().flatten() {
            self.remove_row(attempt.row(key))?;
        }
        Ok(())
    }
}
