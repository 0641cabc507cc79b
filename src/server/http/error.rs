//! The errors of the API, independent of the form of the response. `problem.rs` renders them.

use std::fmt::Display;

use xcron_cluster::router::{Failed, NotDone};
use xcron_core::form::invalid::{Fault, Invalid};
use xcron_core::intent::Rejection;
use xcron_core::quota::Exceeded;
use xcron_types::problem::Code;
use xcron_types::query::QueryError;

/// After this time some of the runs that a task waits for have usually ended, in milliseconds.
const BUSY_MS: u64 = 1_000;

/// The field of the request that an error is about.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct WrongField {
    /// Its path, such as `callback.url`.
    pub(crate) path: String,
    /// The path that was probably meant.
    pub(crate) meant: Option<String>,
}

/// An error response, before it is rendered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ApiError {
    pub(crate) code: Code,
    /// Its number under `/xcron/`, if that does not follow from `code`.
    pub(crate) original_code: Option<u16>,
    /// Text for the client: what was wrong, and what to do.
    pub(crate) message: String,
    pub(crate) field: Option<WrongField>,
    /// When to try again, in milliseconds from now.
    pub(crate) retry_after_ms: Option<u64>,
}

impl ApiError {
    /// An error without `Retry-After`.
    pub(crate) fn new(code: Code, message: impl Into<String>) -> Self {
        Self {
            code,
            original_code: None,
            message: message.into(),
            field: None,
            retry_after_ms: None,
        }
    }

    /// The most frequent error.
    pub(crate) fn malformed(message: impl Into<String>) -> Self {
        Self::new(Code::Malformed, message)
    }

    /// `limit` is the name of a setting or of a fixed limit.
    pub(crate) fn limit_reached(limit: impl Display, retry_after_ms: u64) -> Self {
        let message = format!("too many requests: {limit} is reached; retry in {retry_after_ms} ms");
        Self::new(Code::TooManyRequests, message).retry_after(retry_after_ms)
    }

    /// The same error, with a `Retry-After`.
    pub(crate) fn retry_after(mut self, after_ms: u64) -> Self {
        self.retry_after_ms = Some(after_ms);
        self
    }

    /// The same error, with a number under `/xcron/` that is more specific than its code.
    pub(crate) fn with_original_code(mut self, number: u16) -> Self {
        self.original_code = Some(number);
        self
    }

    /// Its `code` under `/xcron/`.
    pub(crate) fn original_code(&self) -> u16 {
        self.original_code.unwrap_or(match self.code {
            Code::Malformed | Code::RequestTimeout | Code::OtherNamespace => 1000,
            Code::Past => 1002,
            Code::Unavailable | Code::Unknown | Code::DiskReserve => 1004,
            Code::BadSchedule | Code::UnknownCalendar => 1005,
            Code::BadUrl => 1006,
            Code::TooLarge => 1007,
            Code::TaskNotFound => 1008,
            Code::TooManyRequests | Code::QuotaExceeded => 1009,
            Code::Unauthorised | Code::NotAllowed | Code::ForeignOrigin | Code::ForeignHost => 1011,
            _ => match self.code.status() {
                409 | 412 => 1012,
                status => status,
            },
        })
    }

    /// The same error, about this field.
    fn about(self, path: &str) -> Self {
        let field = WrongField {
            path: path.to_owned(),
            meant: None,
        };
        Self {
            field: Some(field),
            ..self
        }
    }

    /// The value of the header `Retry-After`, in seconds.
    pub(crate) fn retry_after_secs(&self) -> Option<u64> {
        self.retry_after_ms.map(|after_ms| after_ms.div_ceil(1_000).max(1))
    }
}

impl From<QueryError> for ApiError {
    fn from(error: QueryError) -> Self {
        Self::malformed(error.to_string())
    }
}

impl From<Invalid> for ApiError {
    fn from(invalid: Invalid) -> Self {
        let code = match invalid.fault {
            Fault::Malformed => Code::Malformed,
            Fault::TooLarge => Code::TooLarge,
            Fault::BadSchedule => Code::BadSchedule,
            Fault::NoUrl | Fault::BadUrl => Code::BadUrl,
            Fault::OtherNamespace => Code::OtherNamespace,
            Fault::BadTemplate => Code::BadTemplate,
        };
        let field = invalid.field().map(|path| WrongField {
            path: path.to_owned(),
            meant: invalid.meant().map(str::to_owned),
        });
        Self {
            field,
            original_code: (invalid.fault == Fault::NoUrl).then_some(1003),
            ..Self::new(code, invalid.message)
        }
    }
}

/// The words that an operation uses in its error messages.
#[derive(Clone, Debug)]
pub(crate) struct ErrorWording {
    /// What the operation does to the task: `stored`, `changed`, `deleted`.
    pub(crate) done: &'static str,
    /// Name of the field with the task's id.
    pub(crate) id: &'static str,
    /// Name of the field with the instant.
    pub(crate) instant: &'static str,
    /// Formats an instant in milliseconds as that field has it.
    pub(crate) format_instant: fn(u64) -> String,
    /// Advice for the client if the result is unknown.
    pub(crate) if_unknown: String,
}

impl ErrorWording {
    /// The error for a write that was rejected, not done, or has an unknown result.
    pub(crate) fn error(&self, failed: Failed) -> ApiError {
        let Self { done, if_unknown, .. } = self;
        let not_done = |code, why: &dyn Display| ApiError::new(code, format!("the task was not {done}: {why}"));
        match failed {
            Failed::Rejected(rejection) => self.rejected(&rejection),
            Failed::NotDone(NotDone::TooMany { limit, retry_after_ms }) => {
                ApiError::limit_reached(limit, retry_after_ms)
            }
            Failed::NotDone(NotDone::DiskReserve) => not_done(
                Code::DiskReserve,
                &"the disk of its group's leader is nearly full. Free some space, or retry later",
            ),
            Failed::NotDone(NotDone::Quota(exceeded @ Exceeded::TaskBytes { .. })) => {
                not_done(Code::TooLarge, &exceeded)
            }
            Failed::NotDone(NotDone::Quota(exceeded)) => not_done(Code::QuotaExceeded, &exceeded).retry_after(BUSY_MS),
            Failed::NotDone(NotDone::Unavailable(why)) => {
                not_done(Code::Unavailable, &format_args!("{why}. Try again"))
            }
            Failed::Unknown => ApiError::new(
                Code::Unknown,
                format!("the task may or may not have been {done}. {if_unknown}"),
            ),
        }
    }

    fn rejected(&self, rejection: &Rejection) -> ApiError {
        let Self {
            id,
            instant,
            format_instant,
            ..
        } = self;
        match rejection {
            Rejection::NotFound => ApiError::new(Code::TaskNotFound, format!("no task has this {id}")),
            Rejection::Taken => ApiError::new(
                Code::IdTaken,
                format!("a different task with this {id} exists, or was deleted recently: choose another {id}"),
            ),
            Rejection::Past { now_ms } => ApiError::new(
                Code::Past,
                format!(
                    "`{instant}` is in the past: the time is now {}",
                    format_instant(*now_ms)
                ),
            )
            .about(instant),
            Rejection::LacksImportedRuns => ApiError::new(Code::IdTaken, rejection.to_string()),
            Rejection::NotUpgraded => ApiError::new(Code::Unavailable, rejection.to_string()),
            Rejection::Deleted => ApiError::new(Code::Deleted, rejection.to_string()),
            Rejection::Reserved { until_ms, is_create } => ApiError::new(
                if *is_create { Code::IdTaken } else { Code::Deleted },
                format!(
                    "this {id} belongs to a deleted task, and is reserved until {}: choose another {id}, or reuse it now with \
                     PUT /v1/tasks/{{id}}?revive=true",
                    xcron_types::instant::rfc3339_ms(*until_ms)
                ),
            ),
            Rejection::Exists { .. } => ApiError::new(Code::Exists, rejection.to_string()),
            Rejection::Outdated { .. } => ApiError::new(Code::Outdated, rejection.to_string()),
            Rejection::BadSchedule(_) => ApiError::new(Code::BadSchedule, rejection.to_string()).about("schedule"),
            Rejection::Finished => ApiError::new(Code::Finished, rejection.to_string()),
            Rejection::Firing => ApiError::new(Code::Firing, rejection.to_string()),
            Rejection::UnknownCalendar(_) => {
                ApiError::new(Code::UnknownCalendar, rejection.to_string()).about("schedule.calendar.name")
            }
            Rejection::AlreadySent if self.done == "deleted" => ApiError::new(Code::AlreadySent, rejection.to_string()),
            Rejection::AlreadySent => ApiError::new(
                Code::AlreadySent,
                "the callback was or may have been sent, and this change would send it again as a new run: if you want that, \
                 update the task with `restart=true` (--restart)",
            ),
            Rejection::Covered | Rejection::Narrower { .. } => ApiError::new(Code::Covered, rejection.to_string()),
            Rejection::NotFailed | Rejection::Resolved(_) | Rejection::OnlyCounted => {
                ApiError::new(Code::NotFailed, rejection.to_string())
            }
            Rejection::NothingToRun(_) => ApiError::new(Code::NothingToRun, rejection.to_string()),
            Rejection::PeriodClosed(_) => ApiError::new(Code::PeriodClosed, rejection.to_string()),
            Rejection::PeriodConflict(_) => ApiError::new(Code::PeriodConflict, rejection.to_string()),
            Rejection::BadNeeds(_) => ApiError::new(Code::BadNeeds, rejection.to_string()),
            Rejection::Invalid(invalid) => invalid.clone().into(),
            Rejection::Busy { .. } => ApiError::new(Code::TooManyRequests, rejection.to_string()).retry_after(BUSY_MS),
        }
    }
}

/// The error for a read that failed.
pub(crate) fn read_error(failed: Failed, id: &str) -> ApiError {
    match failed {
        Failed::Rejected(_) => ApiError::new(Code::TaskNotFound, format!("no task has this {id}")),
        Failed::NotDone(NotDone::Unavailable(why)) => {
            ApiError::new(Code::Unavailable, format!("the read failed: {why}. Try again"))
        }
        Failed::NotDone(_) | Failed::Unknown => ApiError::new(Code::Unavailable, "the read failed. Try again"),
    }
}
