//! The edits that a recurring task remembers, and the request that puts an earlier revision back.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::json::Timestamp;
use crate::v1::FieldChange;

/// The revisions that a task remembers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct RevisionList {
    /// The task's present revision.
    pub current: u32,
    /// Newest first: the last 20 edits, and the revisions that they replaced. Empty if no edit is remembered.
    pub revisions: Vec<RevisionInfo>,
}

/// One revision of a task, with the edit that made it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct RevisionInfo {
    /// The revision's number.
    pub revision: u32,
    /// When the edit was made. Absent if the revision did not come from a remembered edit, like the first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at: Option<Timestamp>,
    /// The name of the token that made the edit, as in the audit log.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub who: Option<String>,
    /// The edit's note.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
    /// The revision that the edit put back, if it was a rollback.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollback_to: Option<u32>,
    /// The fields that the edit changed. A long value is cut, and shown as a string that ends with `...`.
    pub changes: Vec<FieldChange>,
    /// The number of further changes, for which there was no room.
    pub omitted_changes: u32,
    /// Whether the definition is still kept for a rollback. A large task keeps fewer definitions than edits.
    pub kept: bool,
}

/// A request to put an earlier revision back.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(deny_unknown_fields)]
#[non_exhaustive]
pub struct RollbackRequest {
    /// The revision whose definition the task gets.
    pub revision: u32,
}
