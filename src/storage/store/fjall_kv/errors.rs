//! Tells whether an error of fjall or of a file means damage, or a disk that refuses.

use std::fmt::Display;
use std::path::Path;

use crate::store::kv::KvError;

pub(super) fn translate(path: &Path, error: impl Into<fjall::Error>) -> KvError {
    match error.into() {
        fjall::Error::Locked => KvError::InUse {
            path: path.display().to_string(),
        },
        fjall::Error::Storage(lsm_tree::Error::ChecksumMismatch { .. }) => damaged(path, &"block checksum mismatch"),
        error if is_refusal(&error) => refused(path, &error),
        error => damaged(path, &error),
    }
}

/// For the errors of reading a file that must exist.
pub(super) fn unreadable(path: &Path) -> impl Fn(std::io::Error) -> KvError {
    move |error| match error.kind() {
        std::io::ErrorKind::NotFound => damaged(path, &"the file is missing"),
        _ => translate(path, error),
    }
}

pub(super) fn refused(path: &Path, what: &impl Display) -> KvError {
    let (path, what) = (path.display().to_string(), what.to_string());
    KvError::Disk { path, what }
}

pub(super) fn damaged(path: &Path, what: &impl Display) -> KvError {
    let (path, what) = (path.display().to_string(), what.to_string());
    KvError::Damaged { path, what }
}

/// Whether the operating system refused an operation, as opposed to damaged data. A missing, shortened or unexpected
/// file, or an invalid offset, means that the directory was changed, so it counts as damage.
fn is_refusal(error: &fjall::Error) -> bool {
    use std::io::ErrorKind::{AlreadyExists, InvalidData, InvalidInput, NotFound, UnexpectedEof};
    let mut cause: Option<&(dyn std::error::Error + 'static)> = Some(error);
    while let Some(error) = cause {
        if let Some(io) = error.downcast_ref::<std::io::Error>() {
            return !matches!(
                io.kind(),
                AlreadyExists | InvalidData | InvalidInput | NotFound | UnexpectedEof
            );
        }
        cause = error.source();
    }
    false
}
