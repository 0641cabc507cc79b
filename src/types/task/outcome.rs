//! How a run ended.

use schemars::{JsonSchema, Schema};
use serde::{Deserialize, Serialize};

use crate::named_enum;
use crate::v1::Outcome;

// Variants are stored by position, so add new ones only at the end.
named_enum! {
    /// The final result of a run.
    pub enum Verdict {
        /// The target responded with a success status.
        Delivered = "delivered",
        /// Every attempt failed, or the receiver refused further runs, as with a 410 response.
        Failed = "failed",
        /// There was no attempt, or its result is unknown. The reason says which.
        Skipped = "skipped",
        /// The run was still unfinished when its task was deleted, replaced, or ended at the receiver's request.
        Cancelled = "cancelled",
    }
}

/// The body of the request to `callback.on_result.url`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(transform = without_later_state)]
#[non_exhaustive]
pub struct ResultNotification {
    /// The id of the task.
    pub task: String,
    /// The namespace of the task.
    pub namespace: String,
    #[serde(flatten)]
    pub outcome: Outcome,
}

impl ResultNotification {
    /// The notification of an outcome of this task.
    pub fn new(task: String, namespace: String, outcome: Outcome) -> Self {
        Self {
            task,
            namespace,
            outcome,
        }
    }
}

/// Removes the fields that tell what became of a failure. A notification is composed when the run ends, so it never has
/// them.
fn without_later_state(schema: &mut Schema) {
    if let Some(serde_json::Value::Object(fields)) = schema.get_mut("properties") {
        for name in ["open", "redriving", "in_doubt", "stopping", "resolution"] {
            fields.remove(name);
        }
    }
}
