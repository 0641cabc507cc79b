//! The operations that change replicated state. A log entry carries a batch of them; `core/apply/` has their effect.
//!
//! The group's leader decides every field of an operation (`core/intent/decide.rs`, `fire/`). So it carries everything that apply
//! cannot compute by itself, such as times and next due times. Logs contain the bytes (`entry.rs`): variants and fields are
//! append-only. The operations on fires are in `fire.rs`, those of clients in `write.rs`.

use std::borrow::Cow;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

pub mod alert;
pub mod calendar;
mod entry;
mod fire;
mod import;
pub mod job;
pub mod ledger;
mod lifecycle;
pub mod period;
pub mod runs;
pub mod tracking;
mod write;

pub use entry::{EncodedOps, decode, join};
pub use fire::{AttemptResult, Claim, FireRef, RecordAttempt, Reschedule, Skipped};
pub use import::Import;
pub(crate) use lifecycle::Continuation;
pub use lifecycle::{LifecycleOp, Rearm, Start, Undelete};
pub use write::{
    Amend, Backfill, Create, Delete, ExpectedState, Passed, Pause, Redrive, Replace, Resume, Run, SkipNext, Stamp,
    Touch,
};

use crate::directory::Edit;
use crate::flow::RateLimitSlot;
use crate::task::Captured;
use crate::task::revisions::Revision;
use crate::task::run_body::RunBody;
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
    RecordAttempt(RecordAttempt),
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
    /// Records an attempt and its response. Only old logs have [`Self::RecordAttempt`] instead.
    Attempted(RecordAttempt, Option<Box<Captured>>),
    Job(Box<job::JobOp>),
    Alert(Box<alert::AlertOp>),
    Runs(runs::RunsOp),
    #[serde(borrow)]
    Lifecycle(LifecycleOp<'a>),
    Calendar(Box<calendar::CalendarOp>),
    /// Another operation, on further terms.
    With(Box<calendar::Preconditions>, #[serde(borrow)] Box<Op<'a>>),
    /// Records the turn that a slow flow has got, so that the next leader keeps its rate.
    Turn(RateLimitSlot),
    Tracking(Box<tracking::TrackingOp>),
    /// Replaces a definition by one with another schedule. Its runs keep their ids.
    ChangeSchedule(#[serde(borrow)] Replace<'a>, Box<tracking::ScheduleChange>),
    Period(Box<period::PeriodOp>),
    Ledger(Box<ledger::LedgerOp>),
    /// An operation that creates a task, with the state that the task has in an export.
    Import(Box<Import>, #[serde(borrow)] Box<Op<'a>>),
    /// An edit of a task, with the revisions that the task remembers of it.
    Recorded(TaskKey, Vec<Revision>, #[serde(borrow)] Box<Op<'a>>),
    /// Adds a manual fire that has its own body.
    RunWithBody(Run, Box<RunBody>),
}

impl<'a> Op<'a> {
    /// The operation without its terms.
    pub fn bare(&self) -> &Self {
        match self {
            Self::With(_, op) => op,
            Self::Import(_, op) | Self::Recorded(_, _, op) => op.bare(),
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
            Self::With(_, op) | Self::Import(_, op) | Self::Recorded(_, _, op) => op.task(),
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
            Self::With(_, op) | Self::Import(_, op) | Self::Recorded(_, _, op) => op.task_mut(),
            _ => None,
        }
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
            Self::RecordAttempt(settle) | Self::Attempted(settle, _) => Some(settle.of.key),
            Self::Job(op) => op.ends_fires_of(),
            Self::Runs(op) => op.ends_fires_of(),
            Self::Tracking(op) => op.ends_fires_of(),
            Self::Lifecycle(op) => op.ends_fires_of(),
            Self::With(_, op) | Self::Recorded(_, _, op) => op.ends_fires_of(),
            Self::Import(import, _) => Some(import.key),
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
            | Self::RunWithBody(..)
            | Self::Touch(_)
            | Self::Backfill(_)
            | Self::Redrive(_)
            | Self::Trim { .. }
            | Self::Calendar(_)
            | Self::Alert(_)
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

impl ledger::Action {
    pub(crate) fn on(self, key: TaskKey, stamp: Stamp) -> Op<'static> {
        Op::Ledger(Box::new(ledger::LedgerOp {
            key: Some(key),
            stamp,
            action: self,
        }))
    }
}

impl ledger::LedgerOp {
    /// The operation that upgrades one task's period ledger (`history/ledgers.rs`).
    pub fn upgrade(key: TaskKey, at_ms: u64) -> Op<'static> {
        ledger::Action::Upgrade.on(key, Stamp { request: 0, at_ms })
    }
}
