//! Adds a task's calendar, and the initial state of a new task, to the leader's decisions.

use std::borrow::Cow;
use std::sync::Arc;

use crate::apply::View;
use crate::features::calendars::{CalendarCopy, CalendarId, catch_up};
use crate::form::invalid::malformed;
use crate::intent::decide::{Decider, Decision, Undecided, written};
use crate::intent::{Intent, Rejection};
use crate::op::Op;
use crate::op::calendar::{CalendarOp, SeenCalendar, Terms};
use crate::op::tracking::TrackingOp;
use crate::task::{Definition, InitialState, TaskState};

impl<V: View> Decider<'_, V> {
    /// If the write depends on a next due time that predates a calendar change, returns the operation that must update
    /// that time first.
    ///
    /// Applying that operation replies `Changed`, so the leader discards the response and decides the write again.
    pub(super) fn decide_calendar_update(&self, state: &TaskState) -> Result<Option<Decision>, Undecided<V::Error>> {
        let ignores_due_time = matches!(
            self.request.intent,
            Intent::Create(_)
                | Intent::Delete(_)
                | Intent::DeleteIfUnsent(_)
                | Intent::Resolve(..)
                | Intent::Run
                | Intent::Redrive(_)
        );
        if ignores_due_time {
            return Ok(None);
        }
        let Some(calendar_id) = state.extract.calendar else {
            return Ok(None);
        };

        let task = self.task(state)?;
        let Ok(Some(timetable)) = task.timetable() else {
            return Ok(None);
        };
        let Some(business_days) = timetable.business() else {
            return Ok(None);
        };

        // Remember which version of the calendar was read, so that the operation is refused if the calendar changes
        // before it is applied. A version is identified by the time since which it has been in force.
        let seen = SeenCalendar {
            id: calendar_id,
            since_ms: business_days.calendar.since_ms,
        };
        self.calendar.set(Some(seen));

        // The new calendar may leave the task without a due time. It then finishes, and expires at this time.
        let expire_ms = self.finished_expire_ms(&task, state);
        let Some(update) = catch_up(self.key, &timetable, state, expire_ms) else {
            return Ok(None);
        };
        let op = Op::Calendar(Box::new(CalendarOp::Move {
            seen,
            moves: vec![update],
        }));
        Ok(Some(Decision::Propose(op, written(state.revision))))
    }

    /// Returns the definition with the dates of the calendar that it names loaded into its `attached` field. A deleted
    /// calendar is accepted only for a task that already uses it.
    ///
    /// Also notes the calendar's version in `self.calendar`, so that the client's write is not applied if the calendar
    /// changes before the write is committed.
    pub(super) fn with_calendar<'d>(
        &self,
        definition: &'d Definition,
    ) -> Result<Cow<'d, Definition>, Undecided<V::Error>> {
        let Some(used) = &definition.bounds.calendar else {
            return Ok(Cow::Borrowed(definition));
        };
        let id = CalendarId::of(self.request.id.namespace(), &used.name);

        // A write to an existing task begins by reading that task's calendar. So a deleted calendar that was read
        // before is one that the task already uses.
        let was_read_before = self.calendar.get().is_some_and(|seen| seen.id == id);

        let calendar = match CalendarCopy::read(self.view, id).map_err(Undecided::View)? {
            Some(copy) if !copy.is_deleted || was_read_before => copy.calendar,
            _ => return Err(Rejection::UnknownCalendar(used.name.clone()).into()),
        };

        // The first read counts. A version is identified by the time since which it has been in force.
        if !was_read_before {
            let since_ms = calendar.since_ms;
            self.calendar.set(Some(SeenCalendar { id, since_ms }));
        }

        let mut definition = definition.clone();
        if let Some(used) = &mut definition.bounds.calendar {
            used.attached = Some(Arc::new(calendar));
        }
        Ok(Cow::Owned(definition))
    }

    pub(super) fn initial_state(&self) -> Option<&InitialState> {
        match self.request.intent.bare() {
            Intent::Create(definition) | Intent::Put(definition, _) | Intent::Arm(definition, ..) => {
                definition.outset.as_deref()
            }
            _ => None,
        }
    }

    /// The creation time of a new task: that of the request, or an earlier one from `progress`. Fails if `paused.until`
    /// is in the past.
    pub(super) fn created_ms(&self) -> Result<u64, Rejection> {
        let Some(outset) = self.initial_state() else {
            return Ok(self.received_ms);
        };
        if matches!(outset.pause, Some((Some(until_ms), _)) if until_ms <= self.received_ms) {
            return Err(Rejection::Invalid(malformed("`paused.until` is in the past")));
        }
        Ok(outset.created_ms.unwrap_or(u64::MAX).min(self.received_ms))
    }

    /// Rejects an initial state such as `paused` in a `PUT` on an existing, unpaused task. Ignoring it would let the
    /// client believe that the task was paused.
    pub(super) fn reject_initial_state_on_existing(&self, state: &TaskState) -> Result<(), Rejection> {
        if self.initial_state().is_some() && state.pause.is_none() {
            let message = "`paused` applies only to a new task, and this one exists: call POST /v1/tasks/{id}/pause";
            return Err(Rejection::Invalid(malformed(message)));
        }
        Ok(())
    }

    /// Wraps the decided operation with the calendar version on which its due time depends, and with the initial state of
    /// a new task. Most operations need neither.
    pub(super) fn with_calendar_check_and_initial_state(&self, decision: Decision) -> Decision {
        let Decision::Propose(op, response) = decision else {
            return decision;
        };

        let calendar_version = if sets_next_due_time(&op) {
            self.calendar.get()
        } else {
            None
        };
        let initial_state = match self.initial_state() {
            Some(initial) if response.is_new => Some((initial.clone(), self.received_ms)),
            _ => None,
        };
        if calendar_version.is_none() && initial_state.is_none() {
            return Decision::Propose(op, response);
        }

        // Applying the wrapper checks the calendar version, applies `op`, and gives a new task its initial state.
        let extras = Terms {
            key: self.key,
            calendar: calendar_version,
            outset: initial_state,
        };
        let wrapped_op = Op::With(Box::new(extras), Box::new(op));
        Decision::Propose(wrapped_op, response)
    }
}

/// Whether `op` sets the task's next due time.
fn sets_next_due_time(op: &Op<'_>) -> bool {
    match op {
        Op::Resume(_) | Op::SkipNext(_) | Op::Touch(_) => true,
        Op::Tracking(op) => matches!(**op, TrackingOp::Postpone { .. }),
        // This edits a task whose schedule is over. Any other new definition comes with a due time.
        Op::Amend(_) => false,
        op => op.task().is_some(),
    }
}
