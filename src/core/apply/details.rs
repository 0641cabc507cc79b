//! Keeps the details of a task's newest attempts.

use crate::apply::{Batch, View};
use crate::op::{Reply, Settle};
use crate::task::{AttemptDetail, AttemptKey, AttemptRecord, Captured, FireKey, Life};
use xcron_types::id::TaskKey;
use xcron_types::limits::ATTEMPT_DETAILS_KEPT;

impl<V: View> Batch<'_, V> {
    /// Records an attempt together with its response.
    pub(super) fn attempted(&mut self, settle: &Settle, captured: Option<&Captured>) -> Result<Reply, V::Error> {
        let reply = self.settle(settle)?;
        let (key, attempt) = (
            settle.of.key,
            AttemptKey {
                fire: settle.of.fire,
                number: settle.attempt,
            },
        );
        let state = self.state_mut(key).filter(|_| reply != Reply::Stale);
        let Some(state) = state.filter(|state| captured.is_some() || !state.details.is_empty()) else {
            return Ok(reply);
        };
        let is_same = |record: &AttemptRecord| record.fire == attempt.fire && record.number == attempt.number;
        let (last, earlier) = state.attempts.split_last().unzip();
        // The attempt of a run that was cancelled meanwhile is recorded too, whatever the reply is.
        let is_recorded = last.is_some_and(|last| is_same(last) && last.at_ms == settle.at_ms);
        // A due time has a second run if the task got another schedule that has it too.
        let is_second = is_recorded && earlier.unwrap_or_default().iter().any(is_same);
        if is_second && state.details.contains(&attempt) {
            let started_ms = settle.at_ms.saturating_sub(settle.took_ms.unwrap_or(0));
            self.edit_detail(key, attempt, |detail| {
                detail.captured = captured.cloned();
                for report in [&mut detail.report, &mut detail.late_report] {
                    report.take_if(|report| report.at_ms < started_ms);
                }
            })?;
        } else if captured.is_some() && (is_recorded || reply == Reply::Done) {
            self.edit_detail(key, attempt, |detail| detail.captured = captured.cloned())?;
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

#[cfg(test)]
mod tests;
