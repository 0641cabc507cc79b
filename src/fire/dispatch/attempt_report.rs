//! Types that tell the dispatcher which outcome to record for a task, and how to schedule the task next, after its
//! attempts have been made or have been blocked.

use crate::dispatch::Queued;
use crate::dispatch::loaded_task::AttemptOutcome;
use xcron_cluster::raft::FireGuard;
use xcron_core::apply::{DueEntry, TimerKind, timers_of};
use xcron_core::task::TaskState;

/// The task cannot be fired now: try it again later.
pub(super) struct Requeue;

/// What remains to be done after the attempts of one task.
#[derive(Default)]
pub(super) struct AttemptReport {
    /// The outcome of the task's last attempt, which has yet to be written to the Raft log.
    pub(super) outcome: Option<AttemptOutcome>,
    pub(super) next_step: NextStep,
    /// A guard that counts an at-most-once run as in progress after its claim (the log entry written before sending).
    /// The guard is held until the outcome is recorded, so that a stopping node waits for the outcome.
    pub(super) at_most_once_guard: Option<FireGuard>,
    /// Whether recording the outcome may wait for the end of a burst.
    pub(super) may_delay_write: bool,
}

impl AttemptReport {
    pub(super) fn without_outcome(next_step: NextStep) -> Self {
        Self {
            next_step,
            ..Self::default()
        }
    }
}

/// What happens to the task after its outcome is recorded.
#[derive(Default)]
pub(super) enum NextStep {
    #[default]
    Nothing,
    /// The task is not due yet, so these timers go back into the window (the in-memory part of the due index).
    PutBack(Vec<(u64, DueEntry)>),
    /// The task cannot proceed now, so it is tried again after `REQUEUE_MS` (500 ms).
    Requeue,
    /// The task is tried again at this time, in milliseconds since the Unix epoch, or without delay for `AT_ONCE`.
    Defer(u64),
    /// The receiver was busy, so the task goes to the back of its queue.
    Busy,
    /// An offered batch has not finished the run, so the task goes to the front of its queue, to be sent alone.
    SendAlone,
}

pub(super) enum Blocked {
    /// This node no longer leads the task's Raft group, or the task was deleted or updated.
    Ended,
    /// The attempt is not due yet.
    Early,
    /// This node does not trust its clock, is not sure that it still leads the task's Raft group, or is transferring
    /// that leadership.
    Unsure,
}

impl Blocked {
    /// Returns the next step for a task whose attempt may not start now: drop the task, wait for its timer, or try
    /// again later.
    pub(super) fn next_step(self, fire: Queued, state: &TaskState) -> NextStep {
        match self {
            Self::Ended => NextStep::Nothing,
            Self::Early => NextStep::wait_for_stored_timers(fire, state),
            Self::Unsure => NextStep::Requeue,
        }
    }
}

impl NextStep {
    /// The step that makes the task wait for the timers in its `state` again. Covers only the timers of the same kind
    /// as `run`: those for callbacks, or those for notifications to `on_result`.
    pub(super) fn wait_for_stored_timers(run: Queued, state: &TaskState) -> Self {
        let is_same_kind =
            |entry: &DueEntry| entry.kind != TimerKind::Job && run.is_result == (entry.kind == TimerKind::Result);
        let entries = timers_of(state).into_iter().filter(|(_, entry)| is_same_kind(entry));
        Self::PutBack(entries.collect())
    }
}
