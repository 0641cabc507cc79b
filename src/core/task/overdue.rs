//! The marks that a task keeps so that each overdue run or period is reported only once. Their stored format must not change.

use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

use crate::task::alerted::RuleId;
use crate::task::fire::FireKey;

/// Records which of a task's overdue runs and periods have been reported. Times are in milliseconds since the Unix
/// epoch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OverdueMarks {
    /// Raised by each report, so that a proposal that is repeated after a timeout has no second effect.
    pub(crate) version: u32,
    /// The alert rules that have been notified of all reported items. A rule that is added later is notified of them
    /// once.
    pub(crate) rules: Vec<RuleId>,
    /// The [`item_number`] of each run or period that has been reported as overdue. Ranges keep a year of missed
    /// periods at a few bytes.
    reported: Vec<RangeInclusive<u64>>,
    /// When the latest reminder, or else the first alert, was raised. The next reminder is due one day later.
    pub(crate) reminded_ms: u64,
    /// When the latest time-limited pause ended. The overdue deadline of work that the pause held counts from then.
    pub(crate) resumed_ms: u64,
}

impl OverdueMarks {
    pub(crate) fn has_reported(&self, fire: FireKey) -> bool {
        let number = item_number(fire);
        self.reported.iter().any(|range| range.contains(&number))
    }

    pub(crate) fn set_reported(&mut self, fires: impl Iterator<Item = FireKey>) {
        let mut numbers: Vec<u64> = fires.map(item_number).collect();
        numbers.sort_unstable();
        let adjacent = numbers.chunk_by(|number, next| next - number <= 1);
        self.reported = adjacent
            .map(|numbers| numbers[0]..=numbers[numbers.len() - 1])
            .collect();
    }
}

/// Identifies a run or a period within its task. A period keeps its number through retries, although each has another due time.
fn item_number(fire: FireKey) -> u64 {
    match fire.trigger.period() {
        Some(period) => u64::from(period.round) << 32 | u64::from(period.index),
        None => fire.due_ms ^ u64::from(fire.number) << 44,
    }
}
