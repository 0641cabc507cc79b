//! How a run ended.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::json::Timestamp;
use crate::named_enum;
use crate::task::stored::Trigger;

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

/// How a run ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Outcome {
    /// The `webhook-id` of the run's callbacks, or `null` if there was no attempt.
    pub fire_id: Option<String>,
    /// When the run was due.
    pub due_at: Timestamp,
    /// How the run was started. `result` is an `on_result` notification.
    pub trigger: Trigger,
    /// How many consecutive due times this outcome covers. More than 1 only for skipped runs.
    pub dues: u64,
    /// The final result.
    pub verdict: Verdict,
    /// The reason for the verdict, such as `http_200`, `timeout` or `misfire`.
    pub reason: String,
    /// The details of a TLS, proxy or OAuth failure, such as `certificate_expired`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
    /// The number of attempts.
    pub attempts: u16,
    /// The status of the last response, or `null` if there was none.
    pub http_status: Option<u16>,
    /// Whether any byte of the last attempt may have left the node.
    pub sent: bool,
    /// When the outcome became final.
    pub at: Timestamp,
    /// The revision of the task that ran.
    pub revision: u32,
}

/// The body of the request to `callback.on_result.url`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ResultNotification {
    /// The id of the task.
    pub task: String,
    /// The namespace of the task.
    pub namespace: String,
    #[serde(flatten)]
    pub outcome: Outcome,
}
