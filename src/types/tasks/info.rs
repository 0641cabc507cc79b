//! A stored task with all of its fields. New fields are added only here, because adding them to the released [`Task`]
//! would break programs that use it.

use std::borrow::Cow;

use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::de::{DeserializeOwned, Error};
use serde::{Deserialize, Serialize};

use crate::common::{MissingGroup, Page};
use crate::jobs::RunningJob;
use crate::json::{Timestamp, is_default};
use crate::task::{Outcome, TaskSpec};
use crate::tasks::{ClaimedRun, Health, Pause, QueuedRun, RetryingRun, RunCounts, Task, TaskStatus};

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

impl UnfinishedWork {
    /// The JSON names of this struct's fields. A request that replaces a task ignores them, as it does those in
    /// [`Task::READ_ONLY`].
    pub const FIELDS: &[&str] = &["overdue", "open_failures"];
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

/// Reuses the schema of `Task`, because generated clients know this object by that name. The OpenAPI document adds the
/// fields that `Task` lacks to that schema separately.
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
