//! Checks that an optional field is within its range.

use std::fmt::Display;
use std::ops::RangeInclusive;

use xcron_types::instant::duration;
use xcron_types::json::{Duration, Invalid, must_be};

/// Checks that an optional duration is within `range_ms`, and returns it in milliseconds.
pub(crate) fn duration_within(
    field: impl Display,
    given: Option<Duration>,
    range_ms: RangeInclusive<u64>,
) -> Result<Option<u64>, Invalid> {
    match given.map(Duration::as_millis) {
        Some(ms) if !range_ms.contains(&ms) => {
            let min = duration(*range_ms.start());
            let max = duration(*range_ms.end());
            Err(must_be(field, format_args!("a duration from {min} to {max}")))
        }
        ms => Ok(ms),
    }
}

pub(crate) fn integer_within<T: PartialOrd + Display>(
    field: &str,
    given: Option<T>,
    range: RangeInclusive<T>,
) -> Result<Option<T>, Invalid> {
    if given.as_ref().is_some_and(|number| !range.contains(number)) {
        return Err(must_be(
            field,
            format_args!("an integer from {} to {}", range.start(), range.end()),
        ));
    }
    Ok(given)
}
