//! Requests and responses of `/v1/clock`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::json::{Duration, Timestamp};

/// A node's wall clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ClockReading {
    /// Its time.
    pub now: Timestamp,
    /// It is the test clock, which moves only when it is advanced.
    pub frozen: bool,
}

/// How far the test clock moves. Set exactly one of `by` and `to`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(deny_unknown_fields)]
pub struct AdvanceRequest {
    /// Move it by this long.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub by: Option<Duration>,
    /// Move it to this time. What is due exactly then runs too.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub to: Option<Timestamp>,
    /// How long each long job may hold the clock until it reports its result, in real time. Default: `10s`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wait: Option<Duration>,
}

/// A line of the response to an advance.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub enum AdvanceEvent {
    Attempt(ClockAttempt),
    /// The last line.
    Done {
        at: Timestamp,
    },
}

/// A request that the node has made on the way.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClockAttempt {
    pub at: Timestamp,
    pub namespace: String,
    pub task: String,
    pub fire_id: String,
    pub due_at: Timestamp,
    pub attempt: u16,
    /// Absent without a response.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub status: Option<u16>,
}
