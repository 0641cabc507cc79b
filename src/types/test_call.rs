//! The request and the response of `POST /v1/callbacks:test`.

use serde::{Deserialize, Serialize};

use crate::fires::{AttemptError, AttemptResponse};
use crate::v1::{self, same_schema};

pub use crate::tasks::compat::TestCallRequest;

/// A type of earlier releases. [`v1::TestCallResult`] is its successor, and describes the fields.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TestCallResult {
    pub delivered: bool,
    pub reason: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
    pub sent: bool,
    pub took_ms: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub response: Option<AttemptResponse>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<AttemptError>,
}

same_schema! {
    TestCallResult => v1::TestCallResult,
}
