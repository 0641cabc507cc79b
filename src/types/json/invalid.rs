//! Why a request body is rejected.

use std::fmt::Display;

use serde::{Deserialize, Serialize};

/// The kind of error, which decides the problem code. Sent between nodes: append-only.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Fault {
    /// Not JSON, an unknown field, or a value of the wrong type.
    Malformed,
    /// The callback's body is too large.
    TooLarge,
    /// The schedule is invalid, or it is never due.
    BadSchedule,
    /// The callback has no URL.
    NoUrl,
    /// The callback's URL is not accepted.
    BadUrl,
    /// The body names another namespace than the request.
    OtherNamespace,
    /// A placeholder is not accepted.
    BadTemplate,
}

/// A rejected request, with the message for its client: the field, what is wrong, and what to write.
///
/// A message about a field begins with the field's path in backticks. [`Invalid::field`] depends on it, also for a message from
/// another node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct Invalid {
    pub fault: Fault,
    pub message: String,
}

impl Invalid {
    pub fn new(fault: Fault, message: impl Into<String>) -> Self {
        let message = message.into();
        Self { fault, message }
    }

    /// The path of the field in question, such as `callback.url`.
    pub fn field(&self) -> Option<&str> {
        let (path, _) = self.message.strip_prefix('`')?.split_once('`')?;
        let is_inside = |whole: &&str| {
            path.strip_prefix(whole)
                .is_some_and(|rest| rest.starts_with(['.', '[']))
        };
        Some(COLLECTIONS.into_iter().find(is_inside).unwrap_or(path))
    }

    /// The path that was probably meant, if the field is unknown.
    pub fn meant(&self) -> Option<&str> {
        let (start, end) = HINT;
        let (_, rest) = self.message.split_once(start)?;
        rest.strip_suffix(end)
    }
}

/// An error in an entry of these fields points at the whole field.
const COLLECTIONS: [&str; 5] = [
    "labels",
    "callback.headers",
    "callback.secret_headers",
    "callback.success",
    "callback.on_result.when",
];

/// What stands around the path that was probably meant.
const HINT: (&str, &str) = ("` is an unknown field; did you mean `", "`?");

/// The error for an unknown field that resembles a known one.
pub fn misspelt(field: &str, meant: &str) -> Invalid {
    let (start, end) = HINT;
    malformed(format!("`{field}{start}{meant}{end}"))
}

/// An error with [`Fault::Malformed`].
pub fn malformed(message: impl Into<String>) -> Invalid {
    Invalid::new(Fault::Malformed, message)
}

/// The error "`field` must be what".
pub fn must_be(field: impl Display, what: impl Display) -> Invalid {
    malformed(format!("`{field}` must be {what}"))
}
