//! Applies two operations that affect a task's runs: a change of its schedule, and a touch (a client's request to move
//! the next run) that postpones the run past later due times.

use crate::apply::failures::cancel_runs;
use crate::apply::fire::{cancel, keep_failed, skip};
use crate::apply::write::{hold, pass};
use crate::apply::{Batch, Tally, View};
use crate::op::tracking::{NextDue, ScheduleChange};
use crate::op::{Replace, Reply, Seen, Touch};
use crate::reason::Reason;
use crate::task::tracking::SharedDue;
use crate::task::{FireKey, LiveFire, TaskState};

impl<V: View> Batch<'_, V> {
    pub(crate) fn postpone_past_due_times(
        &mut self,
        touch: &Touch,
        from_ms: u64,
        count: u64,
    ) -> Result<Reply, V::Error> {
        let reply = self.touch_due(touch)?;
        let (loaded, tally) = self.load_task(touch.key)?;
        if reply == Reply::Done
            && let Some(state) = &mut loaded.state
        {
            skip(state, from_ms, count, Reason::Asked, touch.stamp.at_ms, tally);
        }
        Ok(reply)
    }

    /// Replaces a task's definition by one with another schedule, and keeps or cancels its runs as the leader decided.
    pub(crate) fn change_schedule(
        &mut self,
        replace: &Replace<'_>,
        change: &ScheduleChange,
    ) -> Result<Reply, V::Error> {
        let at_ms = replace.stamp.at_ms;
        let revision = replace.revision;

        // The task must still have the previous revision, and the progress that the leader saw.
        let (loaded, tally) = self.load_task(replace.key)?;
        let Some(state) = loaded.state_at_revision(revision.saturating_sub(1)) else {
            return Ok(Reply::Changed);
        };
        if replace.seen != Some(Seen::of(state)) {
            return Ok(Reply::Changed);
        }

        // Skip the due times that have passed during a pause, provided that the leader's count of them still fits.
        let is_pause_as_expected = pass(state, replace.passed, at_ms, tally);
        if !is_pause_as_expected {
            return Ok(Reply::Changed);
        }

        handle_old_due_time(state, change.next, at_ms, tally);
        cancel_as_failures(state, &change.cancelled, at_ms, tally);

        if change.resets_runs {
            state.begun = 0;
        }

        // A request for a kept due time may be in flight. When it ends, the task must continue at the new schedule's
        // following due time rather than the old one's.
        let shared_due = match change.next {
            NextDue::Keep { following_ms } => Some(SharedDue { revision, following_ms }),
            _ => None,
        };
        state.tracking.edit(|tracked| tracked.shared_due = shared_due);

        // The lines above changed the state, so the precondition `seen` may no longer match it. Refresh `seen`, or
        // `self.replace` would reject the operation after part of it was applied.
        let refreshed = Replace {
            seen: Some(Seen::of(state)),
            passed: None,
            ..replace.clone()
        };
        self.replace(&refreshed, change.jitter_ms)
    }
}

/// Keeps, cancels, queues or drops the old schedule's next due time, as the leader has decided for a schedule edit.
fn handle_old_due_time(state: &mut TaskState, decision: NextDue, at_ms: u64, tally: &mut Tally) {
    let Some(due_ms) = state.next_due_ms.take() else { return };

    match decision {
        NextDue::Keep { .. } => state.next_due_ms = Some(due_ms),
        NextDue::Cancel => {
            state.dues_past += 1;
            let keep_other_runs = |_: &LiveFire| true;
            let next_run = FireKey::scheduled(due_ms);
            cancel(state, keep_other_runs, Some(next_run), (at_ms, Reason::Updated), tally);
        }
        NextDue::QueueRun { missed_from_ms, missed } => {
            // A run that a client has brought forward uses up its original due time.
            let original_ms = state.moved_from_ms;
            if original_ms > due_ms {
                state.tracking.edit(|tracked| tracked.spent_due_times.push(original_ms));
            }

            // Queue the run, and skip the due times that have passed since.
            hold(state, due_ms, at_ms, tally);
            skip(state, missed_from_ms, missed, Reason::Misfire, at_ms, tally);
        }
        NextDue::DropSilently => {}
    }
}

/// Cancels `runs` because of an edit. Each becomes an open failure, so that its work is not lost silently.
fn cancel_as_failures(state: &mut TaskState, runs: &[FireKey], at_ms: u64, tally: &mut Tally) {
    let first_cancelled = state.outcomes.len();
    cancel_runs(state, |run| runs.contains(&run.fire), (at_ms, Reason::Updated), tally);

    for index in first_cancelled..state.outcomes.len() {
        keep_failed(state, state.outcomes[index]);
    }
}
