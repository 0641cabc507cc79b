//! Requests and responses of `/v1/clock`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::json::{Duration, Timestamp};

/// A node's wall clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ClockReading {
    /// The node's current time.
    pub now: Timestamp,
    /// Whether the node uses the test clock, which moves only when a client advances it.
    pub frozen: bool,
}

/// How far the test clock moves. Set exactly one of `by` and `to`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(deny_unknown_fields)]
pub struct AdvanceRequest {
    /// Advance the clock by this duration.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub by: Option<Duration>,
    /// Advance the clock to this time. Runs that are due exactly then are included.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub to: Option<Timestamp>,
    /// How long, in real time, the clock waits for each long job to report its result. Default: `10s`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wait: Option<Duration>,
}

/// One line of the streamed response to `POST /v1/clock/advance`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub enum AdvanceEvent {
    Attempt(ClockAttempt),
    /// The clock has finished advancing. Always the last line.
    Done {
        at: Timestamp,
    },
}

/// A callback attempt that the node made while the test clock advanced.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClockAttempt {
    pub at: Timestamp,
    pub namespace: String,
    pub task: String,
    pub fire_id: String,
    pub due_at: Timestamp,
    pub attempt: u16,
    /// The response's HTTP status. Absent if there was no response.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub status: Option<u16>,
}
