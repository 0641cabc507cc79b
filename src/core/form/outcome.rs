//! Writes the outcome of a fire as JSON: for the API, and for the call to `on_result`.

use std::borrow::Cow;

use schemars::JsonSchema;
use serde::Serialize;

use crate::task::Outcome;
use xcron_types::id::TaskKey;
use xcron_types::instant::rfc3339_ms;

/// The final result of a fire.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Outcome")]
pub struct OutcomeForm {
    /// The `webhook-id` of its callbacks; null if there was no attempt.
    fire_id: Option<String>,
    due_at: String,
    /// What started the fire: `schedule`, `manual` (`/run`), `backfill`, `redrive`, or `result` (a call to `on_result`).
    trigger: &'static str,
    /// The number of consecutive due times that this outcome stands for.
    dues: u64,
    #[schemars(extend("enum" = ["delivered", "failed", "skipped", "cancelled"]))]
    verdict: &'static str,
    /// Why, such as `http_200`, `timeout` or `misfire`.
    reason: Cow<'static, str>,
    /// What was wrong with TLS, the proxy or the OAuth token, such as `certificate_expired`.
    #[serde(skip_serializing_if = "Option::is_none")]
    cause: Option<&'static str>,
    attempts: u16,
    /// The status of the last answer.
    http_status: Option<u16>,
    /// Whether a byte of the last attempt may have left the node.
    #[serde(rename = "sent")]
    is_sent: bool,
    /// When it became final.
    at: String,
    /// The revision of the task that was fired.
    revision: u32,
}

impl OutcomeForm {
    /// An outcome of the task with this key.
    pub fn new(outcome: &Outcome, task: TaskKey) -> Self {
        let fire_id = outcome.fire.id(task, outcome.revision);
        Self {
            fire_id: (outcome.attempts > 0).then(|| fire_id.to_string()),
            due_at: rfc3339_ms(outcome.fire.due_ms),
            trigger: outcome.fire.trigger.name(),
            dues: outcome.count,
            verdict: outcome.verdict.name(),
            reason: outcome.reason.name(),
            cause: outcome.reason.cause(),
            attempts: outcome.attempts,
            http_status: outcome.http_status(),
            is_sent: outcome.is_sent,
            at: rfc3339_ms(outcome.at_ms),
            revision: outcome.revision,
        }
    }
}
