//! What an import tells a cluster besides definitions.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::json::Timestamp;

/// Where an exported task was in its schedule.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(deny_unknown_fields)]
#[non_exhaustive]
pub struct TaskPosition {
    /// Its next run. The schedule goes on after it.
    pub next_due_at: Timestamp,
    /// The first restart of a debounce timer, from which `max_wait` counts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restarts_since: Option<Timestamp>,
}

impl TaskPosition {
    /// With all of its fields.
    pub fn new(next_due_at: Timestamp, restarts_since: Option<Timestamp>) -> Self {
        Self {
            next_due_at,
            restarts_since,
        }
    }
}

/// The result of raising the generations.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct RaisedGenerations {
    /// Every callback from now on has at least this `xcron-generation`.
    pub generation: u64,
}
