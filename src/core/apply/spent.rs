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
        track_spent_dues(state, op, before);
    }
}

/// Updates a task's tracking state after an edit: how its run ids are derived, which due times must not run any more,
/// and the notes that tell the client what the edit did to its runs.
fn track_edit(state: &mut TaskState, op: &Op<'_>, before: &ScheduleSnapshot) {
    // A run's id is derived from the task's revision. If the edit has carried runs over into the new revision, their
    // ids must stay the same, or receivers could not recognise a retry.
    let keeps_run_ids = state.carried > 0;
    let has_skipped_early_run = skips_early_run(op, before);

    state.tracking.edit(|tracked| {
        if keeps_run_ids {
            tracked.keep_run_ids_of(before.revision);
        } else {
            tracked.id_revision = None;
        }

        // For example, a client moved the 18:00 run to 15:00, when the task was paused. The edit skips that run, and
        // the task must not run at 18:00 either.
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

/// After the next due time has changed, records the due times that were skipped or run early, so that no later change of
/// the schedule runs them again.
///
/// For example, if a client moves the 18:00 run to 15:00, then 18:00 is spent once the task has gone past that run.
fn track_spent_dues(state: &mut TaskState, op: &Op<'_>, before: &ScheduleSnapshot) {
    // The due time that the run had before a client moved it, or 0 if it was not moved.
    let original_ms = before.moved_from_ms;
    let is_past_early_run = has_passed_early_run(state, before);
    let is_moved_again = has_second_move_replaced(state, original_ms);

    // While the early run was next, a calendar change may have added due times before its original one.
    let was_early_run_sent = is_past_early_run && before.next_due_ms.is_some_and(|due_ms| was_just_sent(state, due_ms));
    if was_early_run_sent && state.next_due_ms.is_some() && state.pause.is_none() {
        request_calendar_recheck(state);
    }

    // Replicas must not read a clock, so old entries expire by the time of the latest outcome.
    let latest_outcome_ms = state.outcomes.last().map_or(0, |outcome| outcome.at_ms);
    state.tracking.edit(|tracked| {
        // If a schedule edit had kept the previous due time, the task has now moved on from it.
        tracked.due_time_kept_by_edit = None;

        let spent = &mut tracked.spent_due_times;
        spent.retain(|due_ms| due_ms.saturating_add(SPENT_MS) > latest_outcome_ms);
        if let Op::SkipNext(skip) = op {
            spent.push(skip.expected_ms);
        }

        // The state holds only one original due time, so a second move would lose this one. If both conditions hold,
        // the time is listed twice.
        if is_moved_again {
            spent.push(original_ms);
        }
        if is_past_early_run {
            spent.push(original_ms);
        }

        spent.sort_unstable();
        let excess = spent.len().saturating_sub(SPENT_DUES_MAX);
        spent.drain(..excess);
    });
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
