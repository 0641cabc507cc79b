//! Renders errors: as problem documents under `/v1/`, and in the envelope of the original API elsewhere.

use axum::response::Response;
use hyper::StatusCode;
use hyper::header::{HeaderValue, RETRY_AFTER, WWW_AUTHENTICATE};
use uuid::Uuid;

use crate::compat::envelope;
use crate::http::error::ApiError;
use crate::http::output::media_response;
use xcron_types::problem::{FieldError, MEDIA_TYPE, Problem};

/// The code of the problem that a response reports, for the audit log. It is in the extensions of the response.
#[derive(Clone, Debug)]
pub(crate) struct ProblemCode(pub(crate) String);

/// The `code` of an error response under `/xcron/`, for the metrics. It is in the extensions of the response.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OriginalCode(pub(crate) u16);

impl ApiError {
    /// Its problem document.
    pub(crate) fn problem(&self) -> Problem {
        // Field names have neither `/` nor `~`, which a pointer would have to escape.
        let pointer = |path: &String| format!("/{}", path.replace(['.', '['], "/").replace(']', ""));
        let errors = self.field.iter().map(|field| FieldError {
            pointer: pointer(&field.path),
            detail: self.message.clone(),
            hint: field.meant.as_ref().map(pointer),
        });
        Problem {
            errors: errors.collect(),
            ..Problem::new(self.code.clone(), &self.message)
        }
    }

    /// The response of a handler under `/v1/`.
    pub(crate) fn into_problem(self) -> Response {
        let json = serde_json::to_vec(&self.problem()).expect("plain structs always encode");
        self.annotate(media_response(self.status(), MEDIA_TYPE, json))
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
