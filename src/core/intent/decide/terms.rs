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
    /// Decides whether a task's next due time must be recomputed before the client's write, because its calendar of
    /// business days has changed. Returns that update, or `None` if the write can go ahead.
    ///
    /// Once the update is applied, the leader discards its response and decides the client's write again.
    pub(super) fn decide_calendar_update(&self, state: &TaskState) -> Result<Option<Decision>, Undecided<V::Error>> {
        if ignores_next_due_time(&self.request.intent) {
            return Ok(None);
        }

        // Only a task that has a calendar, and a valid schedule that uses it, can be out of date.
        let Some(calendar_id) = state.extract.calendar else {
            return Ok(None);
        };
        let task = self.read_task(state)?;
        let Ok(Some(timetable)) = task.timetable() else {
            return Ok(None);
        };
        let Some(business_days) = timetable.business() else {
            return Ok(None);
        };

        // Remember the calendar's version, which is the time of its last change. The operation that is decided will be
        // refused if the calendar changes again before it is applied.
        let seen = SeenCalendar {
            id: calendar_id,
            since_ms: business_days.calendar.since_ms,
        };
        self.seen_calendar.set(Some(seen));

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

    /// Reads the calendar of business days that `definition` names, and returns the definition with it attached. A
    /// definition without a calendar is returned unchanged.
    ///
    /// Also records the calendar's version in `self.seen_calendar`, so that the client's write is not applied if the
    /// calendar changes first.
    pub(super) fn attach_calendar<'d>(
        &self,
        definition: &'d Definition,
    ) -> Result<Cow<'d, Definition>, Undecided<V::Error>> {
        let Some(calendar_ref) = &definition.bounds.calendar else {
            return Ok(Cow::Borrowed(definition));
        };
        let id = CalendarId::of(self.request.id.namespace(), &calendar_ref.name);
        let is_already_seen = self.seen_calendar.get().is_some_and(|seen| seen.id == id);

        // A deleted calendar is accepted only for a task that already uses it. Such a calendar has been seen by now,
        // because every edit first reads the calendar of the existing task.
        let calendar = match CalendarCopy::read(self.view, id).map_err(Undecided::View)? {
            Some(stored) if !stored.is_deleted || is_already_seen => stored.calendar,
            _ => return Err(Rejection::UnknownCalendar(calendar_ref.name.clone()).into()),
        };

        // Keep the version of the first read, so that a change between two reads is noticed too. A version is the time
        // of the calendar's last change.
        if !is_already_seen {
            let since_ms = calendar.since_ms;
            self.seen_calendar.set(Some(SeenCalendar { id, since_ms }));
        }

        let mut definition = definition.clone();
        if let Some(calendar_ref) = &mut definition.bounds.calendar {
            calendar_ref.attached = Some(Arc::new(calendar));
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

    /// Wraps the decided operation in an [`Op::With`] if it needs either of two extras:
    ///
    /// - a check that the calendar from which its due time was computed has not changed since;
    /// - the initial state of a new task, such as being paused.
    pub(super) fn with_calendar_check_and_initial_state(&self, decision: Decision) -> Decision {
        let Decision::Propose(op, response) = decision else {
            return decision;
        };

        let calendar_version = if sets_next_due_time(&op) {
            self.seen_calendar.get()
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

        let extras = Terms {
            key: self.key,
            calendar: calendar_version,
            outset: initial_state,
        };
        let wrapped_op = Op::With(Box::new(extras), Box::new(op));
        Decision::Propose(wrapped_op, response)
    }
}

/// Whether the request is decided in the same way whatever the task's next due time is.
fn ignores_next_due_time(intent: &Intent) -> bool {
    matches!(
        intent,
        Intent::Create(_)
            | Intent::Delete(_)
            | Intent::DeleteIfUnsent(_)
            | Intent::Resolve(..)
            | Intent::Run
            | Intent::Redrive(_)
    )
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
