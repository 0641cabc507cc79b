//! The operations that change replicated state. A log entry carries a batch of them; `core/apply/` has their effect.
//!
//! The group's leader decides every field of an operation (`core/intent/decide.rs`, `fire/`). So it carries everything that apply
//! cannot compute by itself, such as times and next due times. Logs contain the bytes (`entry.rs`): variants and fields are
//! append-only. The operations on fires are in `fire.rs`, those of clients here.

use std::borrow::Cow;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

pub mod alert;
pub mod calendar;
mod entry;
mod feature;
mod fire;
pub mod job;
pub mod ledger;
mod lifecycle;
pub mod period;
pub mod runs;
pub mod tracking;

pub use entry::{EncodedOps, decode, join};
pub use feature::needs;
pub use fire::{AttemptResult, Claim, FireRef, Reschedule, Settle, Skipped};
pub(crate) use lifecycle::Continuation;
pub use lifecycle::{LifecycleOp, Rearm, Start, Undelete};

use crate::directory::Edit;
use crate::flow::RateLimitSlot;
use crate::stored::raw_cow;
use crate::target::Target;
use crate::task::{Captured, FireKey, TaskState};
use xcron_types::id::{NodeId, TaskKey};

/// One operation on the state of a group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Op<'a> {
    /// First operation of every new leader: raises the generation.
    Lead {
        node: NodeId,
    },
    #[serde(borrow)]
    Create(Create<'a>),
    /// Replaces the definition of a task and cancels its open fires.
    #[serde(borrow)]
    Replace(Replace<'a>),
    /// Deletes a task.
    Delete(Delete),
    /// Reserves the only attempt of an at-most-once fire for one leadership.
    Claim(Claim),
    /// Reports one attempt of a fire.
    Settle(Settle),
    /// Corrects the next due time of a task to match its schedule.
    Reschedule(Reschedule),
    /// Drops the record of a finished or deleted task whose retention has passed.
    Expire {
        key: TaskKey,
        at_ms: u64,
    },
    Pause(Pause),
    Resume(Resume),
    /// Adds a manual fire.
    Run(Run),
    /// Moves the next due time of a task, as a client asked.
    Touch(Touch),
    /// Changes the directory. Only in the directory's own group.
    Edit(Edit),
    /// Fires due times of the past once more, as a client asked.
    Backfill(Backfill),
    /// Sends a failed fire again.
    Redrive(Redrive),
    /// Skips the next due time, as a client asked.
    SkipNext(SkipNext),
    /// Stores a new task whose fires start so many milliseconds after their due times.
    CreateDelayed(#[serde(borrow)] Create<'a>, u64),
    /// Replaces a definition by one with such a delay.
    ReplaceDelayed(#[serde(borrow)] Replace<'a>, u64),
    #[serde(borrow)]
    Amend(Amend<'a>),
    /// Removes the pages of a task's history whose numbers are below `first`, because a disk is nearly full.
    Trim {
        key: TaskKey,
        first: u32,
    },
    /// Sets the rows of a task to what an entry of data format 1 has made of them. Only the migration writes it.
    Migrated {
        key: TaskKey,
        /// The encoded task, if the entry has stored one.
        task: Option<Bytes>,
        /// The encoded state. `None` removes the task.
        state: Option<Bytes>,
    },
    /// Replaces [`Self::Settle`] once every node can read it.
    Attempted(Settle, Option<Box<Captured>>),
    Job(Box<job::JobOp>),
    Alert(Box<alert::AlertOp>),
    Runs(runs::RunsOp),
    #[serde(borrow)]
    Lifecycle(LifecycleOp<'a>),
    Calendar(Box<calendar::CalendarOp>),
    /// Another operation, on further terms.
    With(Box<calendar::Terms>, #[serde(borrow)] Box<Op<'a>>),
    /// Records the turn that a slow flow has got, so that the next leader keeps its rate.
    Turn(RateLimitSlot),
    Tracking(Box<tracking::TrackingOp>),
    /// Replaces a definition by one with another schedule. Its runs keep their ids.
    ChangeSchedule(#[serde(borrow)] Replace<'a>, Box<tracking::ScheduleChange>),
    Period(Box<period::PeriodOp>),
    Ledger(Box<ledger::LedgerOp>),
}

impl<'a> Op<'a> {
    /// The operation without its terms.
    pub fn bare(&self) -> &Self {
        match self {
            Self::With(_, op) => op,
            op => op,
        }
    }

    /// The encoded task that this operation stores.
    pub fn task(&self) -> Option<&[u8]> {
        match self {
            Self::Create(create) | Self::CreateDelayed(create, _) => Some(&create.task),
            Self::Replace(replace) | Self::ReplaceDelayed(replace, _) | Self::ChangeSchedule(replace, _) => {
                Some(&replace.task)
            }
            Self::Amend(amend) => Some(&amend.task),
            Self::Lifecycle(op) => op.task(),
            Self::With(_, op) => op.task(),
            _ => None,
        }
    }

    /// The same, to change it.
    pub fn task_mut(&mut self) -> Option<&mut Cow<'a, [u8]>> {
        match self {
            Self::Create(create) | Self::CreateDelayed(create, _) => Some(&mut create.task),
            Self::Replace(replace) | Self::ReplaceDelayed(replace, _) | Self::ChangeSchedule(replace, _) => {
                Some(&mut replace.task)
            }
            Self::Amend(amend) => Some(&mut amend.task),
            Self::Lifecycle(op) => op.task_mut(),
            Self::With(_, op) => op.task_mut(),
            _ => None,
        }
    }

    /// Whether the group lists runs and raises alerts from this operation on (`core/apply/outcomes.rs`).
    pub fn starts_recording(&self) -> bool {
        matches!(
            self,
            Self::Attempted(..)
                | Self::Job(_)
                | Self::Alert(_)
                | Self::Runs(_)
                | Self::Lifecycle(_)
                | Self::Calendar(_)
                | Self::With(..)
        ) || self.starts_tracking()
    }

    /// Whether the group keeps [`crate::task::tracking`] from this operation on.
    pub fn starts_tracking(&self) -> bool {
        matches!(
            self.bare(),
            Self::Tracking(_) | Self::ChangeSchedule(..) | Self::Period(_) | Self::Ledger(_)
        )
    }

    /// The task of which this operation may end fires.
    pub fn ends_fires_of(&self) -> Option<TaskKey> {
        match self {
            Self::Replace(replace) | Self::ReplaceDelayed(replace, _) | Self::ChangeSchedule(replace, _) => {
                Some(replace.key)
            }
            Self::Amend(amend) => Some(amend.key),
            Self::Delete(delete) => Some(delete.key),
            Self::Claim(claim) => Some(claim.of.key),
            Self::Settle(settle) | Self::Attempted(settle, _) => Some(settle.of.key),
            Self::Job(op) => op.ends_fires_of(),
            Self::Alert(op) => op.ends_fires_of(),
            Self::Runs(op) => op.ends_fires_of(),
            Self::Tracking(op) => op.ends_fires_of(),
            Self::Lifecycle(op) => op.ends_fires_of(),
            Self::With(_, op) => op.ends_fires_of(),
            Self::Period(op) => Some(op.key),
            Self::Ledger(op) => op.key,
            Self::Resume(resume) => Some(resume.key),
            Self::SkipNext(skip) => Some(skip.key),
            Self::Lead { .. }
            | Self::Create(_)
            | Self::CreateDelayed(..)
            | Self::Migrated { .. }
            | Self::Reschedule(_)
            | Self::Expire { .. }
            | Self::Pause(_)
            | Self::Run(_)
            | Self::Touch(_)
            | Self::Backfill(_)
            | Self::Redrive(_)
            | Self::Trim { .. }
            | Self::Calendar(_)
            | Self::Turn(_)
            | Self::Edit(_) => None,
        }
    }
}

/// The result of applying one operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    Done,
    /// Not done, because the task has changed since the decision. The leader decides again.
    Changed,
    /// The new generation, after [`Op::Lead`].
    Generation(u64),
    /// Refused: it was decided by a leader of an older generation.
    Stale,
    /// A claim that this leadership has already: a repeated request.
    Existed,
    /// The fire already had its final outcome, or its task was deleted. Only a counter changed.
    Repeat,
}

/// The request that a write came from, and its time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stamp {
    /// The request's key; 0 for an operation of the leader itself.
    pub request: u128,
    /// The leader's wall clock, in milliseconds since the Unix epoch.
    pub at_ms: u64,
}

/// Due times that passed while the task was paused. They are skipped and never made up for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Passed {
    /// The first of them: the task's next due time, or the one after it if the next one came before the pause.
    pub from_ms: u64,
    /// Number of due times, at least 1.
    pub count: u64,
    /// The first due time after them.
    pub next_due_ms: Option<u64>,
}

/// Stores a new task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Create<'a> {
    pub key: TaskKey,
    /// The encoded task (`stored::encode_task`).
    #[serde(borrow, serialize_with = "raw_cow")]
    pub task: Cow<'a, [u8]>,
    /// First due time, in milliseconds since the Unix epoch.
    pub due_ms: u64,
    pub target: Target,
    /// The request, if a repetition of it could undo a later write.
    pub stamp: Option<Stamp>,
}

/// Replaces the definition of a task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replace<'a> {
    pub key: TaskKey,
    /// The encoded task, with its new revision.
    #[serde(borrow, serialize_with = "raw_cow")]
    pub task: Cow<'a, [u8]>,
    /// The new revision: one more than the old one.
    pub revision: u32,
    /// First due time of the new revision, in milliseconds since the Unix epoch.
    pub due_ms: u64,
    pub target: Target,
    /// Due times of the old revision that passed during a pause.
    pub passed: Option<Passed>,
    pub stamp: Stamp,
    /// Set if the progress of the task goes on: `due_ms` was taken from it, or its runs count. It must not have changed since. Otherwise
    /// the runs are counted from 0.
    pub seen: Option<Seen>,
}

/// Replaces the definition of a task whose schedule is over, and leaves it so. Its failed fires can then be sent with the new content.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Amend<'a> {
    pub key: TaskKey,
    /// The encoded task, with its new revision.
    #[serde(borrow, serialize_with = "raw_cow")]
    pub task: Cow<'a, [u8]>,
    /// The new revision: one more than the old one.
    pub revision: u32,
    pub target: Target,
    pub stamp: Stamp,
    /// When its record is dropped if this ends its last open fire, in milliseconds since the Unix epoch.
    pub expire_ms: u64,
}

/// The progress of a task when a decision was made.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Seen {
    pub next_due_ms: Option<u64>,
    /// How many due times of the schedule have an outcome.
    pub ended: u64,
}

impl Seen {
    pub fn of(state: &TaskState) -> Self {
        Self {
            next_due_ms: state.next_due_ms,
            ended: state.counts.total(),
        }
    }
}

/// Deletes a task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delete {
    pub key: TaskKey,
    /// The revision for which this was decided.
    pub revision: u32,
    /// Due times that passed during a pause.
    pub passed: Option<Passed>,
    /// The leader's wall clock, in milliseconds since the Unix epoch.
    pub at_ms: u64,
    /// When the id becomes free again, in milliseconds since the Unix epoch.
    pub expire_ms: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pause {
    pub key: TaskKey,
    /// The revision for which this was decided.
    pub revision: u32,
    /// When the pause ends by itself, in milliseconds since the Unix epoch.
    pub until_ms: Option<u64>,
    /// The client's note.
    pub note: String,
    pub stamp: Stamp,
}

/// Ends a pause.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resume {
    pub key: TaskKey,
    /// The revision for which this was decided.
    pub revision: u32,
    /// Due times that passed during the pause.
    pub passed: Option<Passed>,
    /// The request. If the pause ends by itself, its key is 0.
    pub stamp: Stamp,
    /// When the task expires, if nothing is due any more, in milliseconds since the Unix epoch.
    pub expire_ms: u64,
}

/// Adds a manual fire.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Run {
    pub key: TaskKey,
    /// The revision for which this was decided.
    pub revision: u32,
    /// The request. Its time is the due time of the fire.
    pub stamp: Stamp,
}

/// Fires due times of the past once more.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backfill {
    pub key: TaskKey,
    /// The revision for which this was decided.
    pub revision: u32,
    /// The due times, in milliseconds since the Unix epoch. At most `REPLAYS_MAX`.
    pub dues_ms: Vec<u64>,
    pub stamp: Stamp,
}

/// Sends a failed fire again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Redrive {
    pub key: TaskKey,
    /// The revision for which this was decided.
    pub revision: u32,
    /// The failed fire, and the revision of the task that was fired.
    pub fire: FireKey,
    pub fired_revision: u32,
    pub stamp: Stamp,
}

/// Skips the next due time, because a client asked for it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SkipNext {
    pub key: TaskKey,
    /// The revision for which this was decided.
    pub revision: u32,
    /// Due times that passed during a pause.
    pub passed: Option<Passed>,
    /// The due time that is skipped: the next one after these.
    pub expected_ms: u64,
    pub next_due_ms: Option<u64>,
    pub stamp: Stamp,
    /// When the task expires, if nothing is due any more, in milliseconds since the Unix epoch.
    pub expire_ms: u64,
}

/// Moves the next due time of a task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Touch {
    pub key: TaskKey,
    /// The revision for which this was decided.
    pub revision: u32,
    /// The old due time.
    pub expected_ms: u64,
    /// The new due time.
    pub due_ms: u64,
    pub stamp: Stamp,
}
