//! Updates the task's count of consecutive failures, the list of runs and the alerts whenever a run ends.
//!
//! Release 0.1.0 does none of this, and all replicas must write the same bytes. A group therefore starts these updates
//! at the first operation that 0.1.0 cannot read ([`crate::op::Op::starts_recording`]), which is proposed only when no
//! 0.1.0 node is left.

use crate::apply::{Batch, View};
use crate::auxiliary::{AuxRow, Recording};
use crate::task::{Life, TaskState};
use xcron_types::id::TaskKey;

impl<V: View> Batch<'_, V> {
    pub(crate) fn start_recording(&mut self) -> Result<(), V::Error> {
        if !self.is_recording()? {
            self.put_row(Recording::key([], self.group_key()), &Recording)?;
            self.is_recording = Some(true);
        }
        Ok(())
    }

    pub(crate) fn is_recording(&mut self) -> Result<bool, V::Error> {
        if self.is_recording.is_none() {
            // A restore may have put the row into this batch.
            self.is_recording = Some(match self.rows.get(&Recording::key([], self.group_key())) {
                Some(row) => row.after.is_some(),
                None => self.view.records_runs()?,
            });
        }
        Ok(self.is_recording == Some(true))
    }

    /// The task's current state in this batch. `None` if the task does not exist, or this batch has not read it.
    pub(crate) fn state_mut(&mut self, key: TaskKey) -> Option<&mut TaskState> {
        self.loaded_tasks.get_mut(&key)?.state.as_mut()
    }

    /// Processes the outcomes that the latest operation has added to the task, oldest first. Each one updates the count
    /// of consecutive failures, is added to the list of runs, and may raise alerts.
    ///
    /// Then updates the index of retrying tasks, and removes the stored responses of a deleted task.
    pub(crate) fn record_new_outcomes(&mut self, key: TaskKey) -> Result<(), V::Error> {
        // Recording is off until no replica runs release 0.1.0, because all replicas must write the same data.
        if !self.is_recording()? {
            return Ok(());
        }

        // The state is looked up again for each outcome, because the calls in the loop need `&mut self`.
        let first_new = self.loaded_tasks.get(&key).map_or(0, |loaded| loaded.first_new_outcome);
        for index in first_new.. {
            let Some(state) = self.state_mut(key) else { break };
            let Some(outcome) = state.outcomes.get(index).copied() else {
                break;
            };

            state.count_streak(index);
            self.list_run(key, &outcome)?;
            self.raise_alerts(key, &outcome)?;
        }

        if let Some(state) = self.state_mut(key) {
            state.index_retries();
        }

        let is_deleted = self.state_mut(key).is_some_and(|state| state.life == Life::Deleted);
        if is_deleted {
            self.drop_stored_responses(key)?;
        }
        Ok(())
    }
}
