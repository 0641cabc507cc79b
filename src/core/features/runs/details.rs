//! Keeps the details of a task's newest attempts, and of the last attempt of each open failure.

use crate::apply::{Batch, View};
use crate::auxiliary::{AuxRow, CausesKept};
use crate::features::runs::output::{KeptOutput, OutputUsage};
use crate::op::{Reply, Settle};
use crate::task::{AttemptDetail, AttemptKey, AttemptRecord, Captured, FireKey, Life, TaskState};
use xcron_types::id::{DEFAULT, TaskId, TaskKey};
use xcron_types::limits::{ATTEMPT_DETAILS_KEPT, FAILED_KEPT};

impl TaskState {
    /// The stored detail that says why the run `fire` ended: that of its last attempt that has one.
    pub fn last_detail_of(&self, fire: FireKey) -> Option<AttemptKey> {
        let own = self.details.iter().filter(|attempt| attempt.fire == fire);
        own.max_by_key(|attempt| attempt.number).copied()
    }

    /// Whether the attempt's detail holds the cause of an open failure.
    pub fn explains_open_failure(&self, attempt: AttemptKey) -> bool {
        self.listed_failures().any(|failed| failed.fire == attempt.fire)
            && self.last_detail_of(attempt.fire) == Some(attempt)
    }

    /// The details that are neither among the newest nor needed for an open failure.
    fn surplus_details(&self) -> Vec<AttemptKey> {
        let mut surplus = Vec::new();
        let mut causes = 0;
        for &attempt in self.details.iter().rev().skip(ATTEMPT_DETAILS_KEPT) {
            if causes < FAILED_KEPT && self.explains_open_failure(attempt) {
                causes += 1;
            } else {
                surplus.push(attempt);
            }
        }
        surplus
    }
}

impl<V: View> Batch<'_, V> {
    /// Records an attempt together with its response.
    pub(crate) fn attempted(&mut self, settle: &Settle, captured: Option<&Captured>) -> Result<Reply, V::Error> {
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
        // Check the task's last attempt record instead of `reply`, because `settle` also records the attempt of a run
        // that was cancelled while its request was in flight.
        let is_recorded = last.is_some_and(|last| is_same(last) && last.at_ms == settle.at_ms);
        // One due time can run twice if the task got a new schedule that also contains it. The earlier run's details
        // must then be replaced.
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

    /// Creates or edits an attempt's detail, evicting old details if there are too many. The caller must
    /// already have loaded the task into this batch; otherwise nothing happens.
    pub(crate) fn edit_detail(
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
        let is_full = state.details.len() > ATTEMPT_DETAILS_KEPT;

        let mut detail = self.row(&attempt.row(key))?.unwrap_or_default();
        edit(&mut detail);
        self.set_detail(key, attempt, Some(&detail))?;

        if is_full {
            self.evict_details(key)?;
        }
        Ok(())
    }

    fn evict_details(&mut self, key: TaskKey) -> Result<(), V::Error> {
        let keeps_causes = self.row::<CausesKept>(&CausesKept::row(self.view.home()))?.is_some();
        let Some(state) = self.state_mut(key) else {
            return Ok(());
        };

        // Until every replica keeps causes, all must evict the oldest detail, as release 0.4.0 does.
        let evicted = if keeps_causes {
            state.surplus_details()
        } else {
            vec![state.details[0]]
        };
        state.details.retain(|kept| !evicted.contains(kept));

        for attempt in evicted {
            self.set_detail(key, attempt, None)?;
        }
        Ok(())
    }

    /// The stored response or error and job reports of attempt `number` of the run `fire`. `None` if they are not kept.
    pub(crate) fn detail(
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

    pub(crate) fn drop_details(&mut self, key: TaskKey) -> Result<(), V::Error> {
        let details = self.state_mut(key).map(|state| std::mem::take(&mut state.details));
        for attempt in details.into_iter().flatten() {
            self.set_detail(key, attempt, None)?;
        }
        Ok(())
    }

    pub(crate) fn drop_output(&mut self, attempts: &[(TaskKey, AttemptKey)]) -> Result<Reply, V::Error> {
        for &(key, attempt) in attempts {
            self.touch(key)?;
            if let Some(state) = self.state_mut(key) {
                state.details.retain(|kept| *kept != attempt);
            }
            self.set_detail(key, attempt, None)?;
        }
        Ok(Reply::Done)
    }

    /// Writes an attempt's detail, or removes it if `detail` is `None`, and updates the namespace's count of stored
    /// output bytes.
    fn set_detail(
        &mut self,
        key: TaskKey,
        attempt: AttemptKey,
        detail: Option<&AttemptDetail>,
    ) -> Result<(), V::Error> {
        let encoded = detail.map(AuxRow::encode);
        let bytes = encoded.as_ref().map_or(0, |encoded| encoded.len() as u64);
        match encoded {
            Some(encoded) => self.restore_row(attempt.row(key), encoded.into())?,
            None => _ = self.remove_row(attempt.row(key))?,
        }
        if !self.is_tracking()? {
            return Ok(());
        }
        let id = self.touched.get(&key).and_then(|touched| {
            touched
                .after
                .iter()
                .chain(&touched.before)
                .find_map(|state| state.extract.id.clone())
        });
        let namespace = id.as_ref().map_or(DEFAULT, TaskId::namespace);
        let row = KeptOutput::row(namespace, key, attempt);
        let before = self.row::<KeptOutput>(&row)?.map_or(0, |kept| kept.bytes);
        if bytes == 0 {
            self.remove_row(row)?;
        } else {
            self.put_row(row, &KeptOutput { attempt, bytes })?;
        }
        let row = OutputUsage::row(namespace, self.view.home());
        match (self.row::<OutputUsage>(&row)?.unwrap_or_default().0 + bytes).saturating_sub(before) {
            0 => self.remove_row(row).map(drop),
            used => self.put_row(row, &OutputUsage(used)),
        }
    }
}

#[cfg(test)]
mod tests;
