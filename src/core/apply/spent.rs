//! Updates a task's tracking state when it is edited or its next due time changes. Above all, records the *spent* due
//! times: those that were skipped or run early, and must not run again.

use crate::apply::{Batch, View};
use crate::op::tracking::TrackingOp;
use crate::op::{Op, Reply};
use crate::task::{FireKey, TaskState};
use xcron_types::id::TaskKey;
use xcron_types::limits::SPENT_DUES_MAX;

/// How long a due time that was skipped or run early is remembered after it has passed. A calendar change can move a
/// run by this much, and must not make that run happen again.
const SPENT_MS: u64 = 62 * 24 * 60 * 60 * 1_000;

/// Where a task's schedule stood before an operation.
pub(super) struct ScheduleSnapshot {
    revision: u32,
    next_due_ms: Option<u64>,
    /// The next run's original due time if a client has moved it, or 0.
    moved_from_ms: u64,
}

impl ScheduleSnapshot {
    pub(super) fn of(state: &TaskState) -> Self {
        Self {
            revision: state.revision,
            next_due_ms: state.next_due_ms,
            moved_from_ms: state.moved_from_ms,
        }
    }
}

impl<V: View> Batch<'_, V> {
    /// Applies [`crate::op::tracking::TrackingOp::MarkSpent`].
    pub(super) fn mark_spent(&mut self, key: TaskKey, revision: u32, dues_ms: &[u64]) -> Result<Reply, V::Error> {
        let (loaded, _) = self.load_task(key)?;
        if let Some(state) = loaded.state_at_revision(revision) {
            state.tracking.edit(|tracked| {
                // Trimming before the addition keeps all new due times, which the leader expects to find.
                keep_latest(&mut tracked.spent_due_times, SPENT_DUES_MAX);
                tracked.spent_due_times.extend(dues_ms);
            });
        }
        Ok(Reply::Changed)
    }
}

/// Whether `op` can turn a due time that has come into a queued run, without an attempt.
pub(super) fn may_queue_due_run(op: &Op<'_>) -> bool {
    match op.bare() {
        Op::Replace(_) | Op::ReplaceDelayed(..) | Op::ChangeSchedule(..) | Op::Resume(_) | Op::SkipNext(_) => true,
        Op::Tracking(tracking) => matches!(**tracking, TrackingOp::Lose(_)),
        _ => false,
    }
}

/// Counts the former next due time towards `max_runs`, if it has just become a queued run.
pub(super) fn count_queued_run(state: &mut TaskState, before: &ScheduleSnapshot) {
    let former_next = before.next_due_ms.map(FireKey::scheduled);
    if state.is_recurring() && state.live.iter().any(|live| Some(live.fire) == former_next) {
        state.begun += 1;
    }
}

/// Updates the task's tracking state if `op` has edited the task, or changed the next due time of a recurring one.
pub(super) fn track_schedule(state: &mut TaskState, op: &Op<'_>, before: &ScheduleSnapshot) {
    // An operation may be wrapped in a precondition on the task's calendar, which does not matter here.
    let op = op.bare();

    if state.revision != before.revision {
        track_edit(state, op, before);
    } else if state.next_due_ms != before.next_due_ms && state.is_recurring() {
        track_new_due_time(state, op, before);
    }
}

/// Updates a task's tracking state after the edit `op`. Records which revision its run ids come from, any due time that
/// must not run again, and the notes that tell the client what the edit did to the runs.
fn track_edit(state: &mut TaskState, op: &Op<'_>, before: &ScheduleSnapshot) {
    let id_revision = older_revision_for_run_ids(state, before.revision);
    let spent_due_ms = original_time_of_skipped_early_run(op, before);
    let notes_for_client = match op {
        Op::ChangeSchedule(_, change) => change.notes.clone(),
        _ => Vec::new(),
    };

    state.tracking.edit(|tracked| {
        tracked.id_revision = id_revision;
        tracked.spent_due_times.extend(spent_due_ms);
        tracked.notes = notes_for_client;
    });
}

/// The older revision from which a task derives its run ids after an edit. `None` if it uses its new revision.
///
/// A run's id normally comes from the task's current revision. But if runs continue across the edit, they must keep
/// their ids, or receivers could not recognise a retry.
fn older_revision_for_run_ids(state: &TaskState, previous_revision: u32) -> Option<u32> {
    // `carried` is the number of earlier revisions whose runs continue in this one.
    let keeps_run_ids = state.carried > 0;
    keeps_run_ids.then(|| state.tracking.id_revision(previous_revision))
}

/// If the edit `op` skips a run that a client had brought forward, returns that run's original due time.
///
/// For example, a client moved the 18:00 run to 15:00, and the task was paused at 15:00. The edit skips that run, so
/// the task must not run at 18:00 either.
fn original_time_of_skipped_early_run(op: &Op<'_>, before: &ScheduleSnapshot) -> Option<u64> {
    skips_early_run(op, before).then_some(before.moved_from_ms)
}

/// Whether the edit `op` skips a run that a client had brought forward, because its new time passed during a pause.
fn skips_early_run(op: &Op<'_>, before: &ScheduleSnapshot) -> bool {
    let (Op::Replace(edit) | Op::ReplaceDelayed(edit, _) | Op::ChangeSchedule(edit, _)) = op else {
        return false;
    };

    let skips_paused_due_times = edit.passed.is_some();
    skips_paused_due_times && before.next_due_ms.is_none_or(|due_ms| due_ms < before.moved_from_ms)
}

/// Updates a recurring task's tracking state after `op` has changed its next due time. Above all, records the due times
/// that are now spent: their runs were skipped or moved, so no later change of the schedule may run them again.
fn track_new_due_time(state: &mut TaskState, op: &Op<'_>, before: &ScheduleSnapshot) {
    // Suppose a client had moved the 18:00 run to 15:00, and that early run is now over. A change of the task's
    // calendar of business days may have added due times before 18:00 meanwhile, so the leader must look for them.
    if has_passed_early_run(state, before) {
        recheck_calendar_after_early_run(state, before);
    }

    let newly_spent = newly_spent_due_times(state, op, before);

    // Replicas must not read a clock, so the time of the latest outcome stands in for the current time.
    let now_ms = state.outcomes.last().map_or(0, |outcome| outcome.at_ms);
    state.tracking.edit(|tracked| {
        add_spent_due_times(&mut tracked.spent_due_times, newly_spent, now_ms);

        // If a schedule edit had kept the old due time, the record of that is now outdated.
        tracked.due_time_kept_by_edit = None;
    });
}

/// Lists the due times that must never run, now that `op` has changed the task's next due time. The examples below are
/// about a run that was scheduled for 18:00.
fn newly_spent_due_times(
    state: &TaskState,
    op: &Op<'_>,
    before: &ScheduleSnapshot,
) -> impl Iterator<Item = u64> + use<> {
    // If a client had moved the next run before `op`, this is the run's original time (18:00). Otherwise it is 0.
    let original_ms = before.moved_from_ms;

    // A client has asked to skip the 18:00 run.
    let skipped = match op {
        Op::SkipNext(skip) => Some(skip.expected_ms),
        _ => None,
    };

    // A client had moved the 18:00 run to 19:00, and `op` moves it on to 20:00. The state now remembers only 19:00 as
    // the old time, so 18:00 must be recorded here.
    let moved_twice = was_moved_again(state, original_ms).then_some(original_ms);

    // A client has moved the 18:00 run to 15:00, and that early run is now over.
    let run_early = has_passed_early_run(state, before).then_some(original_ms);

    [skipped, moved_twice, run_early].into_iter().flatten()
}

/// Adds `newly_spent` to the list of `spent` due times, and drops those that are too old or too many to keep.
fn add_spent_due_times(spent: &mut Vec<u64>, newly_spent: impl Iterator<Item = u64>, now_ms: u64) {
    spent.retain(|due_ms| due_ms.saturating_add(SPENT_MS) > now_ms);
    spent.extend(newly_spent);
    keep_latest(spent, SPENT_DUES_MAX);
}

/// Sorts `times_ms`, and removes all but the latest `count_max` of them.
fn keep_latest(times_ms: &mut Vec<u64>, count_max: usize) {
    times_ms.sort_unstable();
    let excess = times_ms.len().saturating_sub(count_max);
    times_ms.drain(..excess);
}

/// Makes the leader recompute the next due time if a run that a client had brought forward was just sent. While that
/// run was waiting, a calendar change may have added due times before the run's original time.
fn recheck_calendar_after_early_run(state: &mut TaskState, before: &ScheduleSnapshot) {
    let was_sent = before.next_due_ms.is_some_and(|due_ms| was_just_sent(state, due_ms));
    if was_sent && state.next_due_ms.is_some() && state.pause.is_none() {
        request_calendar_recheck(state);
    }
}

/// Makes the leader recompute the task's next due time, by marking the calendar version that it used as outdated.
fn request_calendar_recheck(state: &mut TaskState) {
    state.calendar_ms = state.calendar_ms.saturating_sub(1);
}

/// Whether the next run had been brought forward, and the schedule has now moved beyond that run's original due time.
fn has_passed_early_run(state: &TaskState, before: &ScheduleSnapshot) -> bool {
    let original_ms = before.moved_from_ms;
    let was_brought_forward = before.next_due_ms.is_some_and(|due_ms| due_ms < original_ms);

    was_brought_forward && state.next_due_ms.is_none_or(|due_ms| due_ms > original_ms)
}

/// Whether a second move of the next run has overwritten `original_ms`, the due time that the first move replaced. A
/// move back to that time does not count.
fn was_moved_again(state: &TaskState, original_ms: u64) -> bool {
    original_ms != 0 && original_ms < state.moved_from_ms && state.next_due_ms != Some(original_ms)
}

/// Whether the scheduled run at `due_ms` has made the task's latest attempt, or is running as a job.
fn was_just_sent(state: &TaskState, due_ms: u64) -> bool {
    let fire = FireKey::scheduled(due_ms);
    state.attempts.last().is_some_and(|attempt| attempt.fire == fire) || state.jobs.get(fire).is_some()
}
