//! Instants as `/xcron/` writes them: Unix seconds. The current time is an argument. Used by `request.rs`.

use crate::http::error::{ApiError, Kind};
use xcron_core::intent::is_past;

/// An instant in Unix seconds, as `/xcron/` writes it.
pub(crate) fn in_seconds(ms: u64) -> String {
    (ms / 1_000).to_string()
}

/// An error if `at_ms` is in the past.
pub(crate) fn not_past(at_ms: u64, now_ms: u64) -> Result<(), ApiError> {
    if is_past(at_ms, now_ms) {
        let now = in_seconds(now_ms);
        return Err(ApiError::new(
            Kind::Past,
            format!("`format` is before now, which is {now}"),
        ));
    }
    Ok(())
}
