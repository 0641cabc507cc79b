//! The error answers of `/v1`: problem documents (RFC 9457) with a stable `code`. `problem/codes.rs` has all of them.

use axum::response::Response;
use hyper::StatusCode;
use hyper::header::{HeaderValue, RETRY_AFTER, WWW_AUTHENTICATE};
use schemars::JsonSchema;
use serde::Serialize;

use uuid::Uuid;
use xcron_types::problem as wire;

use crate::compat::envelope;
use crate::http::error::{ApiError, Kind, WrongField};
use crate::http::output::media_response;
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
}

/// The answer with this text for the client.
pub(crate) fn problem(code: &'static Code, detail: impl AsRef<str>) -> Response {
    ApiError::new(wire::Code::from_name(code.name), detail.as_ref()).into_problem()
}

/// The answer for an error.
pub(crate) fn of(error: &ApiError) -> Response {
    error.clone().into_problem()
}

/// The `code` of an error response under `/xcron/`, for the metrics. It is in the extensions of the response.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OriginalCode(pub(crate) u16);

impl ApiError {
    /// Its problem document.
    pub(crate) fn problem(&self) -> wire::Problem {
        // Field names have neither `/` nor `~`, which a pointer would have to escape.
        let pointer = |path: &String| format!("/{}", path.replace(['.', '['], "/").replace(']', ""));
        let errors = self.field.iter().map(|field| wire::FieldError {
            pointer: pointer(&field.path),
            detail: self.message.clone(),
            hint: field.meant.as_ref().map(pointer),
        });
        wire::Problem {
            errors: errors.collect(),
            ..wire::Problem::new(self.code.clone(), &self.message)
        }
    }

    /// The response of a handler under `/v1/`.
    pub(crate) fn into_problem(self) -> Response {
        let json = serde_json::to_vec(&self.problem()).expect("plain structs always encode");
        self.annotate(media_response(self.status(), wire::MEDIA_TYPE, json))
    }

    /// The response of a handler under `/xcron/`, whose status is always 200.
    pub(crate) fn into_envelope(self, id: Uuid) -> Response {
        let code = self.original_code();
        let mut response = envelope::answer_refused(StatusCode::OK, code, &self.message, id);
        response.extensions_mut().insert(OriginalCode(code));
        self.annotate(response)
    }

    /// The response to a request for `path` that is refused before it reaches a handler.
    pub(crate) fn refusal(&self, path: &str, id: Uuid) -> Response {
        if path.starts_with("/v1/") {
            return self.clone().into_problem();
        }
        self.annotate(envelope::answer_refused(
            self.status(),
            self.original_code(),
            &self.message,
            id,
        ))
    }

    fn status(&self) -> StatusCode {
        StatusCode::from_u16(self.code.status()).expect("from the table of codes")
    }

    fn annotate(&self, mut response: Response) -> Response {
        if let Some(seconds) = self.retry_after_secs() {
            response.headers_mut().insert(RETRY_AFTER, HeaderValue::from(seconds));
        }
        if response.status() == StatusCode::UNAUTHORIZED {
            response
                .headers_mut()
                .insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        response
            .extensions_mut()
            .insert(ProblemCode(self.code.name().to_owned()));
        response
    }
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
