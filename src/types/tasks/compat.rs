//! The requests and responses about tasks in releases up to 0.4.0, which never gain a field. New code uses [`crate::v1`].

use std::borrow::Cow;
use std::collections::BTreeMap;

use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::de::{DeserializeOwned, Error};
use serde::{Deserialize, Serialize};

use crate::common::{MissingGroup, Page};
use crate::failures::TrackedOutcome;
use crate::flattened;
use crate::json::Timestamp;
use crate::problem::Problem;
use crate::task::stored::{Health, TaskStatus};
use crate::task::{Callback, Definition, Outcome, Schedule, TaskSpec, Trigger};
use crate::tasks::status::Fired;
use crate::v1::{self, UnfinishedWork, records, same_schema};

/// A task with its definition, its state and its latest outcomes.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(remote = "Self")]
#[schemars(!remote)]
#[schemars(rename = "Task")]
pub struct Task<O = Outcome> {
    pub id: String,
    pub namespace: String,
    pub revision: u32,
    pub status: TaskStatus,
    #[serde(default = "Health::unknown")]
    #[schemars(!default)]
    pub health: Health,
    #[serde(default)]
    #[schemars(!default)]
    pub consecutive_failures: u32,
    #[serde(flatten, skip_deserializing)]
    #[schemars(!skip_deserializing)]
    pub definition: Definition,
    pub created_at: Timestamp,
    pub next_due_at: Option<Timestamp>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_start_at: Option<Timestamp>,
    pub counts: RunCounts,
    pub paused: Option<Pause>,
    pub queued: Vec<QueuedRun>,
    pub retrying: Vec<RetryingRun>,
    pub claimed: Option<ClaimedRun>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub running: Vec<RunningJob>,
    pub outcomes: Vec<O>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub schedule_text: Vec<String>,
}

flattened!(Task, definition);
flattened!(Task<TrackedOutcome>, definition);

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

records! {
    #[derive(Copy, Default, Eq, Deserialize)]
    pub struct RunCounts {
        pub delivered: u64,
        pub failed: u64,
        pub skipped: u64,
        pub cancelled: u64,
    }

    #[derive(Eq, Deserialize)]
    pub struct Pause {
        pub at: Timestamp,
        pub until: Option<Timestamp>,
        pub note: String,
    }

    #[derive(Eq, Deserialize)]
    pub struct QueuedRun {
        pub due_at: Timestamp,
        pub trigger: Trigger,
    }

    #[derive(Eq, Deserialize)]
    pub struct RetryingRun {
        pub due_at: Timestamp,
        pub run: u64,
        pub attempts: u16,
        pub retry_at: Timestamp,
        pub reason: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub cause: Option<String>,
        pub sent: bool,
    }

    #[derive(Eq, Deserialize)]
    pub struct ClaimedRun {
        pub due_at: Timestamp,
        pub run: u64,
        pub attempts: u16,
    }

    #[derive(Deserialize)]
    pub struct RunningJob {
        pub fire_id: String,
        pub due_at: Timestamp,
        pub trigger: Trigger,
        pub run: u64,
        pub attempts: u16,
        pub accepted_at: Timestamp,
        pub heartbeat_at: Option<Timestamp>,
        pub deadline: Timestamp,
        pub progress: Option<f64>,
        pub message: Option<String>,
    }

    #[derive(Eq, Deserialize)]
    pub struct TaskRevision {
        pub id: String,
        pub revision: u32,
    }

    #[derive(Copy, Eq, Deserialize)]
    pub struct TaskDeleted {
        pub deleted: bool,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub fired: Option<Fired>,
    }

    #[derive(Eq, Deserialize)]
    pub struct BatchResponse {
        pub results: Vec<BatchResult>,
    }

    #[derive(Eq, Deserialize)]
    pub struct BatchResult {
        pub index: u64,
        pub status: u16,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub id: Option<String>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub revision: Option<u32>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub deleted: Option<bool>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub fired: Option<Fired>,
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        pub notes: Vec<String>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub problem: Option<Problem>,
    }

    #[derive(Default, Eq, Deserialize)]
    pub struct TaskCounts {
        pub total: u64,
        pub health: BTreeMap<String, u64>,
        pub more: bool,
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        pub incomplete: Vec<MissingGroup>,
    }

    #[derive(Default, Deserialize)]
    pub struct TaskPage {
        pub tasks: Vec<Task>,
        pub next_page_token: Option<String>,
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        pub incomplete: Vec<MissingGroup>,
    }

    #[derive(Default, Deserialize)]
    pub struct TestCallRequest {
        pub callback: Callback,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub id: Option<String>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub schedule: Option<Schedule>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub flow: Option<String>,
    }
}

same_schema! {
    RunCounts => v1::RunCounts,
    Pause => v1::Pause,
    QueuedRun => v1::QueuedRun,
    RetryingRun => v1::RetryingRun,
    ClaimedRun => v1::ClaimedRun,
    RunningJob => v1::RunningJob,
    TaskRevision => v1::TaskRevision,
    TaskDeleted => v1::TaskDeleted,
    BatchResponse => v1::BatchResponse,
    BatchResult => v1::BatchResult,
    TaskCounts => v1::TaskCounts,
    TaskPage => v1::TaskPage,
    TestCallRequest => v1::TestCallRequest,
}

impl BatchResponse {
    /// Parses a batch response. This function is not generic, so it is compiled with this crate's optimisation level,
    /// and stays fast for an unoptimised caller.
    pub fn from_json(json: &[u8]) -> serde_json::Result<Self> {
        serde_json::from_slice(json)
    }
}

impl Page for TaskPage {
    type Item = Task;

    fn next_page_token(&self) -> Option<&str> {
        self.next_page_token.as_deref()
    }

    fn incomplete(&self) -> &[MissingGroup] {
        &self.incomplete
    }

    fn into_items(self) -> Vec<Task> {
        self.tasks
    }
}

impl From<TaskRevision> for v1::TaskRevision {
    fn from(TaskRevision { id, revision }: TaskRevision) -> Self {
        Self {
            id,
            revision,
            ..Self::default()
        }
    }
}

/// Declares [`TaskInfo`] with these fields of [`Task`], and the conversion between the two.
macro_rules! task_info {
    ($($(#[$meta:meta])* $field:ident: $type:ty,)*) => {
        /// A task with its complete definition, its state and its latest outcomes.
        #[derive(Clone, Debug, PartialEq, Serialize)]
        #[non_exhaustive]
        pub struct TaskInfo<O = Outcome> {
            $(
                #[doc = concat!("See [`Task::", stringify!($field), "`].")]
                $(#[$meta])*
                pub $field: $type,
            )*
            /// The task's overdue work and open failures, as the health report counts them.
            #[serde(flatten)]
            pub unfinished: UnfinishedWork,
        }

        impl<O> From<Task<O>> for TaskInfo<O> {
            fn from(task: Task<O>) -> Self {
                Self { $($field: task.$field.into(),)* unfinished: UnfinishedWork::default() }
            }
        }
    };
}

task_info! {
    id: String,
    namespace: String,
    revision: u32,
    status: TaskStatus,
    health: Health,
    consecutive_failures: u32,
    #[serde(flatten)]
    definition: TaskSpec,
    created_at: Timestamp,
    next_due_at: Option<Timestamp>,
    #[serde(skip_serializing_if = "Option::is_none")]
    next_start_at: Option<Timestamp>,
    counts: RunCounts,
    paused: Option<Pause>,
    queued: Vec<QueuedRun>,
    retrying: Vec<RetryingRun>,
    claimed: Option<ClaimedRun>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    running: Vec<RunningJob>,
    outcomes: Vec<O>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    schedule_text: Vec<String>,
}

impl<O> TaskInfo<O> {
    /// When the next run starts: its due time, plus any jitter.
    pub fn next_start(&self) -> Option<Timestamp> {
        self.next_start_at.or(self.next_due_at)
    }
}

/// Written by hand because serde's `flatten` cannot read the raw JSON of a callback's body.
impl<'de, O> Deserialize<'de> for TaskInfo<O>
where
    Task<O>: DeserializeOwned,
{
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let json = Box::<serde_json::value::RawValue>::deserialize(deserializer)?;
        let task: Task<O> = serde_json::from_str(json.get()).map_err(Error::custom)?;
        Ok(Self {
            definition: TaskSpec::deserialize(&*json).map_err(Error::custom)?.without_state(),
            unfinished: UnfinishedWork::deserialize(&*json).map_err(Error::custom)?,
            ..task.into()
        })
    }
}

/// Reuses the schema of `Task`, because generated clients know this object by that name.
impl<O: JsonSchema> JsonSchema for TaskInfo<O> {
    fn schema_name() -> Cow<'static, str> {
        Task::<O>::schema_name()
    }

    fn schema_id() -> Cow<'static, str> {
        Task::<O>::schema_id()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        Task::<O>::json_schema(generator)
    }
}

/// A page of tasks with all of their fields.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[non_exhaustive]
pub struct TaskInfoPage {
    /// The tasks.
    pub tasks: Vec<TaskInfo>,
    /// The `page_token` of the next page; `None` on the last one.
    pub next_page_token: Option<String>,
    /// The groups whose tasks are missing from this page.
    #[serde(default)]
    pub incomplete: Vec<MissingGroup>,
}

impl Page for TaskInfoPage {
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
