//! Requests and responses of `/v1/tasks`. The definition of a task is in [`crate::task`].

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::common::Consistency;
use crate::explain::{Explanation, RenderedRequest, ScheduledRun, TaskDiff, TextLanguage};
use crate::failures::TrackedOutcome;
use crate::json::{Duration, Timestamp};
use crate::task::{Definition, Outcome, Trigger};
use crate::{flattened, named_enum};

mod actions;
mod batch;
mod info;
mod list;

impl Task {
    /// The names of the response fields that a client cannot set: everything except the definition and the namespace.
    pub const READ_ONLY: [&str; 16] = [
        "id",
        "revision",
        "status",
        "health",
        "consecutive_failures",
        "created_at",
        "next_due_at",
        "next_start_at",
        "counts",
        "paused",
        "queued",
        "retrying",
        "claimed",
        "running",
        "outcomes",
        "schedule_text",
    ];

    /// When the next run starts: its due time, plus any jitter. Task lists with `order=due` are sorted by this time.
    pub fn next_start(&self) -> Option<Timestamp> {
        self.next_start_at.or(self.next_due_at)
    }
}

#[cfg(test)]
mod tests;

pub use actions::{
    BackfillRequest, BackfillResponse, EmptyRequest, PauseRequest, RunTaskRequest, RunTaskResponse, StartedRun,
    TouchRequest,
};
pub use batch::{BatchResponse, BatchResult};
pub use info::{TaskInfo, TaskInfoPage, UnfinishedWork};
pub use list::{CountQuery, Filter, Health, KindFilter, ListDetails, ListOrder, StatusFilter, TaskCounts, TaskPage};

/// A task with its definition, its state and its latest outcomes.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(remote = "Self")]
#[schemars(!remote)]
#[schemars(rename = "Task")]
pub struct Task<O = Outcome> {
    /// The task's id, unique in its namespace.
    pub id: String,
    /// The task's namespace.
    pub namespace: String,
    /// The version of the definition, starting at 1.
    pub revision: u32,
    /// Whether the task has runs left.
    pub status: TaskStatus,
    /// How the task is doing. Absent from nodes of release 0.1.0.
    #[serde(default = "Health::unknown")]
    #[schemars(!default)]
    pub health: Health,
    /// How many of the latest runs have failed in a row. Skipped and cancelled runs neither count nor reset it.
    #[serde(default)]
    #[schemars(!default)]
    pub consecutive_failures: u32,
    /// The definition. Secret values are hidden.
    #[serde(flatten, skip_deserializing)]
    #[schemars(!skip_deserializing)]
    pub definition: Definition,
    /// When the task was created.
    pub created_at: Timestamp,
    /// The next scheduled time that has had no attempt; null if there is none.
    pub next_due_at: Option<Timestamp>,
    /// When the next run starts, if jitter delays it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_start_at: Option<Timestamp>,
    /// The number of scheduled runs with each verdict.
    pub counts: RunCounts,
    /// The current pause; null if the task is not paused.
    pub paused: Option<Pause>,
    /// Runs that a client requested and that have had no attempt yet.
    pub queued: Vec<QueuedRun>,
    /// Runs that are waiting for their next attempt.
    pub retrying: Vec<RetryingRun>,
    /// The at-most-once run that is in progress, if any.
    pub claimed: Option<ClaimedRun>,
    /// Long jobs that are running. Absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub running: Vec<crate::jobs::RunningJob>,
    /// The latest outcomes, oldest first.
    pub outcomes: Vec<O>,
    /// With the parameter `describe`: the schedule in plain language, sentence by sentence. The wording may change.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub schedule_text: Vec<String>,
}

flattened!(Task, definition);
flattened!(Task<TrackedOutcome>, definition);

named_enum! {
    /// `pending`: the task has runs left, or runs in progress. `finished`: every run has an outcome.
    pub enum TaskStatus {
        /// The task has runs left, or runs in progress. It may be paused.
        Pending = "pending",
        /// Every run has an outcome.
        Finished = "finished",
        _ => Unknown,
    }
}

/// The number of scheduled runs with each verdict.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RunCounts {
    /// Runs whose callback succeeded.
    pub delivered: u64,
    /// Runs whose attempts all failed.
    pub failed: u64,
    /// Runs without an attempt, or with an unknown result.
    pub skipped: u64,
    /// Runs that ended because the task was deleted, replaced or ended by its target.
    pub cancelled: u64,
}

/// The pause of a task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Pause {
    /// When the task was paused.
    pub at: Timestamp,
    /// When the task resumes automatically; null if it does not.
    pub until: Option<Timestamp>,
    /// The reason for the pause. May be empty.
    pub note: String,
}

/// A run that is waiting for its first attempt.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct QueuedRun {
    /// When the run was due.
    pub due_at: Timestamp,
    /// How the run was started.
    pub trigger: Trigger,
}

/// A run that is waiting for its next attempt.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RetryingRun {
    /// When the run was due.
    pub due_at: Timestamp,
    /// The run's number, as in its `xcron-run` header.
    pub run: u64,
    /// The number of attempts so far.
    pub attempts: u16,
    /// When the next attempt starts.
    pub retry_at: Timestamp,
    /// How the last attempt ended, such as `http_503` or `timeout`.
    pub reason: String,
    /// The details of a TLS, proxy or OAuth failure, such as `certificate_expired`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
    /// Whether any part of the last attempt may have left the node.
    pub sent: bool,
}

/// An at-most-once run that is in progress.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ClaimedRun {
    /// When the run was due.
    pub due_at: Timestamp,
    /// The run's number, as in its `xcron-run` header.
    pub run: u64,
    /// The number of attempts so far.
    pub attempts: u16,
}

/// The parameters of a read.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ReadQuery {
    /// How fresh the response must be. Defaults to `linearizable`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(example = &"stale")]
    pub consistency: Option<Consistency>,
    /// Add `schedule_text` in this language.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(example = &"en")]
    pub describe: Option<TextLanguage>,
}

/// The parameters of a create, a replace or an update.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct WriteQuery {
    /// Only validate the request, and explain when the task would run. Defaults to `false`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(example = true)]
    pub dry_run: Option<bool>,
}

/// Additional query parameters for replacing a task.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ReplaceQuery {
    /// Create the task even if its id is reserved by a deleted task. The revision continues from that task's. Defaults
    /// to `false`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(example = true)]
    pub revive: Option<bool>,
    /// Count `schedule.after` from now, even if the task is unchanged, running or finished. Defaults to `false`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(example = true)]
    pub restart: Option<bool>,
    /// With `restart`: the task is due at most this long after the first restart since its last run, such as `1h`.
    #[serde(skip_serializing_if = "Option::is_none")]
    // This parameter has no example, because it is invalid without `restart`.
    #[schemars(extend("examples" = []))]
    pub max_wait: Option<Duration>,
}

/// The response to a create, a replace or an update. A dry run has `text` and `next` instead of `revision`.
///
/// A client that knows which of the two it requested can read it as a `TaskRevision` or an `Explanation`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct WriteResponse {
    /// The task's id. Null only in a dry run of a task without one.
    pub id: Option<String>,
    /// The task's revision. Absent in a dry run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision: Option<u32>,
    /// Dry run only: what the task would do, sentence by sentence.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub text: Option<Vec<String>>,
    /// Dry run only: the next runs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next: Option<Vec<ScheduledRun>>,
    /// Remarks on the write. If the task is due in a burst that takes a second or more to send, a note says when the
    /// burst will end. A dry run also notes how upcoming clock changes affect the schedule.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
    /// In a dry run of a task with placeholders: the request of its next run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub request: Option<RenderedRequest>,
    /// In a dry run of a write to a task that exists: what would change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub diff: Option<TaskDiff>,
}

impl From<TaskRevision> for WriteResponse {
    fn from(TaskRevision { id, revision }: TaskRevision) -> Self {
        Self {
            id: Some(id),
            revision: Some(revision),
            ..Self::default()
        }
    }
}

impl From<Explanation> for WriteResponse {
    fn from(
        Explanation {
            id,
            text,
            next,
            notes,
            request,
            diff,
        }: Explanation,
    ) -> Self {
        Self {
            id,
            revision: None,
            text: Some(text),
            next: Some(next),
            notes,
            request,
            diff,
        }
    }
}

/// A task's id and revision after a write.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TaskRevision {
    /// The task's id.
    pub id: String,
    /// The version of the task's definition, starting at 1.
    pub revision: u32,
}

/// The response to a delete.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TaskDeleted {
    /// Always `true`.
    pub deleted: bool,
    /// Whether the callback was sent before the delete. Absent if the task was deleted while the cluster had to stay
    /// compatible with release 0.1.0: treat that as `maybe`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fired: Option<Fired>,
}

named_enum! {
    /// Whether a deleted task's callback was sent. Refers to the latest run that was due, or to the next run if none
    /// was. `no`: no request was sent, and none ever will be. `yes`: a response was recorded, whatever its status.
    /// `maybe`: a request may have been sent, and may still arrive.
    pub enum Fired {
        /// No request was sent, and none ever will be.
        No = "no",
        /// A response was recorded, whatever its status.
        Yes = "yes",
        /// A request may have been sent, and may still arrive.
        Maybe = "maybe",
    }
}

/// The record of a deleted task, which is kept until the task's id can be reused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct TaskDeletion {
    /// When the task was deleted.
    pub deleted_at: Timestamp,
    /// Whether the callback was sent before the delete. Absent if release 0.1.0 deleted the task.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fired: Option<Fired>,
}

impl TaskDeletion {
    /// Creates the record of a delete.
    pub fn new(deleted_at: Timestamp, fired: Option<Fired>) -> Self {
        Self { deleted_at, fired }
    }
}
