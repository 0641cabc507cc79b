//! Applies two operations that affect a task's runs: a change of its schedule, and a touch (a client's request to move
//! the next run) that postpones the run past later due times.

use crate::apply::fire::{cancel, keep_failed, skip};
use crate::apply::write::{hold, pass};
use crate::apply::{Batch, View};
use crate::op::tracking::{NextDue, ScheduleChange};
use crate::op::{Replace, Reply, Seen, Touch};
use crate::reason::Reason;
use crate::task::FireKey;
use crate::task::tracking::SharedDue;

impl<V: View> Batch<'_, V> {
    pub(crate) fn touch_beyond(&mut self, touch: &Touch, from_ms: u64, count: u64) -> Result<Reply, V::Error> {
        let reply = self.touch_due(touch)?;
        let (touched, tally) = self.touch(touch.key)?;
        if let Some(state) = touched.after.as_mut().filter(|_| reply == Reply::Done) {
            skip(state, from_ms, count, Reason::Asked, touch.stamp.at_ms, tally);
        }
        Ok(reply)
    }

    pub(crate) fn change_schedule(
        &mut self,
        replace: &Replace<'_>,
        change: &ScheduleChange,
    ) -> Result<Reply, V::Error> {
        let (at_ms, revision) = (replace.stamp.at_ms, replace.revision);
        let (touched, tally) = self.touch(replace.key)?;
        let found = touched.live(revision.saturating_sub(1));
        let Some(state) = found.filter(|state| replace.seen == Some(Seen::of(state))) else {
            return Ok(Reply::Changed);
        };
        if !pass(state, replace.passed, at_ms, tally) {
            return Ok(Reply::Changed);
        }
        let (mut shared_due, when) = (None, (at_ms, Reason::Updated));
        match (change.next, state.next_due_ms.take()) {
            (NextDue::Shared { following_ms }, next_ms) => {
                (state.next_due_ms, shared_due) = (next_ms, Some(SharedDue { revision, following_ms }));
            }
            (NextDue::Cancelled, Some(next_ms)) => {
                state.dues_past += 1;
                cancel(state, |_| true, Some(FireKey::scheduled(next_ms)), when, tally);
            }
            (NextDue::Opened { missed_from_ms, missed }, Some(next_ms)) => {
                let replaced_ms = Some(state.moved_from_ms).filter(|from_ms| *from_ms > next_ms);
                state.tracking.edit(|tracked| tracked.spent_ms.extend(replaced_ms));
                hold(state, next_ms, at_ms, tally);
                skip(state, missed_from_ms, missed, Reason::Misfire, at_ms, tally);
            }
            (NextDue::Forgotten, _) | (_, None) => {}
        }
        let first = state.outcomes.len();
        cancel(state, |live| !change.cancelled.contains(&live.fire), None, when, tally);
        for place in first..state.outcomes.len() {
            keep_failed(state, state.outcomes[place]);
        }
        if change.resets_runs {
            state.begun = 0;
        }
        state.tracking.edit(|tracked| tracked.shared_due = shared_due);
        // The lines above changed the state, so the precondition `seen` may no longer match it. Refresh `seen`, or
        // `self.replace` would reject the operation after part of it was applied.
        let rest = Replace {
            seen: Some(Seen::of(state)),
            passed: None,
            ..replace.clone()
        };
        self.replace(&rest, change.delay_ms)
    }
}
