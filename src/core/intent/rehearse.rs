//! Tells what a write would make of a task, without writing it: the same decision and the same operation, in memory.

use std::convert::Infallible;

use bytes::Bytes;

use crate::apply::{Batch, GroupState, View};
use crate::auxiliary::{AuxKey, AuxKind, AuxRow};
use crate::directory::Directory;
use crate::features::calendars::{CalendarCopy, CalendarId};
use crate::history::KnownRules;
use crate::intent::decide::{Decision, Moment, Sends, Undecided, decide_with};
use crate::intent::{Rejection, Request};
use crate::op::tracking::TrackingOp;
use crate::op::{Op, Reply};
use crate::stored;
use crate::task::{Task, TaskState, TaskView};
use xcron_types::id::TaskKey;

/// The task as it is stored, if there is one, and the directory's calendars in place of the group's. The last field is the
/// state of a deleted task.
struct Stored<'t>(Option<&'t TaskView>, &'t Directory, Option<&'t TaskState>);

impl View for Stored<'_> {
    type Error = Infallible;

    fn state(&self, key: TaskKey) -> Result<Option<TaskState>, Infallible> {
        let view = self.0.filter(|view| view.task.id.key() == key);
        Ok(view.map(|view| &view.state).or(self.2).cloned())
    }

    fn task(&self, key: TaskKey) -> Result<Option<Task>, Infallible> {
        let view = self.0.filter(|view| view.task.id.key() == key);
        Ok(view.map(|view| view.task.clone()))
    }

    fn known_rules(&self) -> Option<&KnownRules> {
        Some(KnownRules::current())
    }

    fn auxiliary(&self, row: &AuxKey) -> Result<Option<Bytes>, Infallible> {
        let mut calendars = self.1.calendars.iter().filter(|_| row.kind == AuxKind::Calendar);
        let found = calendars.find(|(key, _)| CalendarId::of_key(key).row(self.home()) == *row);
        Ok(found.map(|(key, calendar)| CalendarCopy::new(key.clone(), calendar.clone()).encode().into()))
    }
}

/// Returns the task as it would be after the request, or `None` if there would be none. `directory` supplies the
/// calendars. A new task continues the ledger of the `deleted` one, as if its id were free again.
pub fn rehearse_over(
    request: &Request,
    (mut stored, mut deleted): (Option<TaskView>, Option<TaskState>),
    directory: &Directory,
    now_ms: u64,
) -> Result<Option<TaskView>, Rejection> {
    if let Some(ledger) = deleted
        .as_mut()
        .and_then(|state| state.ledger.as_mut().or(state.retired_ledger.as_mut()))
    {
        ledger.id_reserved_until_ms = now_ms;
    }
    if let Some(TaskView { task, state }) = &mut stored {
        directory.attach_calendar(task.id.namespace(), &mut task.definition.bounds);
        let calendar = task
            .definition
            .bounds
            .calendar
            .as_ref()
            .and_then(|used| used.attached.as_ref());
        state.calendar_ms = calendar.map_or(0, |calendar| calendar.since_ms);
    }
    // Only a deletion needs the retention.
    let moment = Moment {
        now_ms,
        retention_ms: 0,
    };
    let view = Stored(stored.as_ref(), directory, deleted.as_ref());
    // Only the leader knows of requests in flight, so the real write may still be refused for one.
    let sends = Sends {
        generation: 0,
        unrecorded_to_ms: 0,
    };
    let op = match decide_with(request, &view, moment, sends) {
        Ok(Decision::Already(_)) => return Ok(stored),
        Ok(Decision::Propose(op, _)) => op,
        Err(Undecided::Rejected(rejection)) => return Err(rejection),
        Err(Undecided::Raced) => {
            let revision = stored.map_or(0, |view| view.state.revision);
            return Err(Rejection::Outdated { revision });
        }
        Err(Undecided::View(never)) => match never {},
    };
    let group = GroupState {
        pending: 1,
        ..GroupState::default()
    };
    let mut batch = Batch::new(&view, group);
    let Ok(reply) = batch.apply(&op);
    let (_, changes) = batch.finish();
    let task = changes.tasks.into_iter().find_map(|(_, row)| row);
    let state = changes.states.into_iter().find_map(|(_, row)| row);
    let task = task.map(|row| stored::decode_task(&row).expect("a release reads what it writes"));
    let state = state.map(|row| stored::decode_state(&row).expect("a release reads what it writes"));
    let (old_task, old_state) = stored.map(|view| (view.task, view.state)).unzip();
    // After a review of the ledger, or a record of skipped days, the request itself is still to be decided.
    let skips_days = matches!(&op, Op::Tracking(op) if matches!(**op, TrackingOp::MarkSpent { .. }));
    let is_preparation = (skips_days || matches!(op, Op::Period(_))) && reply == Reply::Changed && state.is_some();
    let view = task
        .or(old_task)
        .zip(state.or(old_state))
        .map(|(task, state)| TaskView { task, state });
    if is_preparation {
        rehearse_over(request, (view, None), directory, now_ms)
    } else {
        Ok(view)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::intent::{Condition, Intent};
    use crate::task::testing::{once, task, view};
    use xcron_types::id::TaskId;

    const NOW: u64 = 1_772_323_200_000;

    fn request(intent: Intent) -> Request {
        Request {
            id: TaskId::parse("t").expect("valid"),
            key: 1,
            received_ms: NOW,
            intent,
        }
    }

    fn rehearse(request: &Request, stored: Option<TaskView>, now_ms: u64) -> Result<Option<TaskView>, Rejection> {
        rehearse_over(request, (stored, None), &Directory::default(), now_ms)
    }

    #[test]
    fn the_task_is_shown_as_it_would_be() {
        let at = |at_ms| once(at_ms, "http://h/");
        let made = rehearse(&request(Intent::Create(at(NOW + 5))), None, NOW);
        let made = made.expect("allowed").expect("a task");
        assert_eq!((made.state.next_due_ms, made.state.revision), (Some(NOW + 5), 1));
        let stored = view(task("t", at(NOW + 9_000)), NOW + 9_000);
        let put = request(Intent::Put(at(NOW + 7_000), Condition::None));
        let put = rehearse(&put, Some(stored.clone()), NOW)
            .expect("allowed")
            .expect("a task");
        assert_eq!((put.state.next_due_ms, put.task.revision), (Some(NOW + 7_000), 2));
        let refused = rehearse(&request(Intent::Create(at(NOW + 5))), Some(stored), NOW);
        assert_eq!(refused, Err(Rejection::Taken));
        let past = rehearse(&request(Intent::Create(at(1))), None, NOW);
        assert_eq!(past, Err(Rejection::Past { now_ms: NOW }));
    }
}
