//! The error that the dashboard shows when a form is rejected or a page cannot be loaded.

use std::fmt::Display;

use axum::http::StatusCode;

use xcron_client::Error;

#[derive(Clone, Debug)]
pub(crate) struct PageError {
    pub(crate) status: StatusCode,
    pub(crate) detail: String,
    /// The path of the invalid field, such as `callback.url`.
    pub(crate) field: Option<String>,
}

impl PageError {
    pub(crate) fn new(status: StatusCode, detail: impl Display) -> Self {
        let detail = detail.to_string();
        Self {
            status,
            detail,
            field: None,
        }
    }

    pub(crate) fn bad_request(detail: impl Display) -> Self {
        Self::new(StatusCode::BAD_REQUEST, detail)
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
                    field,
                    ..Self::new(status, problem.detail)
                }
            }
            other => Self::new(status, other),
        }
    }
}
