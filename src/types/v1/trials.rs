//! The requests that try a schedule or a callback without a task.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::json::Bounded;
use crate::v1::callback::Callback;
use crate::v1::declare::{ID_PATTERN, setters};
use crate::v1::schedule::Schedule;

/// A schedule to preview.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(deny_unknown_fields)]
#[non_exhaustive]
pub struct PreviewRequest {
    /// The schedule.
    pub schedule: Schedule,
    /// The number of runs to show. Defaults to 5.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub count: Option<Bounded<1, 1_000>>,
    /// The id that the task would have. It determines the jitter, and the value of `~` in a cron expression.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(pattern(ID_PATTERN))]
    pub id: Option<String>,
}

impl PreviewRequest {
    /// Asks for the next five runs of a schedule.
    pub fn new(schedule: Schedule) -> Self {
        Self {
            schedule,
            ..Self::default()
        }
    }

    setters! {
        with_id(id: String),
        with_count(count: Bounded<1, 1_000>),
    }
}

/// A callback to send once.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(deny_unknown_fields)]
#[non_exhaustive]
pub struct TestCallRequest {
    /// The request, as in a task. `on_result` is not notified.
    pub callback: Callback,
    /// The value of `xcron-task-id`. If a task has this id, `***` stands for its secret values. Default: `test`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(pattern(ID_PATTERN))]
    pub id: Option<String>,
    /// The schedule whose time zone and calendar the placeholders use. The due time is now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schedule: Option<Schedule>,
    /// The task's flow. Nothing is sent while that flow is paused. Default: the callback's target.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(pattern(ID_PATTERN))]
    pub flow: Option<String>,
}
