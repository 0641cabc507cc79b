//! Checks before each attempt that a task has the present version of its calendar (doc/design/schedules.md#calendars).

use crate::dispatch::fired::Fired;
use crate::dispatch::read::Step;
use crate::dispatch::{Dispatcher, Queued};
use xcron_cluster::raft::Group;
use xcron_core::features::calendars::{CalendarCopy, catch_up};
use xcron_core::op::Op;
use xcron_core::op::calendar::{CalendarOp, Move, SeenCalendar};
use xcron_core::task::TaskState;
use xcron_schedule::Timetable;
use xcron_types::id::TaskKey;

/// Whether the calendar that was loaded with a task is still the one in effect.
enum Freshness {
    Current,
    Outdated,
    /// A change is on its way through the Raft log, or the stored calendar cannot be read.
    Uncertain,
}

/// Checks whether the calendar that was `loaded` with a task is still the one that its Raft group stores.
/// `generation` identifies this node's term as the group's leader.
fn freshness_of(loaded: SeenCalendar, group: &Group, generation: u64, now_ms: u64) -> Freshness {
    // A change is first proposed to the Raft log, and then stored. Check in that order, so that a change that is stored
    // between the two checks is not missed.
    let proposed_version = group.proposed_calendar(loaded.id, generation, now_ms);
    let Ok(Some(CalendarCopy { calendar: stored, .. })) = CalendarCopy::read(group.store().as_ref(), loaded.id) else {
        return Freshness::Uncertain;
    };
    if proposed_version.is_some_and(|version| version > stored.version) {
        return Freshness::Uncertain;
    }

    // `loaded` has no version number, only the time at which its version took effect.
    if stored.since_ms == loaded.since_ms {
        Freshness::Current
    } else {
        Freshness::Outdated
    }
}

impl Fired {
    /// Returns the calendar version in effect when the task was read, or `None` if the task has no calendar.
    pub(super) fn calendar(&self) -> Option<SeenCalendar> {
        let id = self.state.extract.calendar?;
        let since_ms = self.rules.timetable.as_ref()?.business()?.calendar.since_ms;
        Some(SeenCalendar { id, since_ms })
    }
}

impl Dispatcher {
    /// Before an attempt, reschedules the run's `task` if its calendar (a list of holidays) has changed.
    ///
    /// Returns the step to take instead of the attempt. `None` lets the attempt proceed: the task has no calendar, is
    /// up to date, or keeps its due time.
    pub(super) async fn apply_calendar_changes(
        &self,
        group: &Group,
        run: Queued,
        task: &Fired,
        now_ms: u64,
    ) -> Option<Step> {
        let loaded_calendar = task.calendar()?;
        match freshness_of(loaded_calendar, group, run.generation, now_ms) {
            Freshness::Current => {}
            Freshness::Outdated => return Some(Step::ReloadTask),
            Freshness::Uncertain => return Some(Step::retry_later()),
        }

        let rescheduled = self.recompute_due_time(run.key, task, now_ms).await?;

        // Most calendar changes do not move the due time. Skip the write to the Raft log then, because it would delay
        // the attempt. A paused task is always written, so that it is up to date when it resumes.
        let is_unchanged =
            rescheduled.next_due_ms == task.state.next_due_ms && rescheduled.moved_from_ms == task.state.moved_from_ms;
        if is_unchanged && task.state.pause.is_none() {
            return None;
        }

        let op = Op::Calendar(Box::new(CalendarOp::Move {
            seen: loaded_calendar,
            moves: vec![rescheduled],
        }));
        match group.propose_waiting(&op).await {
            Ok(_) => Some(Step::ReloadTask),
            Err(_) => Some(Step::retry_later()),
        }
    }

    /// Computes the task's next due time under the present version of its calendar, on a blocking thread if that takes
    /// long. Yields `None` if the task is already up to date.
    fn recompute_due_time(&self, key: TaskKey, task: &Fired, now_ms: u64) -> impl Future<Output = Option<Move>> {
        // If the calendar leaves no further run, the task ends and is kept until this time.
        let expire_ms = now_ms.saturating_add(task.retention_ms);
        let reschedule = move |timetable: &Option<Timetable>, state: &TaskState| {
            catch_up(key, timetable.as_ref()?, state, expire_ms)
        };
        let input = (&task.rules.timetable, &task.state);
        self.searches().patiently(task.id.namespace(), input, reschedule)
    }
}
