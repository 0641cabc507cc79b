//! The notification that tells a task's `on_result` URL how a run has ended.

use schemars::{JsonSchema, Schema};
use serde::{Deserialize, Serialize};

use crate::v1::Outcome;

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
