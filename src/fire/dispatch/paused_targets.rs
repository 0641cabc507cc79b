//! Holds the runs of named flows while their target is paused.
//!
//! The queue of a named flow may have runs for several targets, so each run is checked by its task. A held run waits in
//! its group's window, and is looked at again every `REQUEUE_MS`. It uses none of its flow's rate, but it counts towards
//! the runs that the flow may have in memory. That bounds the reads, and many held runs stop the whole flow.

use crate::dispatch::{Dispatcher, Queued};
use xcron_cluster::raft::Group;
use xcron_core::apply::View;
use xcron_core::task::Task;
use xcron_storage::store::StoreError;

impl Dispatcher {
    /// Whether `run` belongs to a named flow, and calls a paused target. A target's own queue holds all other runs.
    pub(super) fn is_held_by_target(&self, run: Queued, task: &Task) -> bool {
        if task.definition.flow.is_none() || run.is_result_notification() {
            return false;
        }
        let url = &task.definition.callback.url;
        (self.known_directory()).is_some_and(|directory| directory.is_target_paused(&task.id, url, self.now_ms()))
    }

    /// Like [`Self::is_held_by_target`], for a run whose task has not been read.
    pub(super) fn read_is_held_by_target(&self, group: &Group, run: Queued) -> Result<bool, StoreError> {
        let task = group.store().task(run.key)?;
        Ok(task.is_some_and(|task| self.is_held_by_target(run, &task)))
    }

    /// Looks at the held runs at once. The test clock needs this after a resume, because it does not move by itself.
    pub(crate) fn revisit_held_runs(&self) {
        let parts = &self.0.parts;
        let now_ms = parts.trusted_clock.best_ms();
        for group in parts.groups.with_tasks() {
            parts
                .windows
                .of(group.id())
                .with(|window| window.release_deferred(now_ms));
        }
    }
}
