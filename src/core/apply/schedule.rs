//! Applies two operations that affect a task's runs: a change of its schedule, and a touch (a client's request to move
//! the next run) that postpones the run past later due times.

use crate::apply::fire::{cancel, keep_failed, skip};
use crate::apply::write::{hold, pass};
use crate::apply::{Batch, View};
use crate::op::tracking::{NextDue, ScheduleChange};
use crate::op::{Replace, Reply, Seen, Touch};
use crate::reason::Reason;
use crate::task::tracking::SharedDue;
use crate::task::{FireKey, LiveFire};

impl<V: View> Batch<'_, V> {
    pub(crate) fn touch_beyond(&mut self, touch: &Touch, from_ms: u64, count: u64) -> Result<Reply, V::Error> {
        let reply = self.touch_due(touch)?;
        let (touched, tally) = self.touch(touch.key)?;
        if reply == Reply::Done
            && let Some(state) = &mut touched.after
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

        // The task must still have the previous revision, and the progress that the leader saw. `pass` then skips the
        // due times that went by during a pause.
        let (touched, tally) = self.touch(replace.key)?;
        let Some(state) = touched.live(revision.saturating_sub(1)) else {
            return Ok(Reply::Changed);
        };
        if replace.seen != Some(Seen::of(state)) || !pass(state, replace.passed, at_ms, tally) {
            return Ok(Reply::Changed);
        }

        // Settle the old schedule's next due time.
        let by_edit = (at_ms, Reason::Updated);
        let mut shared_due = None;
        match (change.next, state.next_due_ms.take()) {
            // The new schedule has the same next due time.
            (NextDue::Shared { following_ms }, next_ms) => {
                state.next_due_ms = next_ms;
                shared_due = Some(SharedDue { revision, following_ms });
            }
            (NextDue::Cancelled, Some(next_ms)) => {
                state.dues_past += 1;
                let keep_all_runs = |_: &LiveFire| true;
                cancel(state, keep_all_runs, Some(FireKey::scheduled(next_ms)), by_edit, tally);
            }
            // The due time has come, so it becomes a queued run.
            (NextDue::Opened { missed_from_ms, missed }, Some(next_ms)) => {
                // A run that was brought forward uses up its original due time.
                let original_ms = state.moved_from_ms;
                if original_ms > next_ms {
                    state.tracking.edit(|tracked| tracked.spent_ms.push(original_ms));
                }
                hold(state, next_ms, at_ms, tally);
                skip(state, missed_from_ms, missed, Reason::Misfire, at_ms, tally);
            }
            (NextDue::Forgotten, _) | (_, None) => {}
        }

        // Each cancelled run becomes an open failure, so that its work is not lost silently.
        let first_cancelled = state.outcomes.len();
        let is_kept = |live: &LiveFire| !change.cancelled.contains(&live.fire);
        cancel(state, is_kept, None, by_edit, tally);
        for index in first_cancelled..state.outcomes.len() {
            keep_failed(state, state.outcomes[index]);
        }

        if change.resets_runs {
            state.begun = 0;
        }
        state.tracking.edit(|tracked| tracked.shared_due = shared_due);

        // The lines above changed the state, so the precondition `seen` may no longer match it. Refresh `seen`, or
        // `self.replace` would reject the operation after part of it was applied.
        let refreshed = Replace {
            seen: Some(Seen::of(state)),
            passed: None,
            ..replace.clone()
        };
        self.replace(&refreshed, change.delay_ms)
    }
}
