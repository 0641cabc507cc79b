//! The errors of backups, and their kinds, which decide whether work is retried.

use xcron_client::Error as ClientError;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum FailureKind {
    /// None of the other kinds applies.
    Failed,
    /// A location, a key or a request is invalid.
    Usage,
    NotFound,
    /// The state of the location or of the cluster does not allow the operation.
    Conflict,
    /// S3 has refused a request for lack of a permission.
    StoreDenied,
    /// The cluster has refused the token.
    Unauthorised,
    /// The cluster has not responded, or cannot serve the request now.
    Unavailable,
}

impl FailureKind {
    /// Classifies a [`BackupError`], or the error of a request to the cluster. Any other error is [`Self::Failed`].
    pub fn of(error: &anyhow::Error) -> Self {
        if let Some(error) = error.downcast_ref::<BackupError>() {
            return error.kind;
        }

        let Some(client_error) = error.downcast_ref::<ClientError>() else {
            return Self::Failed;
        };
        if matches!(client_error, ClientError::Invalid(_)) {
            return Self::Usage;
        }

        // An error has no HTTP status if, for example, the node is unreachable or the request timed out.
        match client_error.status().map(|status| status.as_u16()) {
            Some(400 | 413 | 415 | 422) => Self::Usage,
            Some(401 | 403) => Self::Unauthorised,
            Some(404 | 410) => Self::NotFound,
            Some(409 | 412) => Self::Conflict,
            Some(408 | 500..=599) | None => Self::Unavailable,
            Some(_) => Self::Failed,
        }
    }
}

/// A location or a key cannot be used. Damage inside a file never has this type, so callers can tell the two apart.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{text}")]
#[non_exhaustive]
pub struct BackupError {
    pub kind: FailureKind,
    pub text: String,
    /// Advice on what the user can do next.
    pub next: Option<String>,
}

impl BackupError {
    pub(crate) fn new(kind: FailureKind, text: impl Into<String>) -> Self {
        Self {
            kind,
            text: text.into(),
            next: None,
        }
    }

    pub(crate) fn next(mut self, next: impl Into<String>) -> Self {
        self.next = Some(next.into());
        self
    }
}

pub(crate) fn usage(text: String) -> anyhow::Error {
    BackupError::new(FailureKind::Usage, text).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kind_follows_from_the_type_and_not_from_the_text() {
        let denied = anyhow::Error::new(BackupError::new(FailureKind::StoreDenied, "no")).context("listing");
        assert_eq!(FailureKind::of(&denied), FailureKind::StoreDenied);
        assert_eq!(
            FailureKind::of(&anyhow::anyhow!("AccessDenied: no")),
            FailureKind::Failed
        );
    }
}
