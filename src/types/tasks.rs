//! Requests and responses of `/v1/tasks`. The definition of a task is in [`crate::v1`].

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::common::Consistency;
use crate::explain::TextLanguage;
use crate::json::{Duration, Timestamp};

mod actions;
mod list;
mod status;

#[cfg(test)]
mod tests;

pub use actions::{BackfillRequest, BackfillResponse, DateOrTime, EmptyRequest, RunTaskResponse, StartedRun};
pub use list::{CountQuery, Filter, KindFilter, ListDetails, ListOrder};
pub use status::Fired;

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
    /// Count `schedule.after` from now, even if the task is unchanged, running or finished. A task that is written back
    /// may also have `schedule.at`. Defaults to `false`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(example = true)]
    pub restart: Option<bool>,
    /// With `restart`: the task is due at most this long after the first restart since its last run, such as `1h`.
    #[serde(skip_serializing_if = "Option::is_none")]
    // This parameter has no example, because it is invalid without `restart`.
    #[schemars(extend("examples" = []))]
    pub max_wait: Option<Duration>,
}

/// An additional query parameter for updating a task.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct UpdateQuery {
    /// Allow a new run of a timer that was or may have been sent, and count `schedule.after` from now. Defaults to
    /// `false`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(example = false)]
    pub restart: Option<bool>,
}

/// The record of a deleted task, which is kept until the task's id can be reused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct TaskDeletion {
    /// When the task was deleted.
    pub deleted_at: Timestamp,
    /// Whether the callback was sent before the delete. Absent if that was not recorded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fired: Option<Fired>,
}

impl TaskDeletion {
    /// Creates the record of a delete.
    pub fn new(deleted_at: Timestamp, fired: Option<Fired>) -> Self {
        Self { deleted_at, fired }
    }
}
