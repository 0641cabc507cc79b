//! Keeps the details of a task's newest attempts, and of the last attempt of each open failure.

use crate::apply::{Batch, View};
use crate::auxiliary::AuxRow;
use crate::features::runs::output::{KeptOutput, OutputUsage};
use crate::history::ApplyRule;
use crate::op::{RecordAttempt, Reply};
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
        self.failures
            .recent_and_retried()
            .any(|failed| failed.fire == attempt.fire)
            && self.last_detail_of(attempt.fire) == Some(attempt)
    }

    /// The attempts whose details are neither among the newest nor needed to explain an open failure.
    fn old_attempts_except_failure_causes(&self) -> Vec<AttemptKey> {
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
    /// Records the result of an attempt in the task's state, and stores the receiver's `response` with it.
    pub(crate) fn record_attempt_and_response(
        &mut self,
        attempt: &RecordAttempt,
        response: Option<&Captured>,
    ) -> Result<Reply, V::Error> {
        let reply = self.settle(attempt)?;
        if reply != Reply::Stale {
            let has_changed_run = reply == Reply::Done;
            self.store_response(attempt, response, has_changed_run)?;
        }
        Ok(reply)
    }

    /// Stores the `response` to an attempt that has just been recorded. It goes into the attempt's *detail*, a row
    /// of its own. `state.details` only lists the keys of those rows.
    ///
    /// `has_changed_run` says whether recording the attempt changed the state of its run.
    fn store_response(
        &mut self,
        attempt: &RecordAttempt,
        response: Option<&Captured>,
        has_changed_run: bool,
    ) -> Result<(), V::Error> {
        let attempted_run = &attempt.of;
        let task_key = attempted_run.key;
        let Some(state) = self.state_mut(task_key) else {
            return Ok(());
        };
        // There is neither a response to store nor an old one to replace.
        if response.is_none() && state.details.is_empty() {
            return Ok(());
        }

        let attempt_key = key_of_attempt(attempt);
        let is_newest_attempt = is_latest_attempt_record(state, attempt_key, attempt.at_ms);

        // A key is a run plus an attempt number, such as "09:00, attempt 1". After a schedule change, 09:00 can run
        // again, with the same keys. The earlier run's detail must then go, even if there is no new response.
        if is_newest_attempt && has_detail_of_earlier_run(state, attempt_key) {
            return self.replace_detail_of_earlier_run(attempt, response);
        }

        // An old attempt that changes nothing is a duplicate, which must not overwrite the stored response.
        let is_duplicate = !is_newest_attempt && !has_changed_run;
        if response.is_none() || is_duplicate {
            return Ok(());
        }
        self.edit_detail(task_key, attempt_key, |detail| detail.captured = response.cloned())
    }

    /// Takes over the detail that an earlier run has stored under the key of `attempt`. The earlier run's response and
    /// job reports are dropped, even if this attempt has no `response`.
    fn replace_detail_of_earlier_run(
        &mut self,
        attempt: &RecordAttempt,
        response: Option<&Captured>,
    ) -> Result<(), V::Error> {
        let task_key = attempt.of.key;
        let started_ms = attempt.at_ms.saturating_sub(attempt.took_ms.unwrap_or(0));

        self.edit_detail(task_key, key_of_attempt(attempt), |detail| {
            detail.captured = response.cloned();
            // This attempt's own job may have reported already, so keep the reports since the attempt started.
            drop_job_reports_before(detail, started_ms);
        })
    }

    /// Creates or edits an attempt's detail (its stored response and job reports), and evicts old details if the task
    /// then has too many. Does nothing if the task is deleted, or has not been loaded into this batch.
    pub(crate) fn edit_detail(
        &mut self,
        key: TaskKey,
        attempt: AttemptKey,
        edit: impl FnOnce(&mut AttemptDetail),
    ) -> Result<(), V::Error> {
        let Some(state) = self.state_mut(key).filter(|state| state.life != Life::Deleted) else {
            return Ok(());
        };

        // The task's state lists the attempts that have a detail. The details themselves are separate rows.
        if !state.details.contains(&attempt) {
            state.details.push(attempt);
        }
        let has_too_many = state.details.len() > ATTEMPT_DETAILS_KEPT;

        let mut detail = self.row(&attempt.row(key))?.unwrap_or_default();
        edit(&mut detail);
        self.set_detail(key, attempt, Some(&detail))?;

        if has_too_many {
            self.evict_details(key)?;
        }
        Ok(())
    }

    /// Removes the stored responses and reports (the details) of the task's older attempts. The task must have at least
    /// one stored detail.
    fn evict_details(&mut self, key: TaskKey) -> Result<(), V::Error> {
        // An old detail is kept if it shows why a run failed, until that failure is resolved.
        let can_keep_failure_causes = self.follows(ApplyRule::KeepCauses)?;
        let Some(state) = self.state_mut(key) else {
            return Ok(());
        };

        // `state.details` holds only the keys of the attempts that have a detail, oldest first.
        let evicted_attempts = if can_keep_failure_causes {
            state.old_attempts_except_failure_causes()
        } else {
            // Before that rule, the oldest detail is evicted whatever it shows.
            vec![state.details[0]]
        };
        state.details.retain(|attempt| !evicted_attempts.contains(attempt));

        for attempt in evicted_attempts {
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
        match self.state_mut(key) {
            Some(state) if state.details.contains(&attempt) => self.row(&attempt.row(key)),
            _ => Ok(None),
        }
    }

    pub(crate) fn drop_stored_responses(&mut self, key: TaskKey) -> Result<(), V::Error> {
        let details = self.state_mut(key).map(|state| std::mem::take(&mut state.details));
        for attempt in details.into_iter().flatten() {
            self.set_detail(key, attempt, None)?;
        }
        Ok(())
    }

    /// Removes the stored responses and reports of a task that expires by `at_ms`, and frees their share of the quota.
    ///
    /// Before [`ApplyRule::KeepCauses`], they are removed with the task, but their bytes stay counted.
    pub(crate) fn drop_expiring_details(&mut self, key: TaskKey, at_ms: u64) -> Result<(), V::Error> {
        let Some(state) = self.load_state(key)? else {
            return Ok(());
        };

        let is_expiring = state.expire_ms.is_some_and(|expire_ms| expire_ms <= at_ms);
        if is_expiring && !state.details.is_empty() && self.follows(ApplyRule::KeepCauses)? {
            self.drop_stored_responses(key)?;
        }
        Ok(())
    }

    /// Removes the stored responses and reports of `attempts`.
    pub(crate) fn drop_output(&mut self, attempts: &[(TaskKey, AttemptKey)]) -> Result<Reply, V::Error> {
        for &(key, attempt) in attempts {
            self.load_task(key)?;
            if let Some(state) = self.state_mut(key) {
                state.details.retain(|kept| *kept != attempt);
            }
            self.set_detail(key, attempt, None)?;
        }
        Ok(Reply::Done)
    }

    /// Like [`Self::drop_output`], but also frees the quota of a task that is gone and so cannot name its namespace.
    pub(crate) fn drop_output_of_namespace(
        &mut self,
        namespace: &str,
        attempts: &[(TaskKey, AttemptKey)],
    ) -> Result<Reply, V::Error> {
        for &(key, attempt) in attempts {
            self.record_output_size_in(namespace, key, attempt, 0)?;
        }
        self.drop_output(attempts)
    }

    /// Writes an attempt's detail, or removes it if `detail` is `None`, and updates the namespace's count of stored
    /// output bytes.
    fn set_detail(
        &mut self,
        key: TaskKey,
        attempt: AttemptKey,
        detail: Option<&AttemptDetail>,
    ) -> Result<(), V::Error> {
        let bytes = if let Some(detail) = detail {
            self.write_detail(key, attempt, detail)?
        } else {
            self.remove_row(attempt.row(key))?;
            0
        };

        if self.follows(ApplyRule::TrackRuns)? {
            self.record_output_size(key, attempt, bytes)?;
        }
        Ok(())
    }

    /// Writes the row of an attempt's detail, and returns its size in bytes.
    fn write_detail(&mut self, key: TaskKey, attempt: AttemptKey, detail: &AttemptDetail) -> Result<u64, V::Error> {
        let encoded = detail.encode();
        let bytes = encoded.len() as u64;

        // `restore_row` writes bytes that are encoded already, whereas `put_row` would encode the detail again.
        self.restore_row(attempt.row(key), encoded.into())?;
        Ok(bytes)
    }

    /// Records that an attempt's stored output (its response and job reports) now takes `bytes`, and updates the total
    /// of its namespace. A task whose state has no id counts towards the default namespace.
    fn record_output_size(&mut self, key: TaskKey, attempt: AttemptKey, bytes: u64) -> Result<(), V::Error> {
        // If this batch has removed the task, only its earlier state has the id.
        let id = self.loaded_tasks.get(&key).and_then(|loaded| {
            let mut states = loaded.state.iter().chain(&loaded.stored_state);
            states.find_map(|state| state.definition_summary.id.clone())
        });
        let namespace = id.as_ref().map_or(DEFAULT, TaskId::namespace);
        self.record_output_size_in(namespace, key, attempt, bytes)
    }

    /// Records that an attempt's stored output (its response and job reports) now takes `bytes`, and adjusts the total
    /// of `namespace` by the difference. A size or total of 0 is stored as the absence of its row.
    fn record_output_size_in(
        &mut self,
        namespace: &str,
        key: TaskKey,
        attempt: AttemptKey,
        bytes: u64,
    ) -> Result<(), V::Error> {
        let size_row = KeptOutput::row(namespace, key, attempt);
        let old_bytes = self.row::<KeptOutput>(&size_row)?.map_or(0, |kept| kept.bytes);
        if bytes == 0 {
            self.remove_row(size_row)?;
        } else {
            self.put_row(size_row, &KeptOutput { attempt, bytes })?;
        }

        // Each Raft group keeps its own total for the namespace.
        let total_row = OutputUsage::row(namespace, self.group_key());
        let OutputUsage(old_total) = self.row(&total_row)?.unwrap_or_default();
        let total = (old_total + bytes).saturating_sub(old_bytes);
        if total == 0 {
            self.remove_row(total_row)?;
        } else {
            self.put_row(total_row, &OutputUsage(total))?;
        }
        Ok(())
    }
}

fn key_of_attempt(attempt: &RecordAttempt) -> AttemptKey {
    let attempted_run = &attempt.of;
    AttemptKey {
        fire: attempted_run.fire,
        number: attempt.attempt,
    }
}

fn is_record_of(record: &AttemptRecord, attempt: AttemptKey) -> bool {
    record.fire == attempt.fire && record.number == attempt.number
}

/// Whether the newest record in the task's history of attempts is that of `attempt`, which ended at `ended_ms`.
fn is_latest_attempt_record(state: &TaskState, attempt: AttemptKey, ended_ms: u64) -> bool {
    let latest = state.attempts.last();
    latest.is_some_and(|record| is_record_of(record, attempt) && record.at_ms == ended_ms)
}

/// Whether the detail stored under the key of `attempt`, the task's newest attempt, comes from an earlier run.
///
/// Two attempts have the same key if one due time runs twice, because the task got a new schedule that also has it.
fn has_detail_of_earlier_run(state: &TaskState, attempt: AttemptKey) -> bool {
    let mut earlier_records = state.attempts.iter().rev().skip(1);
    earlier_records.any(|record| is_record_of(record, attempt)) && state.details.contains(&attempt)
}

fn drop_job_reports_before(detail: &mut AttemptDetail, before_ms: u64) {
    detail.report.take_if(|old| old.at_ms < before_ms);
    detail.late_report.take_if(|old| old.at_ms < before_ms);
}

#[cfg(test)]
mod tests;
