//! Whether what clients saw of one task could have happened one call at a time: a linearizability checker.
//!
//! Tasks do not know each other, so each has a history of its own: a history is linearizable if and only if each task's is.
//! Owns what a call and its answer are here. `api.rs` is the task as the API promises it, `search.rs` looks for an order of the
//! calls that explains every answer. Used by `tests/it/campaign_short/linear.rs` and by the simulation's invariant I7.

mod api;
mod histories;
mod search;
mod set;
#[cfg(test)]
mod tests;

pub use histories::Histories;
pub use search::Unexplained;
pub use set::OPERATIONS_MAX;

use std::fmt;

use search::Search;

/// No such task.
pub const NOT_FOUND: u64 = 1008;
/// Its instant has passed, and the same task is not there.
pub const PAST: u64 = 1002;
/// Taken by another content, or by a deleted task.
pub const TAKEN: u64 = 1012;
/// The task has another revision.
pub const OUTDATED: u64 = 412;
/// The task was deleted, and its id stays taken.
pub const DELETED: u64 = 409;

/// What a task is, as a number: two tasks are the same if and only if their numbers are.
pub type Content = u64;
/// How often it was replaced, from 1.
pub type Revision = u64;

/// By how many seconds a client has moved a task's due.
pub type Later = u64;

/// A task, as `GET /v1/tasks/{id}` shows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Task {
    /// What it is.
    pub content: Content,
    /// How often it was replaced.
    pub revision: Revision,
    /// A client has paused it.
    pub is_paused: bool,
    /// Its due, in seconds after that of the creates.
    pub later: Later,
}

impl Task {
    /// A new one.
    pub fn new(content: Content) -> Self {
        Self {
            content,
            revision: 1,
            is_paused: false,
            later: 0,
        }
    }

    /// Its next revision, paused if it was, and due when it was.
    fn patched(self, content: Content) -> Self {
        Self {
            content,
            revision: self.revision + 1,
            ..self
        }
    }

    /// Its next revision when it begins anew, paused if it was.
    fn updated(self, content: Content) -> Self {
        Self {
            later: 0,
            ..self.patched(content)
        }
    }
}

/// What a client asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Call {
    /// `createTask` with this content.
    Create(Content),
    /// `PUT /v1/tasks/{id}` of this content, if the task has the revision, where one is said.
    Update(Content, Option<Revision>),
    /// `PATCH /v1/tasks/{id}`, likewise.
    Patch(Content, Option<Revision>),
    /// `PUT /v1/tasks/{id}?revive=true` of this content.
    Revive(Content),
    /// `POST /v1/tasks/{id}/pause`.
    Pause,
    /// `POST /v1/tasks/{id}/resume`.
    Resume,
    /// Fires it now, beside its schedule.
    Run,
    /// `POST /v1/tasks/{id}/touch`.
    Touch(Later),
    /// `deleteTask`.
    Delete,
    /// `queryTask`.
    Query,
    /// `GET /v1/tasks/{id}`.
    Show,
}

impl Call {
    /// Whether it changes nothing.
    fn is_look(self) -> bool {
        matches!(self, Self::Query | Self::Show)
    }
}

/// What it was told.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Success without a content.
    Done,
    /// Success of a query, and what it showed.
    Shown(Content),
    /// The same with all that clients can change.
    Seen(Task),
    /// Not done: the code.
    Refused(u64),
    /// No answer that settles it.
    Unknown,
}

/// One call, from before it was sent until after its answer was there.
#[derive(Clone, Copy, Debug)]
pub struct Operation {
    /// Who called, for the reader.
    pub client: u64,
    /// What was asked.
    pub call: Call,
    /// What was answered.
    pub outcome: Outcome,
    /// When it was sent.
    pub from: u64,
    /// When it was answered; an unknown outcome has no end, whatever stands here.
    pub to: u64,
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            client,
            call,
            outcome,
            from,
            to,
        } = self;
        let end = if self.is_open() {
            "open".to_owned()
        } else {
            to.to_string()
        };
        write!(f, "{from:>6}..{end:<6} client {client}: {call:?} -> {outcome:?}")
    }
}

impl Operation {
    fn is_open(&self) -> bool {
        self.outcome == Outcome::Unknown
    }
}

/// Whether dues pass while clients call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dues {
    /// None is near.
    Far,
    /// They do: an instant may have passed when a task is to get it, and a task may be over.
    Pass,
}

/// Judges the history of one task that was absent before; the error says how far it could be explained.
pub fn check(history: &[Operation], dues: Dues) -> Result<(), Unexplained> {
    Search::new(history, dues).judge()
}
