//! Applies two operations that affect a task's runs: a change of its schedule, and a touch (a client's request to move
//! the next run) that postpones the run past later due times.

use crate::apply::failures::cancel_runs;
use crate::apply::fire::{cancel, skip};
use crate::apply::write::{queue_scheduled_run, skip_paused_due_times};
use crate::apply::{Batch, LoadedTask, Tally, View};
use crate::op::tracking::{NextDue, ScheduleChange};
use crate::op::{ExpectedState, Replace, Reply, Touch};
use crate::reason::Reason;
use crate::task::tracking::KeptDueTime;
use crate::task::{FireKey, LiveFire, TaskState};

impl<V: View> Batch<'_, V> {
    /// Postpones the task's next run as a client has requested, and records the due times in between as skipped.
    ///
    /// For example, an hourly task's 09:00 run is postponed to 11:30. The runs at 10:00 and 11:00 are skipped, so
    /// `first_skipped_ms` is 10:00 and `skipped_count` is 2.
    pub(crate) fn postpone_and_skip_due_times(
        &mut self,
        move_request: &Touch,
        first_skipped_ms: u64,
        skipped_count: u64,
    ) -> Result<Reply, V::Error> {
        let reply = self.move_next_run(move_request)?;
        if reply != Reply::Done {
            return Ok(reply);
        }

        let (loaded, metrics) = self.load_task(move_request.key)?;
        if let Some(state) = &mut loaded.state {
            let at_ms = move_request.stamp.at_ms;
            skip(state, first_skipped_ms, skipped_count, Reason::Asked, at_ms, metrics);
        }
        Ok(Reply::Done)
    }

    /// Applies an `edit` that gives a task another schedule. `change` is the leader's decision about the runs of the
    /// old schedule. Refuses with `Changed` if the task has changed since that decision.
    pub(crate) fn change_schedule(&mut self, edit: &Replace<'_>, change: &ScheduleChange) -> Result<Reply, V::Error> {
        let (loaded, metrics) = self.load_task(edit.key)?;
        let Some(state) = state_before_edit(loaded, edit) else {
            return Ok(Reply::Changed);
        };
        if !has_expected_progress(state, edit) {
            return Ok(Reply::Changed);
        }

        // `edit.passed` has the due times that passed while the task was paused, as counted by the leader. Skipping
        // them fails if that count is outdated.
        let due_times_in_pause = edit.passed;
        let were_skipped = skip_paused_due_times(state, due_times_in_pause, edit.stamp.at_ms, metrics);
        if !were_skipped {
            return Ok(Reply::Changed);
        }

        wind_down_old_schedule(state, edit, change, metrics);

        // The steps above have changed the task, which `replace` would refuse as a conflict. So make the edit expect
        // the task as it is now.
        let rebased_edit = rebase_edit(edit, state);
        self.replace(&rebased_edit, change.jitter_ms)
    }
}

/// The task's state, if the task still has the revision that `edit` replaces.
pub(super) fn state_before_edit<'t>(loaded: &'t mut LoadedTask, edit: &Replace<'_>) -> Option<&'t mut TaskState> {
    let previous_revision = edit.revision.saturating_sub(1);
    loaded.state_at_revision(previous_revision)
}

/// Whether the task still has the next due time and number of finished runs that the leader saw when it decided `edit`.
pub(super) fn has_expected_progress(state: &TaskState, edit: &Replace<'_>) -> bool {
    edit.seen == Some(ExpectedState::of(state))
}

/// Returns a copy of `edit` that expects the task's current `state`. This is for callers that have dealt with the old
/// due times themselves, because [`Batch::replace`] refuses an edit whose task has changed.
pub(super) fn rebase_edit<'a>(edit: &Replace<'a>, state: &TaskState) -> Replace<'a> {
    let mut rebased = edit.clone();
    rebased.seen = Some(ExpectedState::of(state));

    // No due time that has passed during a pause is left to skip.
    rebased.passed = None;
    rebased
}

/// Keeps or ends the next due time and the unfinished runs of the task's old schedule, as the leader has decided in
/// `change`.
fn wind_down_old_schedule(state: &mut TaskState, edit: &Replace<'_>, change: &ScheduleChange, metrics: &mut Tally) {
    let at_ms = edit.stamp.at_ms;
    let due_time_decision = change.next;

    keep_or_end_old_due_time(state, due_time_decision, at_ms, metrics);
    cancel_as_failures(state, &change.cancelled, at_ms, metrics);
    remember_kept_due_time(state, due_time_decision, edit.revision);

    // `begun` is the number of runs that count towards `max_runs`.
    if change.resets_run_count {
        state.begun = 0;
    }
}

/// Keeps, cancels, queues or drops the old schedule's next due time, as the leader has decided for a schedule edit.
fn keep_or_end_old_due_time(state: &mut TaskState, decision: NextDue, at_ms: u64, metrics: &mut Tally) {
    // Clear the due time. Only `Keep` puts it back.
    let Some(due_ms) = state.next_due_ms.take() else { return };

    match decision {
        NextDue::Keep { .. } => state.next_due_ms = Some(due_ms),
        NextDue::Cancel => cancel_due_time(state, due_ms, at_ms, metrics),
        NextDue::QueueRun {
            missed_from_ms: first_missed_ms,
            missed: missed_count,
        } => {
            // If a client had moved this run from 18:00 to 15:00, the task must not run again at 18:00.
            prevent_repeat_of_early_run(state, due_ms);

            // `due_ms` has passed, so it still gets its run. Any later due times that have passed too are skipped.
            queue_scheduled_run(state, due_ms, at_ms, metrics);
            skip(state, first_missed_ms, missed_count, Reason::Misfire, at_ms, metrics);
        }
        // No outcome is recorded. For example, the new schedule reaches the same due time later, so no run is lost.
        NextDue::DropSilently => {}
    }
}

/// Records that an edit at `at_ms` has cancelled the scheduled run at `due_ms`, which had not started yet.
fn cancel_due_time(state: &mut TaskState, due_ms: u64, at_ms: u64, metrics: &mut Tally) {
    // `dues_past` counts all due times that the schedule has left behind, whether they ran or not.
    state.dues_past += 1;

    // `cancel` asks for each started run whether to keep it. Keep them all, and cancel only the run at `due_ms`.
    let keep_started_run = |_: &LiveFire| true;
    let run_to_cancel = Some(FireKey::scheduled(due_ms));
    cancel(
        state,
        keep_started_run,
        run_to_cancel,
        (at_ms, Reason::Updated),
        metrics,
    );
}

/// If a client has brought the next run forward to `due_ms`, keeps the task from running at the original time too. For
/// example, after a move from 18:00 to 15:00, the task must not run at 18:00.
fn prevent_repeat_of_early_run(state: &mut TaskState, due_ms: u64) {
    // This is 0 if the run was not moved.
    let original_ms = state.moved_from_ms;

    let was_brought_forward = due_ms < original_ms;
    if was_brought_forward {
        state.tracking.edit(|tracked| tracked.spent_due_times.push(original_ms));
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
fn cancel_as_failures(state: &mut TaskState, runs: &[FireKey], at_ms: u64, metrics: &mut Tally) {
    let first_cancelled = state.outcomes.len();
    cancel_runs(state, |run| runs.contains(&run.fire), (at_ms, Reason::Updated), metrics);

    for index in first_cancelled..state.outcomes.len() {
        state.failures.open(state.outcomes[index]);
    }
}
