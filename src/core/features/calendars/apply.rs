//! Applies calendar operations, and task operations that come with a calendar precondition or an initial state.

use crate::apply::fire::finish_if_done;
use crate::apply::{Batch, View};
use crate::features::calendars::{CalendarCopy, CalendarId};
use crate::op::calendar::{CalendarOp, CalendarUpdate, Move, SeenCalendar, Terms};
use crate::op::{Op, Reply};
use crate::task::{Life, PauseState};
use xcron_schedule::Calendar;

impl<V: View> Batch<'_, V> {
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
                for moved in self.unchanged(*seen)?.map_or(&[][..], |_| moves) {
                    self.move_due(*seen, moved)?;
                }
                // The leader may have proposed this move in place of a client's write, to bring the task up to date
                // with its calendar first. `Reply::Changed` makes the leader process that write again.
                return Ok(Reply::Changed);
            }
            CalendarOp::Warn { seen, tasks, at_ms } | CalendarOp::WarnOfMissingYear { seen, tasks, at_ms } => {
                if let Some(copy) = self.unchanged(*seen)?.filter(|copy| copy.warned_ms < *at_ms) {
                    self.warn_of_expiry(&copy, tasks, *at_ms)?;
                    self.put_row(
                        seen.id.row(home),
                        &CalendarCopy {
                            warned_ms: *at_ms,
                            ..copy
                        },
                    )?;
                }
            }
        }
        Ok(Reply::Done)
    }

    fn unchanged(&mut self, seen: SeenCalendar) -> Result<Option<CalendarCopy>, V::Error> {
        let copy: Option<CalendarCopy> = self.row(&seen.id.row(self.view.home()))?;
        Ok(copy.filter(|copy| copy.calendar.since_ms == seen.since_ms))
    }

    fn set_calendar(&mut self, update: &CalendarUpdate, at_ms: u64) -> Result<(), V::Error> {
        let CalendarUpdate { key, version, days } = update.clone();
        let row = CalendarId::of_key(&key).row(self.view.home());
        let copy = match (self.row::<CalendarCopy>(&row)?, days) {
            (Some(old), _) if old.calendar.version >= version => return Ok(()),
            (Some(old), Some(days)) => CalendarCopy::new(key, old.calendar.changed(version, at_ms, days)),
            (Some(mut old), None) => {
                (old.calendar.version, old.is_deleted) = (version, true);
                old
            }
            (None, Some(days)) => CalendarCopy::new(key, Calendar::new(version, at_ms, days)),
            (None, None) => return Ok(()),
        };
        self.put_row(row, &copy)
    }

    fn move_due(&mut self, seen: SeenCalendar, moved: &Move) -> Result<(), V::Error> {
        let (touched, _) = self.touch(moved.key)?;
        let found = touched.live(moved.revision).filter(|state| {
            state.life == Life::Pending && state.next_due_ms == moved.expected_ms && state.calendar_ms != seen.since_ms
        });
        let Some(state) = found else { return Ok(()) };
        (state.calendar_ms, state.moved_from_ms) = (seen.since_ms, moved.moved_from_ms);
        if moved.next_due_ms != moved.expected_ms {
            state.next_due_ms = moved.next_due_ms;
            finish_if_done(state, moved.expire_ms);
            touched.is_cancelled |= state.claimed().is_none();
        }
        Ok(())
    }

    pub(crate) fn with_terms(&mut self, terms: &Terms, op: &Op<'_>) -> Result<Reply, V::Error> {
        if let Some(seen) = terms.calendar {
            let state = self.touch(terms.key)?.0.after.as_ref();
            let is_named =
                state.is_some_and(|state| state.life != Life::Deleted && state.extract.calendar == Some(seen.id));
            if self.unchanged(seen)?.is_none_or(|copy| copy.is_deleted && !is_named) {
                return Ok(Reply::Changed);
            }
        }
        let reply = self.execute(op)?;
        let Some(state) = self.state_mut(terms.key).filter(|_| reply == Reply::Done) else {
            return Ok(reply);
        };
        let seen = terms.calendar.filter(|seen| state.extract.calendar == Some(seen.id));
        state.calendar_ms = seen.map_or(0, |seen| seen.since_ms);
        if let Some((outset, at_ms)) = terms.outset.clone() {
            state.pause = outset
                .pause
                .map(|(until_ms, note)| PauseState { at_ms, until_ms, note });
            state.begun = outset.runs.into();
            state.templated.note_success(outset.last_success_ms);
        }
        Ok(reply)
    }
}
