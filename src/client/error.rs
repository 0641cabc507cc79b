//! Why a request failed, and whether it may have had an effect.

use std::time::Duration;

use bytes::Bytes;
use http::StatusCode;
use serde::Deserialize;

use xcron_types::problem::{Code, Problem};
use xcron_types::text::escaped;

/// How many characters of an unexpected response are shown.
const EXCERPT_CHARS_MAX: usize = 200;

/// The cause of an error, from a transport or a decoder.
pub type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// The result of a request.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// A failed request, after all retries.
///
/// Only [`Unknown`](Self::Unknown) leaves open whether a write was applied.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The client or the request could not be built, for example because of an invalid endpoint or header.
    #[error("{0}")]
    Invalid(String),
    /// No node could be reached. The request had no effect.
    #[error("cannot reach {url}")]
    NotSent { url: String, source: BoxError },
    /// A node refused the request. It had no effect.
    #[error("{}", escaped(&problem.detail))]
    Rejected {
        problem: Box<Problem>,
        /// The response's `Retry-After` header.
        retry_after: Option<Duration>,
    },
    /// A write may or may not have been applied. To apply a write to a task exactly once, repeat it with the same
    /// `idempotency_key`.
    #[error("the outcome of the request is unknown")]
    Unknown {
        idempotency_key: Option<String>,
        /// The error of the last attempt.
        source: Box<Error>,
    },
    /// A read timed out, or its response was cut off or too large.
    #[error("no complete response from {url}")]
    NoResponse { url: String, source: BoxError },
    /// The response is neither the expected type nor a problem document (xcron's JSON error format). It may come from a
    /// proxy, or from another service.
    ///
    /// If `status` is a success, the request was applied.
    #[error("{}", describe(url, *status, body))]
    UnexpectedResponse {
        url: String,
        status: StatusCode,
        body: Bytes,
        /// Why a successful response could not be decoded.
        source: Option<serde_json::Error>,
    },
}

impl Error {
    /// Returns the problem document (the JSON error in the response), if a node refused the request.
    pub fn problem(&self) -> Option<&Problem> {
        match self {
            Self::Rejected { problem, .. } => Some(problem),
            _ => None,
        }
    }

    /// The stable code of the problem, such as [`Code::TaskNotFound`].
    pub fn code(&self) -> Option<&Code> {
        self.problem().map(|problem| &problem.code)
    }

    /// The HTTP status of a rejection or of an unexpected response.
    pub fn status(&self) -> Option<StatusCode> {
        match self {
            Self::Rejected { problem, .. } => StatusCode::from_u16(problem.status).ok(),
            Self::UnexpectedResponse { status, .. } => Some(*status),
            _ => None,
        }
    }

    /// Whether the response seems to come from a service other than xcron, because it has no error message in xcron's
    /// format.
    pub fn is_foreign(&self) -> bool {
        matches!(self, Self::UnexpectedResponse { body, .. } if message(body).is_none())
    }
}

/// Extracts the message from a JSON error that is not in xcron's usual format (`Problem`): `/readyz` responds with a
/// `reason` field, and unknown paths with a `message` field.
fn message(body: &[u8]) -> Option<String> {
    #[derive(Deserialize)]
    struct Fields {
        detail: Option<String>,
        message: Option<String>,
        reason: Option<String>,
    }
    let fields: Fields = serde_json::from_slice(body).ok()?;
    fields.detail.or(fields.message).or(fields.reason)
}

fn describe(url: &str, status: StatusCode, body: &[u8]) -> String {
    if let Some(message) = message(body)
        && !status.is_success()
    {
        return escaped(&message).into_owned();
    }

    let text = String::from_utf8_lossy(body);
    let line = text.trim().lines().next().unwrap_or_default();
    let excerpt: String = line.chars().take(EXCERPT_CHARS_MAX).collect();
    format!("unexpected response from {url}: {status}: {excerpt:?}")
}
