//! The requests that pause and reschedule a task.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::json::{Duration, Timestamp};
use crate::limits::NOTE_CHARS_MAX;
use crate::v1::declare::setters;

/// Pauses a task.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(deny_unknown_fields)]
#[non_exhaustive]
pub struct PauseRequest {
    /// When the task resumes automatically. By default it stays paused until it is resumed, or until its current pause ends.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until: Option<Timestamp>,
    /// The reason for the pause.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = NOTE_CHARS_MAX))]
    pub note: Option<String>,
}

impl PauseRequest {
    setters! {
        with_until(until: Timestamp),
        with_note(note: String),
    }
}

/// Reschedules the next run. Exactly one field is required.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(deny_unknown_fields)]
#[non_exhaustive]
pub struct TouchRequest {
    /// The new time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub at: Option<Timestamp>,
    /// The new time, as a delay from now.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after: Option<Duration>,
}

impl TouchRequest {
    setters! {
        with_at(at: Timestamp),
        with_after(after: Duration),
    }
}
