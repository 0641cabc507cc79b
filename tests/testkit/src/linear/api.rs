//! A task as the API promises it: what each call is answered, and what it leaves.

use super::{Call, DELETED, NOT_FOUND, OUTDATED, Outcome, PAST, Revision, TAKEN, Task};

/// A task as the API promises it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum State {
    Absent,
    Present(Task),
    /// Within its retention, which is longer than any test: the id stays taken. With its last revision.
    Deleted(Revision),
}

impl State {
    /// What a call is answered, and what it leaves.
    pub(super) fn apply(self, call: Call) -> (Outcome, Self) {
        match (call, self) {
            (Call::Revive(content), Self::Deleted(last)) => {
                let task = Task {
                    revision: last + 1,
                    ..Task::new(content)
                };
                (Outcome::Done, Self::Present(task))
            }
            (Call::Revive(content), _) => self.apply(Call::Update(content, None)),
            (Call::Create(content) | Call::Update(content, None), Self::Absent) => {
                (Outcome::Done, Self::Present(Task::new(content)))
            }
            (Call::Create(_), Self::Deleted(_)) => (Outcome::Refused(TAKEN), self),
            (Call::Update(..), Self::Deleted(_)) => (Outcome::Refused(DELETED), self),
            (Call::Delete, Self::Deleted(_)) => (Outcome::Done, self),
            (_, Self::Absent | Self::Deleted(_)) => (Outcome::Refused(NOT_FOUND), self),
            (Call::Delete, Self::Present(task)) => (Outcome::Done, Self::Deleted(task.revision)),
            (_, Self::Present(task)) => {
                let (outcome, task) = on_task(task, call);
                (outcome, Self::Present(task))
            }
        }
    }

    /// What else the call may be answered, and leave, where dues pass: when they do, nobody outside can tell.
    pub(super) fn apply_late(self, call: Call) -> Option<(Outcome, Self)> {
        let is_past = Some((Outcome::Refused(PAST), self));
        match (call, self) {
            (Call::Revive(_), Self::Deleted(_)) => is_past,
            (Call::Revive(wanted), _) => self.apply_late(Call::Update(wanted, None)),
            // What is asked for again begins a task anew that is over.
            (Call::Update(wanted, None), Self::Present(task)) if wanted == task.content => {
                Some((Outcome::Done, Self::Present(task.updated(wanted))))
            }
            (Call::Create(wanted) | Call::Update(wanted, _), Self::Present(task)) if wanted == task.content => None,
            // Otherwise the instant counts before anything else.
            (Call::Create(_), _) | (Call::Update(..), Self::Present(_)) | (Call::Update(_, None), Self::Absent) => {
                is_past
            }
            _ => None,
        }
    }
}

/// What is asked for and is there already is a success that changes nothing, so that it can be sent again.
fn on_task(task: Task, call: Call) -> (Outcome, Task) {
    let done = |task| (Outcome::Done, task);
    let Task { content, revision, .. } = task;
    match call {
        Call::Create(wanted) if wanted == content => done(task),
        Call::Create(_) => (Outcome::Refused(TAKEN), task),
        Call::Update(wanted, replaces) | Call::Patch(wanted, replaces)
            if wanted == content && replaces.is_none_or(|replaced| replaced + 1 == revision) =>
        {
            done(task)
        }
        Call::Update(_, Some(replaced)) | Call::Patch(_, Some(replaced)) if replaced != revision => {
            (Outcome::Refused(OUTDATED), task)
        }
        Call::Patch(wanted, _) if wanted == content => done(task),
        Call::Update(wanted, _) | Call::Patch(wanted, _) => done(task.patched(wanted)),
        Call::Pause => done(Task {
            is_paused: true,
            ..task
        }),
        Call::Resume => done(Task {
            is_paused: false,
            ..task
        }),
        Call::Touch(later) => done(Task { later, ..task }),
        Call::Run => done(task),
        Call::Query => (Outcome::Shown(content), task),
        Call::Show => (Outcome::Seen(task), task),
        Call::Delete | Call::Revive(_) => unreachable!("the state answers it"),
    }
}
