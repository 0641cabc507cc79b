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
pub(crate) struct Touched {
    pub(crate) before: Option<TaskState>,
    /// The part of `before` in the group's digest, or 0 for a new task.
    pub(super) digest_before: u64,
    pub(crate) after: Option<TaskState>,
    pub(super) task: TaskChange,
    /// Pages of the history that are added, or removed (`None`), by number.
    pub(super) pages: BTreeMap<u32, Option<HistoryPage>>,
    /// The queued fires of the task must not start any more.
    pub(crate) is_cancelled: bool,
    /// How many of the state's outcomes are older than the operation that is being applied.
    pub(crate) outcomes_seen: usize,
}

impl Touched {
    /// The state, if the task exists and has the revision for which the leader has decided.
    pub(crate) fn live(&mut self, revision: u32) -> Option<&mut TaskState> {
        let state = self.after.as_mut()?;
        (state.life != Life::Deleted && state.revision == revision).then_some(state)
    }

    /// The state for the report of a fire that this revision has begun: the present one, or an earlier one with the same schedule.
    pub(crate) fn firing(&mut self, revision: u32) -> Option<&mut TaskState> {
        let state = self.after.as_mut().filter(|state| state.life == Life::Pending)?;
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
