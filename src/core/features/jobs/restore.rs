//! Handles reports on jobs that were started before this cluster was restored from a backup.

use crate::features::jobs::{JobStanding, has_same_schedule};
use crate::op::Skipped;
use crate::op::job::JobTicket;
use crate::reason::Reason;
use crate::task::{Life, Task, TaskState, Trigger};
use xcron_types::limits::{LIVE_FIRES_MAX, REPLAYS_MAX};

/// Whether a task that was restored from a backup can adopt a job that the old cluster started.
///
/// The task must still have the job's schedule, must not send this run itself, and must have room for another run.
pub(super) fn can_adopt_job(state: &TaskState, ticket: &JobTicket, standing: JobStanding) -> bool {
    if state.life == Life::Deleted || !has_same_schedule(state, ticket.revision) {
        return false;
    }

    // A task has one limit for regular runs, and another for backfills and requested retries.
    let unfinished_runs_max = LIVE_FIRES_MAX + REPLAYS_MAX;
    let has_room = state.live.len() < unfinished_runs_max;

    is_run_unknown_or_skipped(standing) && !will_schedule_send_run(state, ticket) && has_room
}

/// Whether this cluster has no record of a job's run, or has skipped it. Either way, it has not sent the run.
fn is_run_unknown_or_skipped(standing: JobStanding) -> bool {
    match standing {
        JobStanding::Unknown => true,
        // A run is skipped if it is too late (`Misfire`, `Grace`), overlaps another, or is due during a pause.
        JobStanding::Ended { reason, .. } => matches!(
            reason,
            Reason::Misfire | Reason::Grace | Reason::Overlap | Reason::Paused
        ),
        JobStanding::Unaccepted | JobStanding::Running => false,
    }
}

/// Whether the task's schedule has yet to reach the ticket's run. For example, an hourly task that is next due at 08:00
/// will send the run for 10:00 itself.
fn will_schedule_send_run(state: &TaskState, ticket: &JobTicket) -> bool {
    ticket.fire.trigger == Trigger::Schedule
        && state.is_recurring()
        && state.next_due_ms.is_some_and(|next_ms| next_ms < ticket.fire.due_ms)
}

/// Takes a ticket back to the task's restored revision, because a restore loses the edits made after the backup.
pub(super) fn rewind_to_restored_revision(ticket: &mut JobTicket, state: &TaskState) {
    if ticket.revision > state.revision {
        // A ticket stores the revision in its run's id as a number of edits before its own revision.
        let revision_in_run_id = state.tracking.id_revision(state.revision);
        ticket.revision = state.revision;
        ticket.edits = state.revision - revision_in_run_id;
    }
}

/// After a restore, notes in a job's `ticket` which due times the task has missed before the job's run. The task skips
/// them later, when the ticket is used to record the job.
///
/// For example, an hourly task is restored as due at 08:00, and then the job for 10:00 reports. The results for 08:00
/// and 09:00 are unknown, so both due times are skipped as misfires.
pub(super) fn skip_due_times_since_backup(ticket: &mut JobTicket, task: &Task, state: &TaskState) {
    if ticket.fire.trigger == Trigger::Schedule
        && let Some(task_due_ms) = state.next_due_ms
        && task_due_ms < ticket.fire.due_ms
        && let Some(misfires) = count_due_times(task, task_due_ms, ticket.fire.due_ms)
    {
        ticket.skipped = Skipped {
            misfires,
            ..Skipped::default()
        };

        // Guard against skipping twice: the skip is dropped unless the task's next due time still equals `expected_ms`.
        ticket.expected_ms = task_due_ms;
    }
}

/// Counts the task's due times in `first_due_ms..end_ms`, a range that must not be empty. `None` if the task has no
/// valid recurring schedule.
fn count_due_times(task: &Task, first_due_ms: u64, end_ms: u64) -> Option<u64> {
    let Ok(Some(timetable)) = task.timetable() else {
        return None;
    };

    // `missed` excludes the start of its range, and includes the end.
    let last_ms = end_ms - 1;
    let count_after_first = timetable.missed(first_due_ms, last_ms).skipped;
    Some(count_after_first + 1)
}
