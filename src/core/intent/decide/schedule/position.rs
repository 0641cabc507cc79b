//! How far a task has got in the schedule that an edit replaces.

use crate::task::TaskState;

/// How far a task has got in its schedule, after skipping any due times that have passed during a pause.
pub(super) struct SchedulePosition {
    pub(super) next_due_ms: Option<u64>,
    /// The next run's original due time, if a client has moved it.
    pub(super) moved_from_ms: Option<u64>,
    /// A due time that came before the pause began, and so still gets its run.
    pub(super) due_before_pause_ms: Option<u64>,
    /// A copy of the task's state, in which only the spent due times are updated.
    pub(super) state: TaskState,
}

impl SchedulePosition {
    /// The position of a task that has no due times to skip.
    pub(super) fn without_skipping(state: &TaskState) -> Self {
        // The state stores 0 for a run that was not moved.
        let is_moved = state.moved_from_ms != 0;
        Self {
            next_due_ms: state.next_due_ms,
            moved_from_ms: is_moved.then_some(state.moved_from_ms),
            due_before_pause_ms: None,
            state: state.clone(),
        }
    }

    /// Whether a client has moved the next run away from its time on the schedule.
    pub(super) fn is_next_run_moved(&self) -> bool {
        self.moved_from_ms.is_some()
    }
}

/// Copies the state of a task whose next run has passed. If a client had moved that run from a time that is still to
/// come, the copy marks that time as used (spent).
///
/// For example, if Friday's run was moved to Monday and skipped there, Friday must not get the run back.
pub(super) fn state_after_passing_next_run(state: &TaskState, now_ms: u64) -> TaskState {
    let mut copy = state.clone();
    let original_due_ms = state.moved_from_ms;
    if original_due_ms > now_ms {
        copy.tracking
            .edit(|tracked| tracked.spent_due_times.push(original_due_ms));
    }
    copy
}
