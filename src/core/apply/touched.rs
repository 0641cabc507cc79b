//! The tasks and auxiliary rows that a batch has read, each with its value before and after the batch.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::task::{HistoryPage, Life, TaskState};

#[derive(Default)]
pub(super) enum TaskChange {
    #[default]
    Keep,
    Put(Vec<u8>),
    Drop,
}

/// A task that this batch has read, with its changes.
#[derive(Default)]
pub(crate) struct LoadedTask {
    pub(crate) stored_state: Option<TaskState>,
    /// The part of `stored_state` in the group's digest, or 0 for a new task.
    pub(super) digest_before: u64,
    /// The state with this batch's changes. `None` means that the task does not exist.
    pub(crate) state: Option<TaskState>,
    pub(super) definition: TaskChange,
    /// Pages of the history that are added, or removed (`None`), by number.
    pub(super) pages: BTreeMap<u32, Option<HistoryPage>>,
    /// Whether the dispatcher must drop the attempts that it has queued for the task, and read its timers again.
    pub(crate) refreshes_dispatcher: bool,
    /// How many of the state's outcomes are older than the operation that is being applied.
    pub(crate) first_new_outcome: usize,
}

impl LoadedTask {
    /// The state, if the task exists and has the revision for which the leader has decided.
    pub(crate) fn state_at_revision(&mut self, revision: u32) -> Option<&mut TaskState> {
        let state = self.state.as_mut()?;
        (state.life != Life::Deleted && state.revision == revision).then_some(state)
    }

    /// Makes the dispatcher drop the attempts that it has queued for the task, and read the task's timers again.
    ///
    /// Does nothing while the log records that an at-most-once attempt is about to be sent, because that run gets no
    /// second attempt.
    pub(crate) fn refresh_dispatcher(&mut self) {
        if let Some(state) = &self.state {
            self.refreshes_dispatcher |= state.claimed().is_none();
        }
    }

    /// The state for the report of a fire that this revision has begun: the present one, or an earlier one with the same schedule.
    pub(crate) fn firing(&mut self, revision: u32) -> Option<&mut TaskState> {
        let state = self.state.as_mut().filter(|state| state.life == Life::Pending)?;
        let first = state.revision.saturating_sub(state.carried);
        (first..=state.revision).contains(&revision).then_some(state)
    }
}

/// An auxiliary row that this batch has read, with its value before and after the batch. `None` means that the row is
/// absent.
pub(crate) struct TouchedRow {
    pub(super) before: Option<Bytes>,
    pub(super) after: Option<Bytes>,
}
