//! The responses to writes.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::problem::Problem;
use crate::tasks::Fired;
use crate::v1::status::Health;

/// A task's id and revision after a write.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct TaskRevision {
    /// The task's id.
    pub id: String,
    /// The version of the task's definition, starting at 1.
    pub revision: u32,
    /// Present if the same task already exists and has finished, so that it does not run again: `succeeded`, `failed` or
    /// `skipped`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub finished: Option<Health>,
    /// Effects on runs that you may not expect, in sentences. Omitted if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
}

impl TaskRevision {
    /// A response without notes.
    pub fn new(id: String, revision: u32) -> Self {
        Self {
            id,
            revision,
            finished: None,
            notes: Vec::new(),
        }
    }
}

/// The response to a delete.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct TaskDeleted {
    /// Always `true`.
    pub deleted: bool,
    /// Whether the callback was sent before the delete. Absent if that was not recorded: treat that as `maybe`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fired: Option<Fired>,
}

/// The response to a batch that was sent as a JSON array. An NDJSON batch gets one result on each line instead.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct BatchResponse {
    /// One result for each item, in the order of the items.
    pub results: Vec<BatchResult>,
}

/// The result of one item of a batch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct BatchResult {
    /// The item's position, starting at 0.
    pub index: u64,
    /// The HTTP status that the item would have had as a request of its own.
    pub status: u16,
    /// The task's id. Absent if the item was invalid.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    /// The task's revision, after a successful create.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision: Option<u32>,
    /// Present if the same task already exists and has finished, so that it does not run again: `succeeded`, `failed` or
    /// `skipped`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub finished: Option<Health>,
    /// `true` after a successful delete.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deleted: Option<bool>,
    /// After a successful delete: whether the callback was sent before the delete.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fired: Option<Fired>,
    /// If the task is due in a burst that takes a second or more to send, a note says when the burst will end. Only
    /// some items of a burst have the note.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
    /// Why the item failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub problem: Option<Problem>,
}

impl BatchResponse {
    /// Parses a batch response. This function is not generic, so it is compiled with this crate's optimisation level,
    /// and stays fast for an unoptimised caller.
    pub fn from_json(json: &[u8]) -> serde_json::Result<Self> {
        serde_json::from_slice(json)
    }
}
