//! The error that the dashboard shows when a form is rejected or a page cannot be loaded.

use std::fmt::Display;

use axum::http::StatusCode;

use xcron_client::Error;
use xcron_types::problem::Code;

#[derive(Clone, Debug)]
pub(crate) struct PageError {
    pub(crate) status: StatusCode,
    /// The API's code, if the error comes from there.
    pub(crate) code: Option<Code>,
    /// Show it through `Visit::say`, because it may be in the API's words.
    pub(crate) detail: String,
    /// The path of the invalid field, such as `callback.url`, if the error names it apart from `detail`.
    pub(crate) field: Option<String>,
}

impl PageError {
    pub(crate) fn new(status: StatusCode, detail: impl Display) -> Self {
        Self {
            status,
            code: None,
            detail: detail.to_string(),
            field: None,
        }
    }

    pub(crate) fn bad_request(detail: impl Display) -> Self {
        Self::new(StatusCode::BAD_REQUEST, detail)
    }

    /// An error in the API's style, such as "`name` is required". `field` is a path, or the name of an input.
    pub(crate) fn invalid(field: &str, problem: impl Display) -> Self {
        Self::bad_request(format!("`{field}` {problem}"))
    }

    /// Makes the error mark this field of the form.
    pub(crate) fn about(self, field: &str) -> Self {
        Self {
            field: Some(field.to_owned()),
            ..self
        }
    }

    pub(crate) fn exceeds_quota(&self) -> bool {
        self.code == Some(Code::QuotaExceeded)
    }

    /// Whether the request has come without any token, as on a first visit.
    pub(crate) fn lacks_token(&self) -> bool {
        self.status == StatusCode::UNAUTHORIZED && self.detail.starts_with("missing token")
    }
}

impl From<Error> for PageError {
    /// Converts a failed API call into the error that a page shows. It keeps the API's error status, or else uses 500.
    fn from(error: Error) -> Self {
        // A response that could not be decoded may have a 2xx status, which an error page must not use.
        let error_status = error.status().filter(|status| !status.is_success());
        let status = error_status.unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);

        match error {
            // `Unknown` means that a write may or may not have been applied. Show the error of the last attempt.
            Error::Unknown { source, .. } => Self::from(*source),
            Error::Invalid(detail) => Self::bad_request(detail),
            Error::Rejected { problem, .. } => {
                // Convert the JSON pointer `/callback/url` to `callback.url`, which is how a form names the field.
                let pointer = problem.errors.first().map(|error| &error.pointer);
                let field = pointer.map(|pointer| pointer.trim_start_matches('/').replace('/', "."));
                Self {
                    status,
                    code: Some(problem.code),
                    detail: problem.detail,
                    field,
                }
            }
            other => Self::new(status, other),
        }
    }
}
