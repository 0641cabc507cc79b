//! Applies calendar operations, and task operations that come with a calendar precondition or an initial state.

use crate::apply::fire::finish_if_done;
use crate::apply::{Batch, View};
use crate::features::calendars::{CalendarCopy, CalendarId};
use crate::op::calendar::{CalendarOp, CalendarUpdate, Move, SeenCalendar, Terms};
use crate::op::{Op, Reply};
use crate::task::{Life, PauseState};
use xcron_schedule::Calendar;

impl<V: View> Batch<'_, V> {
    /// Applies an operation on this group's copy of a calendar.
    pub(crate) fn calendar(&mut self, op: &CalendarOp) -> Result<Reply, V::Error> {
        let home = self.view.home();

        match op {
            CalendarOp::Set { update, at_ms } => self.set_calendar(update, *at_ms)?,
            CalendarOp::Remove { id, version } => {
                let copy: Option<CalendarCopy> = self.row(&id.row(home))?;
                if copy.is_some_and(|copy| copy.is_deleted && copy.calendar.version == *version) {
                    self.remove_row(id.row(home))?;
                }
            }
            CalendarOp::Move { seen, moves } => {
                if self.calendar_if_unchanged(*seen)?.is_some() {
                    for moved in moves {
                        self.move_due(*seen, moved)?;
                    }
                }

                // The leader may have proposed this move in place of a client's write, to bring the task up to date
                // with its calendar first. `Reply::Changed` makes the leader process that write again.
                return Ok(Reply::Changed);
            }
            CalendarOp::Warn { seen, tasks, at_ms } | CalendarOp::WarnOfMissingYear { seen, tasks, at_ms } => {
                if let Some(mut copy) = self.calendar_if_unchanged(*seen)?
                    && copy.warned_ms < *at_ms
                {
                    self.warn_of_expiry(&copy, tasks, *at_ms)?;
                    copy.warned_ms = *at_ms;
                    self.put_row(seen.id.row(home), &copy)?;
                }
            }
        }

        Ok(Reply::Done)
    }

    /// The group's copy of a calendar, if it still has the version that the leader saw.
    fn calendar_if_unchanged(&mut self, seen: SeenCalendar) -> Result<Option<CalendarCopy>, V::Error> {
        let copy: Option<CalendarCopy> = self.row(&seen.id.row(self.view.home()))?;
        Ok(copy.filter(|copy| copy.calendar.since_ms == seen.since_ms))
    }

    /// Updates the group's copy of a calendar, unless the copy is as new. An update without `days` is a delete.
    fn set_calendar(&mut self, update: &CalendarUpdate, at_ms: u64) -> Result<(), V::Error> {
        let CalendarUpdate { key, version, days } = update.clone();
        let row = CalendarId::of_key(&key).row(self.view.home());

        let copy = match (self.row::<CalendarCopy>(&row)?, days) {
            (Some(old), _) if old.calendar.version >= version => return Ok(()),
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

    /// Moves a task's next due time after a calendar change, unless the task has changed since the leader read it.
    fn move_due(&mut self, seen: SeenCalendar, moved: &Move) -> Result<(), V::Error> {
        let (touched, _) = self.touch(moved.key)?;
        let Some(state) = touched.live(moved.revision) else {
            return Ok(());
        };

        let is_as_expected = state.life == Life::Pending && state.next_due_ms == moved.expected_ms;
        let is_up_to_date = state.calendar_ms == seen.since_ms;
        if !is_as_expected || is_up_to_date {
            return Ok(());
        }

        state.calendar_ms = seen.since_ms;
        state.moved_from_ms = moved.moved_from_ms;

        if moved.next_due_ms != moved.expected_ms {
            state.next_due_ms = moved.next_due_ms;
            finish_if_done(state, moved.expire_ms);
            // The dispatcher may be about to send the run at its old time.
            touched.is_cancelled |= state.claimed().is_none();
        }
        Ok(())
    }

    /// Applies `op` if the task's calendar is still as the leader saw it, and then gives the task the initial state in
    /// `terms`, if any.
    pub(crate) fn with_terms(&mut self, terms: &Terms, op: &Op<'_>) -> Result<Reply, V::Error> {
        if let Some(seen) = terms.calendar {
            let (touched, _) = self.touch(terms.key)?;
            let state = touched.after.as_ref();
            let is_in_use =
                state.is_some_and(|state| state.life != Life::Deleted && state.extract.calendar == Some(seen.id));

            // A deleted calendar remains available only to the tasks that already use it.
            let copy = self.calendar_if_unchanged(seen)?;
            if copy.is_none_or(|copy| copy.is_deleted && !is_in_use) {
                return Ok(Reply::Changed);
            }
        }

        let reply = self.execute(op)?;
        if reply != Reply::Done {
            return Ok(reply);
        }
        let Some(state) = self.state_mut(terms.key) else {
            return Ok(reply);
        };

        // Record the calendar version on which the next due time is based, or 0 for none.
        state.calendar_ms = match terms.calendar {
            Some(seen) if state.extract.calendar == Some(seen.id) => seen.since_ms,
            _ => 0,
        };

        if let Some((initial, at_ms)) = terms.outset.clone() {
            state.pause = initial
                .pause
                .map(|(until_ms, note)| PauseState { at_ms, until_ms, note });
            state.begun = initial.runs.into();
            state.templated.note_success(initial.last_success_ms);
        }
        Ok(reply)
    }
}
