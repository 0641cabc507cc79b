//! Applies calendar operations, and task operations that come with a calendar precondition or an initial state.

use crate::apply::fire::finish_if_done;
use crate::apply::{Batch, View};
use crate::features::calendars::{CalendarCopy, CalendarId};
use crate::history::ApplyRule;
use crate::op::calendar::{CalendarOp, CalendarUpdate, Move, Preconditions, SeenCalendar};
use crate::op::{Op, Reply};
use crate::task::{InitialState, Life, PauseState, TaskState};
use xcron_schedule::Calendar;
use xcron_types::id::TaskKey;

impl<V: View> Batch<'_, V> {
    /// Applies an operation on this Raft group's copy of a business-day calendar.
    ///
    /// In an operation, `seen` is the id and version of the calendar that the leader read.
    pub(crate) fn apply_calendar_op(&mut self, op: &CalendarOp) -> Result<Reply, V::Error> {
        match op {
            CalendarOp::Set { update, at_ms } => self.set_calendar(update, *at_ms)?,
            CalendarOp::Remove { id, version } => self.remove_deleted_calendar(*id, *version)?,
            CalendarOp::Move { seen, moves } => {
                self.move_next_due_times(*seen, moves)?;

                // If a client edits a task whose due time is outdated, the leader first proposes a `Move` in place of
                // the edit. `Changed` makes the leader then retry the edit. `Done` would tell the client that the edit
                // has been applied.
                return Ok(Reply::Changed);
            }
            // Warn `tasks` that the calendar is running out of dates. The two operations differ only in the alert's
            // text.
            CalendarOp::Warn { seen, tasks, at_ms } | CalendarOp::WarnOfMissingYear { seen, tasks, at_ms } => {
                self.warn_of_expiry_once(*seen, tasks, *at_ms)?;
            }
        }

        Ok(Reply::Done)
    }

    /// Removes the group's copy of a calendar, if it is still marked as deleted and still has this `version`.
    fn remove_deleted_calendar(&mut self, id: CalendarId, version: u64) -> Result<(), V::Error> {
        let group_key = self.group_key();
        let copy: Option<CalendarCopy> = self.row(&id.row(group_key))?;
        if copy.is_some_and(|copy| copy.is_deleted && copy.calendar.version == version) {
            self.remove_row(id.row(group_key))?;
        }
        Ok(())
    }

    /// Alerts that the calendar which `tasks` use is running out of dates. Does nothing if the calendar has changed
    /// since the leader read it, or if a warning was already raised at `at_ms` or later.
    fn warn_of_expiry_once(&mut self, seen: SeenCalendar, tasks: &[TaskKey], at_ms: u64) -> Result<(), V::Error> {
        let group_key = self.group_key();
        if let Some(mut copy) = self.calendar_if_unchanged(seen)?
            && copy.warned_ms < at_ms
        {
            self.warn_of_expiry(&copy, tasks, at_ms)?;
            copy.warned_ms = at_ms;
            self.put_row(seen.id.row(group_key), &copy)?;
        }
        Ok(())
    }

    /// The group's copy of a calendar, if it still has the version that the leader saw.
    fn calendar_if_unchanged(&mut self, seen: SeenCalendar) -> Result<Option<CalendarCopy>, V::Error> {
        let copy: Option<CalendarCopy> = self.row(&seen.id.row(self.group_key()))?;
        Ok(copy.filter(|copy| copy.calendar.since_ms == seen.since_ms))
    }

    /// Creates or updates the group's copy of a calendar, unless the copy already has this version or a later one. An
    /// update without `days` marks the calendar as deleted.
    fn set_calendar(&mut self, update: &CalendarUpdate, at_ms: u64) -> Result<(), V::Error> {
        let CalendarUpdate { key, version, days } = update.clone();
        let row = CalendarId::of_key(&key).row(self.group_key());

        let runs_wait_beyond_end = self.follows(ApplyRule::KeepWork)?;
        let copy = match (self.row::<CalendarCopy>(&row)?, days) {
            (Some(old), _) if old.calendar.version >= version => return Ok(()),
            (Some(old), Some(days)) if runs_wait_beyond_end => {
                CalendarCopy::new(key, old.calendar.changed_or_extended(version, at_ms, days))
            }
            (Some(old), Some(days)) => CalendarCopy::new(key, old.calendar.changed(version, at_ms, days)),
            // Keep the dates of a deleted calendar for the tasks that still use it.
            (Some(mut old), None) => {
                old.calendar.version = version;
                old.is_deleted = true;
                old
            }
            (None, Some(days)) => CalendarCopy::new(key, Calendar::new(version, at_ms, days)),
            (None, None) => return Ok(()),
        };

        self.put_row(row, &copy)
    }

    /// Moves the next due times of several tasks after a calendar change. Does nothing if the calendar has changed
    /// again since the leader computed the `updates`.
    fn move_next_due_times(&mut self, calendar: SeenCalendar, updates: &[Move]) -> Result<(), V::Error> {
        if self.calendar_if_unchanged(calendar)?.is_none() {
            return Ok(());
        }
        for update in updates {
            self.move_next_due_time(calendar, update)?;
        }
        Ok(())
    }

    /// Moves a task's next due time after a calendar change, unless the task has changed since the leader read it.
    fn move_next_due_time(&mut self, calendar: SeenCalendar, update: &Move) -> Result<(), V::Error> {
        let (loaded, _tally) = self.load_task(update.key)?;
        let Some(state) = loaded.state_at_revision(update.revision) else {
            return Ok(());
        };

        let is_as_expected = state.life == Life::Pending && state.next_due_ms == update.expected_ms;
        // A calendar version is identified by when it took effect. `calendar_ms` is the version that the task follows.
        let is_up_to_date = state.calendar_ms == calendar.since_ms;
        if !is_as_expected || is_up_to_date {
            return Ok(());
        }

        state.calendar_ms = calendar.since_ms;
        // A run that a client has rescheduled replaces the regular run at `moved_from_ms`. The new calendar may have
        // shifted that regular run.
        state.moved_from_ms = update.moved_from_ms;

        let has_due_time_changed = update.next_due_ms != update.expected_ms;
        if has_due_time_changed {
            state.next_due_ms = update.next_due_ms;
            // The new calendar may leave the task without any further run.
            finish_if_done(state, update.expire_ms);
            // The dispatcher may be about to send the run at its old time.
            loaded.refresh_dispatcher();
        } else if update.next_due_ms.is_some_and(|due_ms| due_ms <= calendar.since_ms) {
            // The run may have been waiting for this version of the calendar.
            loaded.refresh_dispatcher();
        }
        Ok(())
    }

    /// Applies `op` to the task `terms.key`, with the two optional extras in `terms`:
    /// - `calendar` is the calendar version from which the leader computed the due time. If the calendar no longer has
    ///   that version, `op` is rejected with [`Reply::Changed`].
    /// - `outset` is the initial state of a new task, such as a pause.
    pub(crate) fn apply_with_terms(&mut self, terms: &Preconditions, op: &Op<'_>) -> Result<Reply, V::Error> {
        let Preconditions {
            key,
            calendar: required_calendar,
            outset: initial_state,
        } = terms;

        if let Some(calendar) = *required_calendar
            && !self.can_use_calendar(*key, calendar)?
        {
            return Ok(Reply::Changed);
        }

        let reply = self.execute(op)?;
        if reply == Reply::Done
            && let Some(state) = self.state_mut(*key)
        {
            record_calendar_version(state, *required_calendar);

            // The leader includes an initial state only if `op` creates the task.
            if let Some((initial_state, created_ms)) = initial_state {
                set_initial_state(state, initial_state.clone(), *created_ms);
            }
        }
        Ok(reply)
    }

    /// Whether the calendar still has the version that the leader saw, and is available to the task.
    fn can_use_calendar(&mut self, key: TaskKey, seen: SeenCalendar) -> Result<bool, V::Error> {
        let state = self.load_state(key)?;
        let is_in_use = state
            .is_some_and(|state| state.life != Life::Deleted && state.definition_summary.calendar == Some(seen.id));

        // A deleted calendar remains available only to the tasks that already use it.
        let copy = self.calendar_if_unchanged(seen)?;
        Ok(copy.is_some_and(|copy| !copy.is_deleted || is_in_use))
    }
}

/// Gives a task that is created at `at_ms` the pause, run count and last success that its client has asked for.
fn set_initial_state(state: &mut TaskState, initial: InitialState, at_ms: u64) {
    state.pause = initial
        .pause
        .map(|(until_ms, note)| PauseState { at_ms, until_ms, note });
    state.begun = initial.runs.into();
    state.templated.note_success(initial.last_success_ms);
}

/// Records the calendar version (the time of its last change) on which the task's next due time is based, or 0 if the
/// task does not use the calendar that the leader has `seen`.
fn record_calendar_version(state: &mut TaskState, seen: Option<SeenCalendar>) {
    state.calendar_ms = match seen {
        Some(seen) if state.definition_summary.calendar == Some(seen.id) => seen.since_ms,
        _ => 0,
    };
}
