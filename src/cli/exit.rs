//! How a command ends: the exit codes, and errors that have one.
//!
//! The codes are a promise to scripts (doc/command-line.md). An error without a code of its own ends with 1. Used by all commands
//! that call a node.

use std::fmt;
use std::process::ExitCode;

use hyper::StatusCode;

/// The exit codes besides 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(super) enum Exit {
    Failed = 1,
    /// Wrong flags or settings, or a value that the node does not accept.
    Usage = 2,
    NotFound = 3,
    /// The state of the task or the cluster does not allow it.
    Conflict = 4,
    /// Not done, or not known whether it was done.
    Unavailable = 5,
    Unauthorised = 6,
    Throttled = 7,
}

impl Exit {
    /// The code for an answer that is no success.
    pub(super) fn of(status: StatusCode) -> Self {
        match status.as_u16() {
            400 | 413 | 415 | 422 => Self::Usage,
            401 | 403 => Self::Unauthorised,
            404 | 410 => Self::NotFound,
            409 | 412 => Self::Conflict,
            408 | 500..=599 => Self::Unavailable,
            429 => Self::Throttled,
            _ => Self::Failed,
        }
    }

    pub(super) fn of_error(error: &anyhow::Error) -> Self {
        error
            .downcast_ref::<CliError>()
            .map_or(Self::Failed, |complaint| complaint.exit)
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit as u8)
    }
}

/// An error with an exit code, and what the user can do next.
#[derive(Clone, Debug)]
pub(super) struct CliError {
    pub(super) exit: Exit,
    pub(super) text: String,
    pub(super) next: Option<String>,
}

impl CliError {
    pub(super) fn new(exit: Exit, text: impl Into<String>) -> Self {
        Self {
            exit,
            text: text.into(),
            next: None,
        }
    }

    pub(super) fn next(mut self, next: impl Into<String>) -> Self {
        self.next = Some(next.into());
        self
    }
}

impl fmt::Display for CliError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl std::error::Error for CliError {}

/// An error for flags that do not go together, or a value that cannot be right.
pub(super) fn usage(text: impl Into<String>) -> anyhow::Error {
    CliError::new(Exit::Usage, text).into()
}

/// What is printed of an error, and its exit code.
pub(super) fn explain(error: &anyhow::Error) -> (String, ExitCode) {
    let complaint = error.downcast_ref::<CliError>();
    let next = complaint.and_then(|complaint| complaint.next.as_ref());
    let next = next.map_or(String::new(), |next| format!("\n  next: {next}"));
    (format!("xcron: {error:#}{next}"), Exit::of_error(error).into())
}

#[cfg(test)]
mod tests {
    use anyhow::Context;

    use super::*;

    #[test]
    fn each_status_has_its_exit_code() {
        for (status, exit) in [
            (400, 2),
            (422, 2),
            (401, 6),
            (403, 6),
            (404, 3),
            (409, 4),
            (412, 4),
            (429, 7),
            (503, 5),
            (504, 5),
            (507, 5),
            (302, 1),
        ] {
            let status = StatusCode::from_u16(status).expect("a status");
            assert_eq!(Exit::of(status) as u8, exit, "{status}");
        }
    }

    #[test]
    fn a_complaint_keeps_its_code_and_advice_under_a_context() {
        let complaint = CliError::new(Exit::NotFound, "no such task").next("look at the list");
        let error = Err::<(), _>(complaint).context("line 3").expect_err("an error");
        let (text, code) = explain(&error);
        assert_eq!(text, "xcron: line 3: no such task\n  next: look at the list");
        assert_eq!(code, ExitCode::from(3));
        assert_eq!(
            explain(&anyhow::anyhow!("x")),
            ("xcron: x".to_owned(), ExitCode::from(1))
        );
    }
}
