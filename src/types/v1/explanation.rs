//! Explanations of tasks and of dry runs, and previews of schedules.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::json::{RawJson, Timestamp};

/// When a task runs, what it is waiting for, and how its latest runs ended.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Explanation {
    /// The task's id. Null only in a dry run of a task without one.
    pub id: Option<String>,
    /// The explanation, sentence by sentence. The wording may change.
    pub text: Vec<String>,
    /// The next runs.
    pub next: Vec<ScheduledRun>,
    /// Warnings about clock changes that affect the schedule, and about settings that are often misunderstood.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
    /// In a dry run of a task with placeholders: the request of its next run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub request: Option<RenderedRequest>,
    /// In a dry run of a write to a task that exists: what would change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub diff: Option<TaskDiff>,
}

/// How a write would change a task.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct TaskDiff {
    /// The task's current revision. Send it as `If-Match` to apply exactly the previewed change.
    pub revision: u32,
    /// The fields that would change, including secrets. Empty if the write would change nothing.
    pub changes: Vec<FieldChange>,
}

/// One value that a write would change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct FieldChange {
    /// The field's path, such as `schedule.cron`.
    pub field: String,
    /// The stored value; absent if there is none. A secret is `***`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<RawJson>,
    /// The new value; absent if there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<RawJson>,
}

impl FieldChange {
    /// The change of the field at this path.
    pub fn new(field: String, from: Option<RawJson>, to: Option<RawJson>) -> Self {
        Self { field, from, to }
    }
}

/// A callback with its placeholders replaced. Secret values are hidden.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct RenderedRequest {
    /// The URL.
    pub url: String,
    /// The task's own headers.
    pub headers: BTreeMap<String, String>,
    /// The body as text; absent if the task has `body_base64`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub body: Option<String>,
}

/// A schedule in plain language, with its next runs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Preview {
    /// The description. The wording may change.
    pub text: String,
    /// The next runs.
    pub next: Vec<ScheduledRun>,
    /// Warnings about clock changes that affect the schedule, and about settings that are often misunderstood.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
}

/// An upcoming run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct ScheduledRun {
    /// The scheduled time.
    pub at: Timestamp,
    /// The scheduled time in the zone of the cron expression, such as `2026-03-31 09:00:00 +02:00 Tue`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub local: Option<String>,
    /// When the run starts, if jitter delays it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub starts_at: Option<Timestamp>,
}
