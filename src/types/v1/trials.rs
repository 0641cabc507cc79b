//! The requests that try a schedule or a callback without a task, and the result of a test call.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::json::Bounded;
use crate::v1::callback::Callback;
use crate::v1::declare::{ID_PATTERN, setters};
use crate::v1::period::PeriodPolicy;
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
    /// Runs the task once for each hour, day, business day, week or month.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub period: Option<PeriodPolicy>,
}

impl TestCallRequest {
    /// A test of this callback, with the defaults for everything else.
    pub fn new(callback: Callback) -> Self {
        Self {
            callback,
            ..Self::default()
        }
    }
}

/// The result of a test call.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct TestCallResult {
    /// Whether the receiver's response would count as a success in a real run, or as accepting a long job.
    pub delivered: bool,
    /// How the attempt ended, such as `http_200` or `timeout`.
    pub reason: String,
    /// The details of a TLS, proxy or OAuth failure, or of a rejected response.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
    /// Whether any part of the request may have left the node.
    pub sent: bool,
    /// How long the attempt took, in milliseconds.
    pub took_ms: u64,
    /// The target's response.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub response: Option<AttemptResponse>,
    /// Why there was no response.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<AttemptError>,
}

/// A target's response, with secrets replaced by `***`. The body is shown only to a token with the scope `write`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct AttemptResponse {
    /// The HTTP status.
    pub status: u16,
    /// The `content-type` header, if there was one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub content_type: Option<String>,
    /// The first 1 KiB of the body, if it is UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub body: Option<String>,
    /// The first 1 KiB of the body in base64, if the body is not UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub body_base64: Option<String>,
    /// Whether the body was longer than what is kept. Nothing is kept of a compressed body.
    pub truncated: bool,
}

/// Why an attempt got no response.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct AttemptError {
    /// The error message. Shown only with the scope `write`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    /// The address that was tried, such as `192.0.2.1:443`. Several are separated by commas. Absent if the host name
    /// did not resolve.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
}
