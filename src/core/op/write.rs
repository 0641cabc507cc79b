//! The operations that carry out the writes of clients. Logs contain their bytes, so fields are append-only.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};

use crate::stored::raw_cow;
use crate::target::Target;
use crate::task::{FireKey, TaskState};
use xcron_types::id::TaskKey;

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
    pub seen: Option<ExpectedState>,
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
pub struct ExpectedState {
    pub next_due_ms: Option<u64>,
    /// How many due times of the schedule have an outcome.
    pub ended: u64,
}

impl ExpectedState {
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
