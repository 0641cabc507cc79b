//! Applies two operations that affect a task's runs: a change of its schedule, and a touch (a client's request to move
//! the next run) that postpones the run past later due times.

use crate::apply::failures::cancel_runs;
use crate::apply::fire::{cancel, keep_failed, skip};
use crate::apply::write::{queue_scheduled_run, skip_paused_due_times};
use crate::apply::{Batch, Tally, View};
use crate::op::tracking::{NextDue, ScheduleChange};
use crate::op::{Replace, Reply, Seen, Touch};
use crate::reason::Reason;
use crate::task::tracking::KeptDueTime;
use crate::task::{FireKey, LiveFire, TaskState};

impl<V: View> Batch<'_, V> {
    /// Postpones the task's next run as a client has requested, and records the due times in between as skipped.
    ///
    /// For example, postponing an hourly task's 09:00 run to 11:30 skips two due times, of which 10:00 is the first.
    pub(crate) fn postpone_and_skip_due_times(
        &mut self,
        request: &Touch,
        first_skipped_ms: u64,
        skipped_count: u64,
    ) -> Result<Reply, V::Error> {
        let reply = self.touch_due(request)?;
        let is_postponed = reply == Reply::Done;

        let (loaded, tally) = self.load_task(request.key)?;
        if is_postponed && let Some(state) = &mut loaded.state {
            let requested_ms = request.stamp.at_ms;
            skip(
                state,
                first_skipped_ms,
                skipped_count,
                Reason::Asked,
                requested_ms,
                tally,
            );
        }
        Ok(reply)
    }

    /// Replaces a task's definition by one with another schedule, and keeps or cancels its runs as the leader decided.
    /// Refuses with `Changed` if the task has changed since that decision.
    pub(crate) fn change_schedule(
        &mut self,
        replace: &Replace<'_>,
        change: &ScheduleChange,
    ) -> Result<Reply, V::Error> {
        let at_ms = replace.stamp.at_ms;
        let revision = replace.revision;

        // The task must still have the previous revision, and the position in its schedule that the leader saw.
        let (loaded, tally) = self.load_task(replace.key)?;
        let Some(state) = loaded.state_at_revision(revision.saturating_sub(1)) else {
            return Ok(Reply::Changed);
        };
        if replace.seen != Some(Seen::of(state)) {
            return Ok(Reply::Changed);
        }

        // The leader has counted the due times that passed during a pause. Skipping fails if that count is outdated.
        if !skip_paused_due_times(state, replace.passed, at_ms, tally) {
            return Ok(Reply::Changed);
        }

        keep_or_end_old_due_time(state, change.next, at_ms, tally);
        cancel_as_failures(state, &change.cancelled, at_ms, tally);

        // A new schedule counts its runs towards `max_runs` from zero.
        if change.resets_run_count {
            state.begun = 0;
        }

        remember_kept_due_time(state, change.next, revision);

        let mut edit = replace.clone();
        refresh_preconditions(&mut edit, state);
        self.replace(&edit, change.jitter_ms)
    }
}

/// Makes `edit` expect the task's current `state`, after the caller has dealt with the old due times itself.
/// [`Batch::replace`] would otherwise reject an operation of which a part is applied already.
pub(super) fn refresh_preconditions(edit: &mut Replace<'_>, state: &TaskState) {
    edit.seen = Some(Seen::of(state));

    // No due time that has passed during a pause is left to skip.
    edit.passed = None;
}

/// Keeps, cancels, queues or drops the old schedule's next due time, as the leader has decided for a schedule edit.
/// `tally` counts the resulting outcomes for the metrics.
fn keep_or_end_old_due_time(state: &mut TaskState, decision: NextDue, at_ms: u64, tally: &mut Tally) {
    let Some(due_ms) = state.next_due_ms.take() else { return };

    match decision {
        NextDue::Keep { .. } => state.next_due_ms = Some(due_ms),
        NextDue::Cancel => {
            // A cancelled due time counts as past, and `cancel` does not update this counter.
            state.dues_past += 1;

            let keep_other_runs = |_: &LiveFire| true;
            let next_run = FireKey::scheduled(due_ms);
            cancel(state, keep_other_runs, Some(next_run), (at_ms, Reason::Updated), tally);
        }
        NextDue::QueueRun { missed_from_ms, missed } => {
            // If a client has brought this run forward, the task must not run again at the original time.
            let original_ms = state.moved_from_ms;
            if original_ms > due_ms {
                state.tracking.edit(|tracked| tracked.spent_due_times.push(original_ms));
            }

            queue_scheduled_run(state, due_ms, at_ms, tally);

            // The later due times that the old schedule has missed do not run.
            skip(state, missed_from_ms, missed, Reason::Misfire, at_ms, tally);
        }
        NextDue::DropSilently => {}
    }
}

/// If the schedule edit that creates `revision` keeps the old next due time, stores the due time that follows it in the
/// new schedule. An attempt that is in flight already would otherwise continue the task on the old schedule.
fn remember_kept_due_time(state: &mut TaskState, decision: NextDue, revision: u32) {
    let kept_due_time = match decision {
        NextDue::Keep { following_ms } => Some(KeptDueTime { revision, following_ms }),
        _ => None,
    };
    state
        .tracking
        .edit(|tracked| tracked.due_time_kept_by_edit = kept_due_time);
}

/// Cancels `runs` because of an edit. Each becomes an open failure, so that its work is not lost silently.
fn cancel_as_failures(state: &mut TaskState, runs: &[FireKey], at_ms: u64, tally: &mut Tally) {
    let first_cancelled = state.outcomes.len();
    cancel_runs(state, |run| runs.contains(&run.fire), (at_ms, Reason::Updated), tally);

    for index in first_cancelled..state.outcomes.len() {
        keep_failed(state, state.outcomes[index]);
    }
}
