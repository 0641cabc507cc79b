//! The results of a batch.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::problem::Problem;
use crate::tasks::Fired;

/// The response to a batch that was sent as a JSON array. An NDJSON batch gets one result on each line instead.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BatchResponse {
    /// One result for each item, in the order of the items.
    pub results: Vec<BatchResult>,
}

impl BatchResponse {
    /// Parses a batch response. This function is not generic, so it is compiled with this crate's optimisation level,
    /// and stays fast for an unoptimised caller.
    pub fn from_json(json: &[u8]) -> serde_json::Result<Self> {
        serde_json::from_slice(json)
    }
}

/// The result of one item of a batch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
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
