//! Updates the task's count of consecutive failures, the list of runs and the alerts whenever a run ends.

use std::ops::Range;

use crate::apply::{Batch, View};
use crate::history::ApplyRule;
use crate::task::{Life, TaskState};
use xcron_types::id::TaskKey;

impl<V: View> Batch<'_, V> {
    /// The task's current state in this batch. `None` if the task does not exist, or this batch has not read it.
    pub(crate) fn state_mut(&mut self, key: TaskKey) -> Option<&mut TaskState> {
        self.loaded_tasks.get_mut(&key)?.state.as_mut()
    }

    /// Records the outcomes of the runs that the current operation has ended, oldest first. Then updates the index of
    /// retrying tasks, and removes the stored responses of a deleted task.
    pub(crate) fn record_new_outcomes(&mut self, key: TaskKey) -> Result<(), V::Error> {
        if !self.follows(ApplyRule::ListRuns)? {
            return Ok(());
        }

        for index in self.new_outcome_indexes(key) {
            self.record_outcome_at(key, index)?;
        }

        let Some(state) = self.state_mut(key) else {
            return Ok(());
        };
        state.index_retries();
        if state.life == Life::Deleted {
            self.drop_stored_responses(key)?;
        }
        Ok(())
    }

    /// The indexes of the outcomes that the current operation has appended to the task's history.
    fn new_outcome_indexes(&self, key: TaskKey) -> Range<usize> {
        if let Some(loaded) = self.loaded_tasks.get(&key)
            && let Some(state) = &loaded.state
        {
            loaded.first_new_outcome..state.outcomes.len()
        } else {
            Range::default()
        }
    }

    /// Processes the outcome at `index` in the task's history: updates the count of consecutive failures, adds the run
    /// to the list of runs, and raises any alerts.
    fn record_outcome_at(&mut self, key: TaskKey, index: usize) -> Result<(), V::Error> {
        let Some(state) = self.state_mut(key) else {
            return Ok(());
        };
        let outcome = state.outcomes[index];

        state.count_streak(index);
        self.list_run(key, &outcome)?;
        self.raise_alerts(key, &outcome)
    }
}
