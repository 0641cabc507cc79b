//! The duration of a run, as every page shows it: from the start of its first attempt to its outcome. After a manual
//! retry, only that retry counts.

use std::fmt;

use crate::format::elapsed;
use xcron_types::fires::{Attempt, Fire};
use xcron_types::json::Timestamp;
use xcron_types::limits::ATTEMPTS_KEPT;
use xcron_types::runs::Run;

#[derive(Clone, Copy)]
pub(crate) struct RunDuration {
    pub(crate) ms: u64,
    /// Whether the run's first attempts are no longer on record, so that it has taken longer.
    is_lower_bound: bool,
}

impl RunDuration {
    /// The time from the first of `attempts` to `end`. `None` if there is no attempt.
    pub(crate) fn until(attempts: &[Attempt], end: Timestamp) -> Option<Self> {
        let first = attempts.first()?;
        let until_end_ms = end.as_millis().saturating_sub(first.started_at.as_millis());
        Some(Self {
            // The outcome's time is coarser than the attempt's own measurement, and stands still on a test clock.
            ms: until_end_ms.max(first.took_ms),
            is_lower_bound: first.attempt > 1,
        })
    }

    /// The duration of an entry of a task's history. `None` if no attempt is on record.
    pub(crate) fn of_fire(fire: &Fire) -> Option<Self> {
        Self::until(&fire.log, fire.outcome.at)
    }

    /// The duration of an entry of the list of runs. `None` if no attempt is on record.
    pub(crate) fn of_listed(run: &Run) -> Option<Self> {
        Some(Self {
            ms: run.duration_ms?,
            is_lower_bound: usize::from(run.attempts) > ATTEMPTS_KEPT,
        })
    }
}

impl fmt::Display for RunDuration {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sign = if self.is_lower_bound { "≥ " } else { "" };
        write!(formatter, "{sign}{}", elapsed(self.ms))
    }
}
