//! The error answers of `/v1`: problem documents (RFC 9457) with a stable `code`. `problem/codes.rs` has all of them.

use axum::response::Response;
use hyper::StatusCode;
use hyper::header::{CONTENT_TYPE, HeaderValue, RETRY_AFTER};
use schemars::JsonSchema;
use serde::Serialize;

use crate::compat::envelope::respond;
use crate::http::error::{ApiError, Kind, WrongField};
use codes::Code;

pub(crate) mod codes;

/// The media type of a problem document.
pub(crate) const PROBLEM_TYPE: &str = "application/problem+json";

/// Why a request was refused. Decide by `code`, `certainty` and `retry`.
#[derive(Serialize, JsonSchema)]
pub(crate) struct Problem<'a> {
    /// The path of a page about this problem.
    #[serde(rename = "type")]
    kind: String,
    title: &'a str,
    /// The HTTP status.
    pub(crate) status: u16,
    /// Stable: the kind of problem.
    pub(crate) code: &'a str,
    /// What was wrong, and what to do. Its wording may change.
    detail: &'a str,
    /// `not_done`: the request had no effect. `unknown`: it may have had one.
    #[schemars(extend("enum" = ["not_done", "unknown"]))]
    certainty: &'static str,
    /// `never`: only a changed request can succeed. `same_request`: send it again at once, with the same `Idempotency-Key`.
    /// `after`: send it again later.
    #[schemars(extend("enum" = ["never", "same_request", "after"]))]
    retry: &'static str,
    /// The fields of the request that are wrong. The first one is reported.
    #[serde(skip_serializing_if = "Option::is_none")]
    errors: Option<[FieldError<'a>; 1]>,
}

/// The code of the problem that an answer reports, for the audit log. It is in the extensions of the answer.
#[derive(Clone, Debug)]
pub(crate) struct ProblemCode(pub(crate) String);

/// What is wrong with a field.
#[derive(Serialize, JsonSchema)]
struct FieldError<'a> {
    /// Where it stands in the body, as a JSON pointer such as `/callback/url`.
    pointer: String,
    /// What is wrong, and what to write instead.
    detail: &'a str,
    /// The pointer of the field that was probably meant.
    #[serde(skip_serializing_if = "Option::is_none")]
    hint: Option<String>,
}

impl<'a> Problem<'a> {
    fn new(code: &'static Code, detail: &'a str) -> Self {
        Self {
            kind: code.path(),
            title: code.title,
            status: code.status.as_u16(),
            code: code.name,
            detail,
            certainty: code.certainty(),
            retry: code.retry(),
            errors: None,
        }
    }

    /// The problem document of an error.
    pub(crate) fn of(error: &'a ApiError) -> Self {
        // The names of fields have neither `/` nor `~`, which a pointer would have to escape.
        let pointer = |path: &String| format!("/{}", path.replace(['.', '['], "/").replace(']', ""));
        let about = |field: &WrongField| FieldError {
            pointer: pointer(&field.path),
            detail: &error.message,
            hint: field.meant.as_ref().map(pointer),
        };
        Self {
            errors: error.field.as_ref().map(|field| [about(field)]),
            ..Self::new(code(error.kind), &error.message)
        }
    }

    fn respond(&self) -> Response {
        let status = StatusCode::from_u16(self.status).expect("from the table of codes");
        let json = serde_json::to_vec(self).expect("plain structs always encode");
        let mut response = respond(status, json);
        let media_type = HeaderValue::from_static(PROBLEM_TYPE);
        response.headers_mut().insert(CONTENT_TYPE, media_type);
        response.extensions_mut().insert(ProblemCode(self.code.to_owned()));
        response
    }
}

/// The answer with this text for the client.
pub(crate) fn problem(code: &'static Code, detail: impl AsRef<str>) -> Response {
    Problem::new(code, detail.as_ref()).respond()
}

/// The answer for an error.
pub(crate) fn of(error: &ApiError) -> Response {
    let mut response = Problem::of(error).respond();
    if let Some(seconds) = error.retry_after_secs() {
        response.headers_mut().insert(RETRY_AFTER, HeaderValue::from(seconds));
    }
    response
}

/// The problem for each kind of error.
pub(crate) fn code(kind: Kind) -> &'static Code {
    match kind {
        Kind::Malformed | Kind::UnknownType | Kind::NotTenDigits => &codes::MALFORMED,
        Kind::Late => &codes::REQUEST_TIMEOUT,
        Kind::Unauthorised => &codes::UNAUTHORISED,
        Kind::NotAllowed => &codes::NOT_ALLOWED,
        Kind::NameTaken => &codes::NAME_TAKEN,
        Kind::TooLarge => &codes::TOO_LARGE,
        Kind::Past => &codes::PAST,
        Kind::BadSchedule => &codes::BAD_SCHEDULE,
        Kind::NoUrl | Kind::BadUrl => &codes::BAD_URL,
        Kind::NotFound => &codes::TASK_NOT_FOUND,
        Kind::Taken => &codes::ID_TAKEN,
        Kind::Deleted => &codes::DELETED,
        Kind::Finished => &codes::FINISHED,
        Kind::Firing => &codes::FIRING,
        Kind::NotFailed => &codes::NOT_FAILED,
        Kind::OtherNamespace => &codes::OTHER_NAMESPACE,
        Kind::Exists => &codes::EXISTS,
        Kind::Outdated => &codes::OUTDATED,
        Kind::TooMany => &codes::TOO_MANY_REQUESTS,
        Kind::DiskReserve => &codes::DISK_RESERVE,
        Kind::Quota => &codes::QUOTA_EXCEEDED,
        Kind::Unavailable => &codes::UNAVAILABLE,
        Kind::Unknown => &codes::UNKNOWN,
    }
}
