//! The request and the response of `POST /v1/callbacks:test`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::fires::{AttemptError, AttemptResponse};

pub use crate::tasks::compat::TestCallRequest;

/// The result of a test call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TestCallResult {
    /// Whether the receiver's response would count as a success in a real run, or as accepting a long job.
    pub delivered: bool,
    /// How the attempt ended, such as `http_200` or `timeout`.
    pub reason: String,
    /// The details of a TLS, proxy or OAuth failure, or of a rejected response.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
    /// Whether any part of the request may have left the node.
    pub sent: bool,
    /// How long the attempt took, in milliseconds.
    pub took_ms: u64,
    /// The target's response.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub response: Option<AttemptResponse>,
    /// Why there was no response.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<AttemptError>,
}
