//! A stored task with its state, and lists of tasks.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::de::Error;
use serde::{Deserialize, Serialize};

use crate::common::{MissingGroup, Page};
use crate::json::{Timestamp, is_default};
use crate::v1::definition::{DefinitionSchema, TaskSpec};
use crate::v1::outcome::{Outcome, RunState, Trigger};
use crate::v1::status::{Health, TaskStatus};

/// A task with its definition, its state and its latest outcomes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(remote = "Self")]
#[schemars(!remote)]
#[schemars(rename = "Task")]
#[non_exhaustive]
pub struct TaskInfo {
    /// The task's id, unique in its namespace.
    pub id: String,
    /// The task's namespace.
    pub namespace: String,
    /// The version of the definition, starting at 1.
    pub revision: u32,
    /// Whether the task has runs left.
    pub status: TaskStatus,
    /// How the task is doing.
    pub health: Health,
    /// How many of the latest runs have failed in a row. Skipped and cancelled runs neither count nor reset it.
    pub consecutive_failures: u32,
    /// The definition. Secret values are hidden.
    #[serde(flatten, skip_deserializing)]
    #[schemars(!skip_deserializing, with = "DefinitionSchema")]
    pub definition: TaskSpec,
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
    pub running: Vec<RunningJob>,
    /// The latest outcomes, oldest first.
    pub outcomes: Vec<Outcome>,
    /// With the parameter `describe`: the schedule in plain language, sentence by sentence. The wording may change.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub schedule_text: Vec<String>,
    /// The task's overdue work and open failures, as the health report counts them.
    #[serde(flatten, skip_deserializing)]
    #[schemars(!skip_deserializing)]
    pub unfinished: UnfinishedWork,
}

impl TaskInfo {
    /// The JSON fields that only a node sets: all except the definition and the namespace. A `PUT` of an edited response
    /// ignores them.
    pub const READ_ONLY: &[&str] = &[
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
        "overdue",
        "open_failures",
    ];

    /// When the next run starts: its due time, plus any jitter. Task lists with `order=due` are sorted by this time.
    pub fn next_start(&self) -> Option<Timestamp> {
        self.next_start_at.or(self.next_due_at)
    }

    /// The state of the task's latest run, if it says more than `health`, which follows only from verdicts. For
    /// example, a task whose failure a person has resolved still has the health `failed`.
    pub fn state_beyond_health(&self) -> Option<RunState> {
        let mut runs = self.outcomes.iter().filter(|run| run.trigger != Trigger::Result);
        let state = runs.next_back()?.state?;

        let has_ended_badly = matches!(self.health, Health::Failing | Health::Failed | Health::Skipped);
        let says_more = match state {
            RunState::Stopping => self.health != Health::Running,
            RunState::InDoubt => has_ended_badly,
            _ => state.is_settled() && has_ended_badly && self.unfinished == UnfinishedWork::default(),
        };
        says_more.then_some(state)
    }
}

impl Serialize for TaskInfo {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        Self::serialize(self, serializer)
    }
}

/// Reads the flattened parts separately, because serde's `flatten` cannot read the raw JSON of a callback's body.
impl<'de> Deserialize<'de> for TaskInfo {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let json = Box::<serde_json::value::RawValue>::deserialize(deserializer)?;

        let mut task = Self::deserialize(&*json).map_err(Error::custom)?;
        task.definition = TaskSpec::deserialize(&*json).map_err(Error::custom)?.without_state();
        task.definition.read_from.id = Some(task.id.as_str().into());
        task.definition.read_from.revision = task.revision;
        task.unfinished = UnfinishedWork::deserialize(&*json).map_err(Error::custom)?;
        Ok(task)
    }
}

/// The work of one task that needs a person's attention.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct UnfinishedWork {
    /// The number of the task's runs or periods that are overdue. Omitted if there are none.
    #[serde(default, skip_serializing_if = "is_default")]
    pub overdue: u64,
    /// The number of the task's open failures: failed runs whose work is not done, and that nobody has resolved.
    /// Omitted if there are none.
    #[serde(default, skip_serializing_if = "is_default")]
    pub open_failures: u64,
}

/// The number of scheduled runs with each verdict.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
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
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Pause {
    /// When the task was paused.
    pub at: Timestamp,
    /// When the task resumes automatically; null if it does not.
    pub until: Option<Timestamp>,
    /// The reason for the pause. May be empty.
    pub note: String,
}

/// A run that is waiting for its first attempt.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct QueuedRun {
    /// When the run was due.
    pub due_at: Timestamp,
    /// How the run was started.
    pub trigger: Trigger,
}

/// A run that is waiting for its next attempt.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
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
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct ClaimedRun {
    /// When the run was due.
    pub due_at: Timestamp,
    /// The run's number, as in its `xcron-run` header.
    pub run: u64,
    /// The number of attempts so far.
    pub attempts: u16,
}

/// A run whose job a receiver has accepted, and that has no outcome yet.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct RunningJob {
    /// The run's `webhook-id`.
    pub fire_id: String,
    /// When the run was due.
    pub due_at: Timestamp,
    /// How the run was started.
    pub trigger: Trigger,
    /// The run's number, as in its `xcron-run` header.
    pub run: u64,
    /// The number of attempts so far.
    pub attempts: u16,
    /// When the receiver accepted the job.
    pub accepted_at: Timestamp,
    /// When the last stored heartbeat arrived; null if there was none.
    pub heartbeat_at: Option<Timestamp>,
    /// When the job times out.
    pub deadline: Timestamp,
    /// The last reported progress, from 0 to 1; null if there was none.
    pub progress: Option<f64>,
    /// The start of the last reported message; null if there was none, or the token lacks the scope `write`.
    pub message: Option<String>,
}

/// How many tasks match a filter.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct TaskCounts {
    /// The number of tasks.
    pub total: u64,
    /// The number of matching tasks for each `health` value that occurs.
    pub health: BTreeMap<String, u64>,
    /// Whether the numbers are lower bounds, because the count stopped at its limit.
    pub more: bool,
    /// The groups whose tasks are not counted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub incomplete: Vec<MissingGroup>,
}

/// A page of tasks.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct TaskPage {
    /// The tasks.
    pub tasks: Vec<TaskInfo>,
    /// The `page_token` of the next page; null on the last one.
    pub next_page_token: Option<String>,
    /// The groups whose tasks are missing from this page.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub incomplete: Vec<MissingGroup>,
}

impl Page for TaskPage {
    type Item = TaskInfo;

    fn next_page_token(&self) -> Option<&str> {
        self.next_page_token.as_deref()
    }

    fn incomplete(&self) -> &[MissingGroup] {
        &self.incomplete
    }

    fn into_items(self) -> Vec<TaskInfo> {
        self.tasks
    }
}
