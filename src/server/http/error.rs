//! The errors of the API, independent of the form of the answer. `envelope.rs` renders them for `/xcron/`, `problem.rs` for
//! `/v1/`. Neither depends on the other.

use xcron_cluster::router::{Failed, NotDone};
use xcron_core::form::invalid::{Fault, Invalid};
use xcron_core::intent::Rejection;
use xcron_core::quota::Exceeded;
use xcron_types::problem::Code;
use xcron_types::query::QueryError;

/// After this time some of the fires that a task waits for have usually ended, in milliseconds.
const BUSY_MS: u64 = 1_000;

/// What was wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// The body is not JSON, or a field has the wrong JSON type.
    Malformed,
    /// The body did not arrive in time.
    Late,
    /// The request has no valid token.
    Unauthorised,
    /// The token does not allow the call.
    NotAllowed,
    /// Something else in the directory has the name.
    NameTaken,
    /// The request or the callback body is too large.
    TooLarge,
    /// `type` has an unknown value.
    UnknownType,
    /// `format` does not have the number of digits of an instant.
    NotTenDigits,
    /// The instant is in the past.
    Past,
    /// The schedule is invalid, or it never fires.
    BadSchedule,
    NoUrl,
    /// The callback URL is not accepted.
    BadUrl,
    /// The body names another namespace than the request.
    OtherNamespace,
    NotFound,
    /// The id belongs to another task.
    Taken,
    /// The task was deleted, and its id is still reserved.
    Deleted,
    /// The task exists, and the request required that it does not (`If-None-Match`).
    Exists,
    /// The task has a newer revision than the one in `If-Match`.
    Outdated,
    /// The task is finished: it has no further due time.
    Finished,
    /// The due time in question has come, and its fire has begun.
    Firing,
    /// The task has no such failed fire.
    NotFailed,
    TooMany,
    DiskReserve,
    /// The namespace has or creates too many tasks.
    Quota,
    /// No node can do it at the moment. Nothing was done.
    Unavailable,
    /// The result is unknown: it may have been done.
    Unknown,
}

//LEGACY-BEGIN
const KINDS: &[(Kind, Code)] = &[
    (Kind::Malformed, Code::Malformed),
    (Kind::UnknownType, Code::Malformed),
    (Kind::NotTenDigits, Code::Malformed),
    (Kind::Late, Code::RequestTimeout),
    (Kind::Unauthorised, Code::Unauthorised),
    (Kind::NotAllowed, Code::NotAllowed),
    (Kind::NameTaken, Code::NameTaken),
    (Kind::TooLarge, Code::TooLarge),
    (Kind::Past, Code::Past),
    (Kind::BadSchedule, Code::BadSchedule),
    (Kind::BadUrl, Code::BadUrl),
    (Kind::NoUrl, Code::BadUrl),
    (Kind::OtherNamespace, Code::OtherNamespace),
    (Kind::NotFound, Code::TaskNotFound),
    (Kind::Taken, Code::IdTaken),
    (Kind::Deleted, Code::Deleted),
    (Kind::Exists, Code::Exists),
    (Kind::Outdated, Code::Outdated),
    (Kind::Finished, Code::Finished),
    (Kind::Firing, Code::Firing),
    (Kind::NotFailed, Code::NotFailed),
    (Kind::TooMany, Code::TooManyRequests),
    (Kind::DiskReserve, Code::DiskReserve),
    (Kind::Quota, Code::QuotaExceeded),
    (Kind::Unavailable, Code::Unavailable),
    (Kind::Unknown, Code::Unknown),
];

/// A [`Code`], or a [`Kind`].
pub(crate) trait Cause {
    fn split(self) -> (Code, Kind);
}

impl Cause for Code {
    fn split(self) -> (Code, Kind) {
        let kind = KINDS.iter().find(|(_, code)| *code == self);
        (self, kind.map_or(Kind::Malformed, |(kind, _)| *kind))
    }
}

impl Cause for Kind {
    fn split(self) -> (Code, Kind) {
        let (_, code) = KINDS
            .iter()
            .find(|(kind, _)| *kind == self)
            .expect("every kind has a code");
        (code.clone(), self)
    }
}
//LEGACY-END

/// The field of the request that an error is about.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct WrongField {
    /// Its path, such as `callback.url`.
    pub(crate) path: String,
    /// The path that was probably meant.
    pub(crate) meant: Option<String>,
}

/// An error answer, before it is rendered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ApiError {
    pub(crate) kind: Kind,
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
    pub(crate) fn new(code: impl Cause, message: impl Into<String>) -> Self {
        let (code, kind) = code.split();
        Self {
            kind,
            code,
            original_code: match kind {
                Kind::NotTenDigits => Some(1001),
                Kind::NoUrl => Some(1003),
                Kind::UnknownType => Some(1020),
                _ => None,
            },
            message: message.into(),
            field: None,
            retry_after_ms: None,
        }
    }

    /// The most frequent error.
    pub(crate) fn malformed(message: impl Into<String>) -> Self {
        Self::new(Code::Malformed, message)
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
            Code::BadSchedule => 1005,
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
        let kind = match invalid.fault {
            Fault::Malformed => Kind::Malformed,
            Fault::TooLarge => Kind::TooLarge,
            Fault::BadSchedule => Kind::BadSchedule,
            Fault::NoUrl => Kind::NoUrl,
            Fault::BadUrl => Kind::BadUrl,
            Fault::OtherNamespace => Kind::OtherNamespace,
        };
        let field = invalid.field().map(|path| WrongField {
            path: path.to_owned(),
            meant: invalid.meant().map(str::to_owned),
        });
        Self {
            field,
            ..Self::new(kind, invalid.message)
        }
    }
}

/// The words that a call uses in its error texts.
#[derive(Clone, Debug)]
pub(crate) struct Words {
    /// What the call does to the task: `stored`, `changed`, `deleted`.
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

impl Words {
    /// The error for a write that was rejected, not done, or has an unknown result.
    pub(crate) fn error(&self, failed: Failed) -> ApiError {
        let Self { done, if_unknown, .. } = self;
        match failed {
            Failed::Rejected(rejection) => self.rejected(&rejection),
            Failed::NotDone(NotDone::TooMany { limit, retry_after_ms }) => ApiError {
                retry_after_ms: Some(retry_after_ms),
                ..ApiError::new(
                    Kind::TooMany,
                    format!("too many requests: {limit} is reached; try again after {retry_after_ms} ms"),
                )
            },
            Failed::NotDone(NotDone::DiskReserve) => ApiError::new(
                Kind::DiskReserve,
                format!(
                    "the task was not {done}: the disk of the node that leads its group is nearly full, and what is left is kept for \
                     deletes and outcomes. Make room on it, or try again later"
                ),
            ),
            Failed::NotDone(NotDone::Quota(exceeded @ Exceeded::TaskBytes { .. })) => {
                ApiError::new(Kind::TooLarge, format!("the task was not {done}: {exceeded}"))
            }
            Failed::NotDone(NotDone::Quota(exceeded)) => ApiError {
                retry_after_ms: Some(BUSY_MS),
                ..ApiError::new(Kind::Quota, format!("the task was not {done}: {exceeded}"))
            },
            Failed::NotDone(NotDone::Unavailable(why)) => {
                ApiError::new(Kind::Unavailable, format!("the task was not {done}: {why}. Try again"))
            }
            Failed::Unknown => ApiError::new(
                Kind::Unknown,
                format!("whether the task was {done} is not known. {if_unknown}"),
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
            Rejection::NotFound => ApiError::new(Kind::NotFound, format!("no task has this {id}")),
            Rejection::Taken => ApiError::new(
                Kind::Taken,
                format!("{id} exists with a different content, or was deleted a short time ago: choose another {id}"),
            ),
            Rejection::Past { now_ms } => ApiError::new(
                Kind::Past,
                format!("`{instant}` is before now, which is {}", format_instant(*now_ms)),
            )
            .about(instant),
            Rejection::Deleted => ApiError::new(Kind::Deleted, rejection.to_string()),
            Rejection::Exists { .. } => ApiError::new(Kind::Exists, rejection.to_string()),
            Rejection::Outdated { .. } => ApiError::new(Kind::Outdated, rejection.to_string()),
            Rejection::BadSchedule(_) => ApiError::new(Kind::BadSchedule, rejection.to_string()).about("schedule"),
            Rejection::Finished => ApiError::new(Kind::Finished, rejection.to_string()),
            Rejection::Firing => ApiError::new(Kind::Firing, rejection.to_string()),
            Rejection::NotFailed => ApiError::new(Kind::NotFailed, rejection.to_string()),
            Rejection::Invalid(invalid) => invalid.clone().into(),
            Rejection::Busy { .. } => ApiError {
                retry_after_ms: Some(BUSY_MS),
                ..ApiError::new(Kind::TooMany, rejection.to_string())
            },
        }
    }
}

/// The error for a read that failed.
pub(crate) fn read_error(failed: Failed, id: &str) -> ApiError {
    match failed {
        Failed::Rejected(_) => ApiError::new(Kind::NotFound, format!("no task has this {id}")),
        Failed::NotDone(NotDone::Unavailable(why)) => ApiError::new(
            Kind::Unavailable,
            format!("the task could not be read: {why}. Try again"),
        ),
        Failed::NotDone(_) | Failed::Unknown => {
            ApiError::new(Kind::Unavailable, "the task could not be read. Try again")
        }
    }
}
