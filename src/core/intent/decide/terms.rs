//! Adds a task's calendar, and the initial state of a new task, to the leader's decisions.

use std::borrow::Cow;
use std::sync::Arc;

use crate::apply::View;
use crate::features::calendars::{CalendarCopy, CalendarId, catch_up};
use crate::form::invalid::malformed;
use crate::intent::decide::{Decider, Decision, Undecided, update_then_decide_again};
use crate::intent::{Intent, Rejection};
use crate::op::Op;
use crate::op::calendar::{CalendarOp, Preconditions, SeenCalendar};
use crate::op::tracking::TrackingOp;
use crate::task::{Definition, InitialState, Task, TaskState};
use xcron_schedule::{Calendar, Timetable};

impl<V: View> Decider<'_, V> {
    /// Decides whether a task's next due time must be recomputed before the client's write, because its calendar of
    /// business days has changed. Returns that update, or `None` if the write can go ahead.
    ///
    /// Also records the calendar's current version. A due time that the client's write sets is then stored only if the
    /// calendar has not changed in the meantime.
    pub(super) fn decide_calendar_update(&self, state: &TaskState) -> Result<Option<Decision>, Undecided<V::Error>> {
        if ignores_next_due_time(&self.request.intent) {
            return Ok(None);
        }

        // The state caches the calendar's id in `definition_summary`, so a task without a calendar need not be read.
        let Some(calendar_id) = state.definition_summary.calendar else {
            return Ok(None);
        };

        // Only a valid schedule that uses business days can be out of date.
        let task = self.read_task(state)?;
        let Ok(Some(timetable)) = task.timetable() else {
            return Ok(None);
        };
        let Some(business_days) = timetable.business() else {
            return Ok(None);
        };

        let version = calendar_version(calendar_id, &business_days.calendar);
        self.require_calendar_version(version);

        let update = self.due_time_update(&task, &timetable, state, version);
        Ok(update.map(|update| update_then_decide_again(update, state)))
    }

    /// Returns the operation that moves a task's next due time to match its changed calendar. `None` if the task is up
    /// to date.
    ///
    /// The new due time comes from `timetable`, which includes the calendar. The operation carries that calendar's
    /// `version`, so that it has no effect if the calendar changes again first.
    fn due_time_update(
        &self,
        task: &Task,
        timetable: &Timetable,
        state: &TaskState,
        version: SeenCalendar,
    ) -> Option<Op<'static>> {
        // The new calendar may leave the task without a due time. It then finishes, and expires at this time.
        let expire_ms = self.finished_expire_ms(task, state);

        // `catch_up` compares the stored due time with the timetable, and returns the correction if one is needed.
        let due_time_change = catch_up(self.key, timetable, state, expire_ms)?;

        Some(Op::Calendar(Box::new(CalendarOp::Move {
            seen: version,
            moves: vec![due_time_change],
        })))
    }

    /// Records that a due time from this decision may be stored only while the calendar still has this `version`.
    fn require_calendar_version(&self, version: SeenCalendar) {
        // Keep the version of the first read, so that a change between two reads is noticed too.
        if !self.task_uses_calendar(version.id) {
            self.expected_calendar.set(Some(version));
        }
    }

    /// Whether this decision has already read the calendar `id` for its task. That includes the calendar of an existing
    /// task, because an edit begins with [`Self::decide_calendar_update`].
    fn task_uses_calendar(&self, id: CalendarId) -> bool {
        self.expected_calendar.get().is_some_and(|version| version.id == id)
    }

    /// Reads the calendar of business days that `definition` names, and returns the definition with it attached. A
    /// definition without a calendar is returned unchanged.
    ///
    /// The client's write is then applied only if that calendar has not changed in the meantime.
    pub(super) fn attach_calendar<'d>(
        &self,
        definition: &'d Definition,
    ) -> Result<Cow<'d, Definition>, Undecided<V::Error>> {
        let Some(calendar_ref) = &definition.bounds.calendar else {
            return Ok(Cow::Borrowed(definition));
        };

        let id = CalendarId::of(self.request.id.namespace(), &calendar_ref.name);
        let Some(calendar) = self.read_usable_calendar(id)? else {
            return Err(Rejection::UnknownCalendar(calendar_ref.name.clone()).into());
        };
        self.require_calendar_version(calendar_version(id, &calendar));

        let mut definition = definition.clone();
        if let Some(calendar_ref) = &mut definition.bounds.calendar {
            calendar_ref.attached = Some(Arc::new(calendar));
        }
        Ok(Cow::Owned(definition))
    }

    /// Reads the calendar `id`. `None` if it is unknown or deleted, except that a task which already uses a deleted
    /// calendar may keep it.
    fn read_usable_calendar(&self, id: CalendarId) -> Result<Option<Calendar>, Undecided<V::Error>> {
        match CalendarCopy::read(self.view, id).map_err(Undecided::View)? {
            Some(stored) if !stored.is_deleted || self.task_uses_calendar(id) => Ok(Some(stored.calendar)),
            _ => Ok(None),
        }
    }

    /// The timetable of `definition` with its calendar, for a task that was created at `created_ms`. `None` for a
    /// one-shot task. Rejects an invalid schedule.
    pub(super) fn timetable_with_calendar(
        &self,
        definition: &Definition,
        created_ms: u64,
    ) -> Result<Option<Timetable>, Undecided<V::Error>> {
        let timetable = self.attach_calendar(definition)?.timetable(self.seed(), created_ms);
        Ok(timetable.map_err(|error| Rejection::BadSchedule(error.to_string()))?)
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

        let expected_calendar = if sets_next_due_time(&op) {
            self.expected_calendar.get()
        } else {
            None
        };
        let initial_state = if response.is_new { self.initial_state() } else { None };
        if expected_calendar.is_none() && initial_state.is_none() {
            return Decision::Propose(op, response);
        }

        Decision::Propose(self.wrap_op(op, expected_calendar, initial_state), response)
    }

    /// Wraps `op` with the calendar version that it requires, and with the initial state of the task that it creates.
    fn wrap_op(
        &self,
        op: Op<'static>,
        calendar: Option<SeenCalendar>,
        initial_state: Option<&InitialState>,
    ) -> Op<'static> {
        let extras = Preconditions {
            key: self.key,
            calendar,
            outset: initial_state.map(|state| (state.clone(), self.received_ms)),
        };
        Op::With(Box::new(extras), Box::new(op))
    }
}

/// Identifies the current version of the calendar `id` by the time of its last change.
fn calendar_version(id: CalendarId, calendar: &Calendar) -> SeenCalendar {
    SeenCalendar {
        id,
        since_ms: calendar.since_ms,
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
            | Intent::RunWithBody(..)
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
