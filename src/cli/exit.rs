//! How a command ends: the exit codes, and errors that have one.
//!
//! The codes are a promise to scripts (doc/reference/command-line.md). An error without a code of its own exits with 1.

use std::process::ExitCode;
use std::{fmt, io};

use hyper::StatusCode;

use xcron_backup::{BackupError, FailureKind};
use xcron_client::Error;
use xcron_types::problem::{Code, Problem};
use xcron_worker::ConfigError;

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
    /// The exit code for an error status.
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
        if let Some(error) = cli_error(error) {
            return error.exit;
        }
        match error.downcast_ref::<Error>() {
            None => Self::Failed,
            Some(Error::Invalid(_)) => Self::Usage,
            Some(error) => error.status().map_or(Self::Unavailable, Self::of),
        }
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
    let next = match cli_error(error) {
        Some(error) => error.next,
        None => error.downcast_ref().and_then(advice),
    };
    let next = next.map_or(String::new(), |next| format!("\n  next: {next}"));
    (format!("xcron: {}{next}", message(error)), Exit::of_error(error).into())
}

/// The error and its causes. A refusal to run a period names fields of the API, which become the flags of `task run`.
fn message(error: &anyhow::Error) -> String {
    let mut text = format!("{error:#}");
    let code = error.downcast_ref::<Error>().and_then(Error::code);
    if matches!(code, Some(Code::NothingToRun | Code::PeriodClosed)) {
        for field in ["period", "early", "again", "note", "ignore_needs"] {
            text = text.replace(&format!("`{field}`"), &format!("--{}", field.replace('_', "-")));
        }
    }
    text
}

/// The error's own exit code and advice, if it comes from a command, the worker's settings or a backup.
fn cli_error(error: &anyhow::Error) -> Option<CliError> {
    if let Some(error) = find_cause::<CliError>(error) {
        return Some(error.clone());
    }
    if let Some(error) = find_cause::<ConfigError>(error) {
        return Some(CliError::new(Exit::Usage, error.to_string()));
    }

    let error = find_cause::<BackupError>(error)?;
    let exit = match error.kind {
        FailureKind::Usage => Exit::Usage,
        FailureKind::NotFound => Exit::NotFound,
        FailureKind::Conflict => Exit::Conflict,
        _ => Exit::Failed,
    };
    Some(CliError {
        exit,
        text: error.text.clone(),
        next: error.next.clone(),
    })
}

/// The outermost error of type `E`, whether it is a context or a cause.
fn find_cause<E: std::error::Error + Send + Sync + 'static>(error: &anyhow::Error) -> Option<&E> {
    let cause = || error.chain().find_map(|cause| cause.downcast_ref());
    error.downcast_ref().or_else(cause)
}

/// What to do after a failed request, in terms of the command line.
fn advice(error: &Error) -> Option<String> {
    let advice = match error {
        Error::Rejected {
            retry_after: Some(wait),
            ..
        } => return Some(format!("wait {} s, and try again", wait.as_secs())),
        Error::Unknown {
            idempotency_key: Some(key),
            ..
        } => {
            return Some(format!(
                "repeat the command with --idempotency-key {key} to apply it exactly once"
            ));
        }
        Error::Unknown { source, .. } => return advice(source),
        Error::Rejected { problem, .. } if is_reserved_id(problem) => problem_advice(&Code::Deleted)?,
        Error::Rejected { problem, .. } if needs_time_zone(problem) => "--timezone sets the zone",
        Error::Rejected { problem, .. } if is_bad_interval(problem) => {
            "an interval looks like --every 90s, or --every 2w --start-at '2100-01-08 09:00' --tz Europe/Berlin"
        }
        Error::Rejected { problem, .. } => problem_advice(&problem.code)?,
        Error::NotSent { source, .. } if is_tls(source.as_ref()) => {
            "check that the node serves https with a certificate for this name; to trust its CA, pass --ca-file"
        }
        Error::NotSent { .. } => "is a node running there? Start one with 'xcron', or choose another with --api",
        Error::NoResponse { .. } => "run 'xcron cluster status' with the --api of another node",
        _ if error.is_foreign() => "is that the API of a node? Choose another with --api",
        _ => return None,
    };
    Some(advice.to_owned())
}

/// Whether a create failed because a deleted task reserves its id. The API has one code for a live and for a
/// deleted task, so only the parameter that the response suggests tells them apart.
fn is_reserved_id(problem: &Problem) -> bool {
    problem.code == Code::IdTaken && problem.detail.contains("revive=true")
}

/// Whether a schedule has an unknown time zone, or lacks the zone for its `at`, whose syntax the flag has checked.
fn needs_time_zone(problem: &Problem) -> bool {
    let mut pointers = problem.errors.iter().map(|field| field.pointer.as_str());
    problem.code == Code::BadSchedule
        && pointers.any(|pointer| pointer.ends_with("/at") || pointer.ends_with("/timezone"))
}

fn is_bad_interval(problem: &Problem) -> bool {
    let mut pointers = problem.errors.iter().map(|field| field.pointer.as_str());
    problem.code == Code::BadSchedule
        && pointers.any(|pointer| pointer.ends_with("/every") || pointer.ends_with("/anchor"))
}

fn problem_advice(code: &Code) -> Option<&'static str> {
    Some(match code {
        Code::Unauthorised => {
            "set XCRON_TOKEN or pass --token-file; on a node's machine, 'xcron token operator' prints a token"
        }
        Code::NotAllowed => "'xcron token whoami' shows what your token allows",
        Code::TokenNotFound => "'xcron token list' lists the tokens",
        Code::TaskNotFound => "'xcron task list' lists the tasks",
        Code::IdTaken => {
            "see that task with 'xcron task show ID', change it with 'xcron task update ID', or choose another --id; \
             --revive takes the id of a deleted task"
        }
        Code::Deleted => "choose another --id, or reuse this one for a new task with --revive",
        Code::Finished => "'xcron task run ID' runs it once more; 'xcron task update ID' gives it a new schedule",
        Code::Firing => "try again when the run has finished; 'xcron task explain ID' shows its progress",
        Code::Past => {
            "check the date and its time zone; to count from now, use a duration, as in 'task create --after 5s'"
        }
        Code::BadSchedule => "'xcron cron next EXPRESSION --human' checks a cron expression without a node",
        Code::UnknownCalendar | Code::CalendarNotFound => "'xcron calendar list' lists the calendars",
        Code::NodeNotFound => "'xcron cluster status' lists the nodes",
        Code::Unavailable => "'xcron cluster status' shows what is wrong",
        _ => return None,
    })
}

/// Whether the server was reached, and its certificate or its TLS is the problem.
fn is_tls(error: &(dyn std::error::Error + 'static)) -> bool {
    // The source of an I/O error leaves out the error that it wraps.
    let wrapped = error.downcast_ref::<io::Error>().and_then(io::Error::get_ref);
    match wrapped {
        Some(wrapped) => is_tls(wrapped),
        None => error.is::<rustls::Error>() || error.source().is_some_and(is_tls),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use anyhow::Context;

    use super::*;
    use xcron_types::problem::FieldError;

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

    fn rejected(code: Code, retry_after: Option<Duration>) -> (String, ExitCode) {
        let problem = Box::new(Problem::new(code, "why"));
        explain(&anyhow::Error::new(Error::Rejected { problem, retry_after }).context("line 3"))
    }

    fn unexpected(status: StatusCode, body: &'static str) -> (String, ExitCode) {
        let error = Error::UnexpectedResponse {
            url: "http://a".to_owned(),
            status,
            body: body.into(),
            source: None,
        };
        explain(&error.into())
    }

    #[test]
    fn a_rejection_says_why_and_what_to_do_next() {
        let text = "xcron: line 3: why\n  next: 'xcron task list' lists the tasks";
        assert_eq!(rejected(Code::TaskNotFound, None), (text.to_owned(), ExitCode::from(3)));
    }

    #[test]
    fn a_refusal_to_run_a_period_names_flags() {
        for (code, detail, expected) in [
            (
                Code::NothingToRun,
                "`ignore_needs` or `early`",
                "xcron: --ignore-needs or --early",
            ),
            (
                Code::PeriodClosed,
                "`again` and a `note`",
                "xcron: --again and a --note",
            ),
            (Code::Malformed, "`period` is wrong", "xcron: `period` is wrong"),
        ] {
            let problem = Box::new(Problem::new(code, detail));
            let error = Error::Rejected {
                problem,
                retry_after: None,
            };
            assert_eq!(explain(&error.into()).0, expected);
        }
    }

    #[test]
    fn advice_on_a_schedule_follows_the_invalid_field() {
        for (pointer, expected) in [
            ("/schedule/any/0/timezone", "--timezone"),
            ("/schedule/at", "--timezone"),
            ("/schedule/cron", "cron next"),
            ("/schedule/every", "--every"),
            ("/schedule/anchor", "--every"),
        ] {
            let mut problem = Box::new(Problem::new(Code::BadSchedule, "reworded"));
            problem.errors.push(FieldError {
                pointer: pointer.to_owned(),
                detail: String::new(),
                hint: None,
            });

            let advice = advice(&Error::Rejected {
                problem,
                retry_after: None,
            })
            .expect("advice");
            assert!(advice.contains(expected), "{pointer}: {advice}");
        }
    }

    #[test]
    fn a_limit_says_how_long_to_wait() {
        let (text, code) = rejected(Code::TooManyRequests, Some(Duration::from_secs(7)));
        assert!(text.ends_with("next: wait 7 s, and try again"), "{text}");
        assert_eq!(code, ExitCode::from(7));
    }

    #[test]
    fn an_error_of_the_original_api_is_shown_by_its_message() {
        let explained = unexpected(StatusCode::NOT_FOUND, r#"{"code":404,"message":"no such path"}"#);
        assert_eq!(explained, ("xcron: no such path".to_owned(), ExitCode::from(3)));
    }

    #[test]
    fn a_response_of_another_service_questions_the_address() {
        let (text, code) = unexpected(StatusCode::BAD_GATEWAY, "<html>");
        assert!(text.contains("the API of a node?"), "{text}");
        assert_eq!(code, ExitCode::from(5));
    }

    #[test]
    fn an_error_keeps_its_code_and_advice_under_a_context() {
        let cause = CliError::new(Exit::NotFound, "no such task").next("look at the list");
        let error = Err::<(), _>(cause).context("line 3").expect_err("an error");
        let (text, code) = explain(&error);
        assert_eq!(text, "xcron: line 3: no such task\n  next: look at the list");
        assert_eq!(code, ExitCode::from(3));
        assert_eq!(
            explain(&anyhow::anyhow!("x")),
            ("xcron: x".to_owned(), ExitCode::from(1))
        );
    }
}
