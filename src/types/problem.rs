//! The error responses of `/v1`: problem documents (RFC 9457) with a stable `code`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use code::Code;

mod code;

/// The media type of a problem document.
pub const MEDIA_TYPE: &str = "application/problem+json";

/// Why a request failed. Branch on `code`, `certainty` and `retry`, not on the text.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(from = "ReceivedProblem")]
pub struct Problem {
    /// The path of a page that explains this problem.
    #[serde(rename = "type")]
    pub kind: String,
    /// A short summary of the code.
    pub title: String,
    /// The HTTP status.
    pub status: u16,
    /// The kind of problem. Codes are stable, but more may be added.
    pub code: Code,
    /// A description of the problem and how to fix it. The wording may change.
    pub detail: String,
    /// `not_done`: the request had no effect. `unknown`: it may have had one.
    pub certainty: Certainty,
    /// `never`: only a changed request can succeed. `same_request`: retry now, with the same `Idempotency-Key`. `after`: retry later.
    pub retry: Retry,
    /// The invalid fields of the request. Only the first one is reported.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub errors: Vec<FieldError>,
}

/// Whether a failed request may have had an effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Certainty {
    /// The request had no effect.
    NotDone,
    /// The request may have had an effect.
    Unknown,
}

/// Whether the same request can succeed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "RetryAdvice")]
pub enum Retry {
    /// Only a changed request can succeed.
    Never,
    /// Retry now, with the same `Idempotency-Key`.
    SameRequest,
    /// Retry after `Retry-After`, or after a backoff.
    After,
}

/// An invalid field of a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FieldError {
    /// The field, as a JSON pointer such as `/callback/url`.
    pub pointer: String,
    /// Why the field is invalid.
    pub detail: String,
    /// The pointer of the field that was probably meant.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hint: Option<String>,
}

/// A problem document as a client reads it. It needs only `status` and `code`, from which the advice follows, so that a
/// stand-in for a node can send a short one.
#[derive(Deserialize, JsonSchema)]
struct ReceivedProblem {
    #[serde(rename = "type", default)]
    kind: String,
    #[serde(default)]
    title: String,
    status: u16,
    code: Code,
    #[serde(default)]
    detail: String,
    certainty: Option<Certainty>,
    retry: Option<Retry>,
    #[serde(default)]
    errors: Vec<FieldError>,
}

impl From<ReceivedProblem> for Problem {
    fn from(sent: ReceivedProblem) -> Self {
        Self {
            certainty: sent.certainty.unwrap_or(Certainty::of(sent.status)),
            retry: sent.retry.unwrap_or(Retry::of(sent.status, &sent.code)),
            kind: sent.kind,
            title: sent.title,
            status: sent.status,
            code: sent.code,
            detail: sent.detail,
            errors: sent.errors,
        }
    }
}

impl Problem {
    /// Creates a problem document whose status, title and retry advice follow from `code`.
    pub fn new(code: Code, detail: impl Into<String>) -> Self {
        let status = code.status();
        Self {
            kind: format!("/problems/{code}"),
            title: code.title().to_owned(),
            status,
            detail: detail.into(),
            certainty: Certainty::of(status),
            retry: Retry::of(status, &code),
            code,
            errors: Vec::new(),
        }
    }
}

impl Certainty {
    fn of(status: u16) -> Self {
        if status == 504 { Self::Unknown } else { Self::NotDone }
    }
}

impl Retry {
    fn of(status: u16, code: &Code) -> Self {
        match (status, code) {
            (408 | 504, _) => Self::SameRequest,
            (429 | 503 | 507, _) | (_, Code::Firing) => Self::After,
            _ => Self::Never,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_problem_survives_a_round_trip() {
        for code in Code::ALL {
            let problem = Problem::new(code.clone(), "why");
            let json = serde_json::to_string(&problem).expect("it encodes");
            assert_eq!(serde_json::from_str::<Problem>(&json).expect("it decodes"), problem);
        }
    }

    #[test]
    fn an_unknown_code_keeps_its_name() {
        let problem: Problem =
            serde_json::from_str(r#"{"status":409,"code":"brand_new","more":1}"#).expect("a problem");
        assert_eq!(problem.code, Code::Other("brand_new".to_owned()));
        assert_eq!(serde_json::to_value(&problem).expect("it encodes")["code"], "brand_new");
    }

    #[test]
    fn missing_advice_follows_from_the_status() {
        let problem: Problem = serde_json::from_str(r#"{"status":504,"code":"unknown"}"#).expect("a problem");
        assert_eq!(
            (problem.certainty, problem.retry),
            (Certainty::Unknown, Retry::SameRequest)
        );
    }
}
