//! Checks before each attempt that a task has the present version of its calendar (doc/design/schedules.md#calendars).

use crate::dispatch::loaded_task::LoadedTask;
use crate::dispatch::read::Step;
use crate::dispatch::{Dispatcher, Queued};
use xcron_cluster::raft::Group;
use xcron_core::apply::timers_of;
use xcron_core::due::DueNow;
use xcron_core::features::calendars::{CalendarCopy, catch_up, late_extension_ms, waits_for_calendar};
use xcron_core::op::Op;
use xcron_core::op::calendar::{CalendarOp, Move, SeenCalendar};
use xcron_core::task::TaskState;
use xcron_schedule::Timetable;
use xcron_types::id::TaskKey;

/// How often a schedule that waits for its calendar is checked. An extension also wakes it at once.
const ENDED_CALENDAR_POLL_MS: u64 = 3_600_000;

/// Whether the calendar that was loaded with a task is still the one in effect.
enum Freshness {
    Current,
    Outdated,
    /// A change is on its way through the Raft log, or the stored calendar cannot be read.
    Uncertain,
}

/// Checks whether the calendar that was `loaded` with a task is still the one that its Raft group stores.
///
/// The answer is `Uncertain` while a change that should be in effect at `now_ms` is proposed but not stored yet. Only
/// the proposals of `generation`, this node's term as the group's leader, count.
fn freshness_of(loaded: SeenCalendar, group: &Group, generation: u64, now_ms: u64) -> Freshness {
    // A change is first proposed to the Raft log, and then stored. Check in that order, so that a change that is stored
    // between the two checks is not missed.
    let proposed_version = group.proposed_calendar(loaded.id, generation, now_ms);
    let stored = match CalendarCopy::read(group.store().as_ref(), loaded.id) {
        Ok(Some(copy)) => copy.calendar,
        // The calendar is missing or unreadable, so there is nothing to compare with.
        Ok(None) | Err(_) => return Freshness::Uncertain,
    };

    let is_change_pending = proposed_version.is_some_and(|version| version > stored.version);
    if is_change_pending {
        return Freshness::Uncertain;
    }

    // `loaded` has no version number, only the time at which its version took effect.
    if stored.since_ms == loaded.since_ms {
        Freshness::Current
    } else {
        Freshness::Outdated
    }
}

impl LoadedTask {
    /// Returns the calendar version in effect when the task was read, or `None` if the task has no calendar.
    pub(super) fn calendar(&self) -> Option<SeenCalendar> {
        let id = self.state.definition_summary.calendar?;
        let since_ms = self.rules.timetable.as_ref()?.business()?.calendar.since_ms;
        Some(SeenCalendar { id, since_ms })
    }
}

impl Dispatcher {
    /// Like [`Self::find_due_attempts`], for a task with a calendar. Beyond the calendar's end, the schedule waits,
    /// while the runs that exist already continue.
    pub(super) async fn find_attempts_within_calendar(
        &self,
        task: &LoadedTask,
        able_to_send_since_ms: u64,
        now_ms: u64,
    ) -> DueNow {
        let timetable = &task.rules.timetable;
        let since_ms = able_to_send_since_ms.max(timetable.as_ref().map_or(0, late_extension_ms));
        let waits = move |timetable: &Option<Timetable>, state: &TaskState| {
            timetable
                .as_ref()
                .is_some_and(|timetable| waits_for_calendar(timetable, state, now_ms))
        };
        let input = (timetable, &task.state);
        if !self.searches().patiently(task.id.namespace(), input, waits).await {
            return self.find_due_attempts(task, &task.rules, since_ms, now_ms).await;
        }

        // Without a next due time, no run is given up for the sake of one that cannot start.
        let mut held = task.clone();
        held.state.next_due_ms = None;
        let mut due = self.find_due_attempts(&held, &task.rules, since_ms, now_ms).await;

        let next_timer_ms = timers_of(&held.state).into_keys().find(|at_ms| *at_ms > now_ms);
        due.waits_until_ms = Some(next_timer_ms.unwrap_or(u64::MAX).min(now_ms + ENDED_CALENDAR_POLL_MS));
        due
    }

    /// Before an attempt, makes sure that the due time of the run's `task` follows the latest version of its calendar
    /// (a list of holidays).
    ///
    /// Returns the step to take instead of the attempt, or `None` if the attempt may proceed.
    pub(super) async fn apply_calendar_changes(
        &self,
        group: &Group,
        run: Queued,
        task: &LoadedTask,
        now_ms: u64,
    ) -> Option<Step> {
        // A task without a calendar needs no check.
        let loaded_calendar = task.calendar()?;

        match freshness_of(loaded_calendar, group, run.generation, now_ms) {
            // The calendar has changed since the task was loaded. Loading the task again also loads the new version.
            Freshness::Outdated => Some(Step::ReloadTask),
            // A change of the calendar is still being written, or the stored calendar cannot be read.
            Freshness::Uncertain => Some(Step::retry_later()),
            // The loaded calendar is the latest, but the stored due time may have been computed from an older version.
            Freshness::Current => {
                match self.needed_rescheduling(run.key, task, now_ms).await {
                    Some(rescheduling) => Some(write_rescheduling(group, loaded_calendar, rescheduling).await),
                    // The due time is still right, so the attempt may proceed.
                    None => None,
                }
            }
        }
    }

    /// Returns the change that brings the task's due time in line with its calendar, or `None` if none has to be
    /// written.
    async fn needed_rescheduling(&self, key: TaskKey, task: &LoadedTask, now_ms: u64) -> Option<Move> {
        let rescheduling = self.recompute_due_time(key, task, now_ms).await?;
        let state = &task.state;
        let keeps_due_time =
            rescheduling.next_due_ms == state.next_due_ms && rescheduling.moved_from_ms == state.moved_from_ms;

        // Most calendar changes keep the due time, and a write to the Raft log would only delay the attempt. A paused
        // task is written anyway, so that it is up to date when it resumes.
        if keeps_due_time && state.pause.is_none() {
            return None;
        }
        Some(rescheduling)
    }

    /// Computes the task's next due time under the present version of its calendar, on a blocking thread if that takes
    /// long. Yields `None` if the task is already up to date.
    fn recompute_due_time(&self, key: TaskKey, task: &LoadedTask, now_ms: u64) -> impl Future<Output = Option<Move>> {
        // If the calendar leaves no further run, the task ends and is kept until this time.
        let expire_ms = now_ms.saturating_add(task.retention_ms);
        let reschedule = move |timetable: &Option<Timetable>, state: &TaskState| {
            catch_up(key, timetable.as_ref()?, state, expire_ms)
        };
        let input = (&task.rules.timetable, &task.state);
        self.searches().patiently(task.id.namespace(), input, reschedule)
    }
}

/// Writes a task's new due time, which was computed from `calendar`, to the Raft log. Returns the task's next step: to
/// be loaded again, or to be tried later if the write has failed.
async fn write_rescheduling(group: &Group, calendar: SeenCalendar, rescheduling: Move) -> Step {
    let op = Op::Calendar(Box::new(CalendarOp::Move {
        seen: calendar,
        moves: vec![rescheduling],
    }));
    match group.propose_waiting(&op).await {
        Ok(_) => Step::ReloadTask,
        Err(_) => Step::retry_later(),
    }
}
