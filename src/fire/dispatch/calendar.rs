//! Checks before each attempt that a task has the present version of its calendar (doc/design/schedules.md#calendars).

use crate::dispatch::fired::Fired;
use crate::dispatch::read::Step;
use crate::dispatch::{Dispatcher, Queued};
use xcron_cluster::raft::Group;
use xcron_core::features::calendars::{CalendarCopy, catch_up};
use xcron_core::op::Op;
use xcron_core::op::calendar::{CalendarOp, SeenCalendar};
use xcron_core::task::TaskState;
use xcron_schedule::Timetable;

impl Fired {
    /// Returns the calendar version in effect when the task was read, or `None` if the task has no calendar.
    pub(super) fn calendar(&self) -> Option<SeenCalendar> {
        let id = self.state.extract.calendar?;
        let since_ms = self.rules.timetable.as_ref()?.business()?.calendar.since_ms;
        Some(SeenCalendar { id, since_ms })
    }
}

impl Dispatcher {
    /// Brings the task up to date with its calendar, and returns the step to take instead of an attempt. `None` means
    /// that the attempt may proceed: no later calendar version can change what is due at `now_ms`.
    pub(super) async fn follow_calendar(&self, group: &Group, run: Queued, task: &Fired, now_ms: u64) -> Option<Step> {
        let seen = task.calendar()?;

        // Look for a calendar change that is proposed in the Raft log before reading the stored calendar. A change
        // counts as proposed until it is stored, so this order cannot miss one.
        let proposed_version = group.proposed_calendar(seen.id, run.generation, now_ms);
        let Ok(Some(CalendarCopy { calendar, .. })) = CalendarCopy::read(group.store().as_ref(), seen.id) else {
            return Some(Step::retry_later());
        };
        if proposed_version.is_some_and(|version| version > calendar.version) {
            return Some(Step::retry_later());
        }
        // The time at which a version took effect, `since_ms`, identifies it within the group.
        let has_changed_since_task_was_read = calendar.since_ms != seen.since_ms;
        if has_changed_since_task_was_read {
            return Some(Step::ReloadTask);
        }

        // Recompute the next due time, on a blocking thread if that takes long. There is no result if the task is
        // already up to date.
        let key = run.key;
        let expire_ms = now_ms.saturating_add(task.retention_ms);
        let reschedule = move |timetable: &Option<Timetable>, state: &TaskState| {
            catch_up(key, timetable.as_ref()?, state, expire_ms)
        };
        let input = (&task.rules.timetable, &task.state);
        let rescheduled = self
            .searches()
            .patiently(task.id.namespace(), input, reschedule)
            .await?;

        // Most calendar changes leave the task's next due time as it is. The attempt can then proceed without waiting
        // for a write to the Raft log. A paused task has no attempt to hurry, and stores the new version before it is
        // resumed.
        let is_unchanged =
            rescheduled.next_due_ms == task.state.next_due_ms && rescheduled.moved_from_ms == task.state.moved_from_ms;
        if is_unchanged && task.state.pause.is_none() {
            return None;
        }

        let op = Op::Calendar(Box::new(CalendarOp::Move {
            seen,
            moves: vec![rescheduled],
        }));
        match group.propose_waiting(&op).await {
            Ok(_) => Some(Step::ReloadTask),
            Err(_) => Some(Step::retry_later()),
        }
    }
}
