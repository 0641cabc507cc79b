//! Updates a task's tracking state when it is edited or its next due time changes. Above all, records the *spent* due
//! times: those that were skipped or run early, and must not run again.

use crate::op::Op;
use crate::task::{FireKey, TaskState};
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

pub(super) fn track_schedule(state: &mut TaskState, op: &Op<'_>, before: &ScheduleSnapshot) {
    if state.revision != before.revision {
        track_edit(state, op, before);
    } else if state.next_due_ms != before.next_due_ms && state.is_recurring() {
        track_spent_due_times(state, op, before);
    }
}

/// Updates a task's tracking state after the edit `op`. Records which revision its run ids come from, any due time that
/// must not run again, and the notes that tell the client what the edit did to the runs.
fn track_edit(state: &mut TaskState, op: &Op<'_>, before: &ScheduleSnapshot) {
    // A run's id is derived from the task's revision. `carried` counts the earlier revisions whose runs continue in
    // this one. Those runs must keep their ids, or receivers could not recognise a retry.
    let keeps_run_ids = state.carried > 0;
    let has_skipped_early_run = skips_early_run(op, before);

    state.tracking.edit(|tracked| {
        if keeps_run_ids {
            tracked.keep_run_ids_of(before.revision);
        } else {
            tracked.id_revision = None;
        }

        // For example, a client moved the 18:00 run to 15:00, and the task was paused at 15:00. The edit skips that
        // run, so the task must not run at 18:00 either.
        if has_skipped_early_run {
            let original_due_ms = before.moved_from_ms;
            tracked.spent_due_times.push(original_due_ms);
        }

        tracked.notes = match op {
            Op::ChangeSchedule(_, change) => change.notes.clone(),
            _ => Vec::new(),
        };
    });
}

/// Whether the edit `op` skips a run that a client had brought forward, because its new time passed during a pause.
fn skips_early_run(op: &Op<'_>, before: &ScheduleSnapshot) -> bool {
    let (Op::Replace(edit) | Op::ReplaceDelayed(edit, _) | Op::ChangeSchedule(edit, _)) = op else {
        return false;
    };

    let skips_paused_due_times = edit.passed.is_some();
    skips_paused_due_times && before.next_due_ms.is_none_or(|due_ms| due_ms < before.moved_from_ms)
}

/// Updates the list of spent due times after the task's next due time has changed. A due time is spent if its run was
/// skipped or moved, and no later change of the schedule may run it again.
///
/// For example, a client moves the 18:00 run to 15:00. Once that early run is over, 18:00 is spent.
fn track_spent_due_times(state: &mut TaskState, op: &Op<'_>, before: &ScheduleSnapshot) {
    // The due time that the run had before a client moved it, or 0 if it was not moved.
    let original_ms = before.moved_from_ms;
    let is_past_early_run = has_passed_early_run(state, before);
    let is_moved_again = has_second_move_replaced(state, original_ms);

    if is_past_early_run {
        recheck_calendar_after_early_run(state, before);
    }

    // Replicas must not read a clock, so the time of the latest outcome stands in for the current time.
    let now_ms = state.outcomes.last().map_or(0, |outcome| outcome.at_ms);
    state.tracking.edit(|tracked| {
        // This record was about the previous next due time.
        tracked.due_time_kept_by_edit = None;

        let spent = &mut tracked.spent_due_times;
        spent.retain(|due_ms| due_ms.saturating_add(SPENT_MS) > now_ms);

        if let Op::SkipNext(skip) = op {
            spent.push(skip.expected_ms);
        }
        // The second move has overwritten `state.moved_from_ms`, so only this list can remember the original time.
        if is_moved_again {
            spent.push(original_ms);
        }
        if is_past_early_run {
            spent.push(original_ms);
        }

        keep_latest(spent, SPENT_DUES_MAX);
    });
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
fn has_second_move_replaced(state: &TaskState, original_ms: u64) -> bool {
    original_ms != 0 && original_ms < state.moved_from_ms && state.next_due_ms != Some(original_ms)
}

/// Whether the scheduled run at `due_ms` has made the task's latest attempt, or is running as a job.
fn was_just_sent(state: &TaskState, due_ms: u64) -> bool {
    let fire = FireKey::scheduled(due_ms);
    state.attempts.last().is_some_and(|attempt| attempt.fire == fire) || state.jobs.get(fire).is_some()
}
