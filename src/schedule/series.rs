//! One series of due times: a crontab line, an interval, or a single instant.

use crate::seconds::Seconds;
use crate::times::DAY;
use crate::{Cron, LocalInterval, Missed};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Series {
    Cron(Cron),
    Every {
        /// At least 1.
        interval_ms: u64,
        /// Any due time of the series, in milliseconds since the Unix epoch, or [`Series::FLOATING_ANCHOR`].
        anchor_ms: u64,
    },
    Local(LocalInterval),
    /// Only as a part of a list: a one-shot has no timetable.
    Once {
        /// Milliseconds since the Unix epoch.
        at_ms: u64,
    },
}

impl Series {
    /// The anchor of a fixed delay. Such a series has no grid: its next due time is one interval after any given instant,
    /// and no due time is ever missed. The value is beyond every valid instant.
    pub const FLOATING_ANCHOR: u64 = u64::MAX;

    pub(super) fn fixed_delay_ms(&self) -> Option<u64> {
        match *self {
            Self::Every {
                interval_ms,
                anchor_ms: Self::FLOATING_ANCHOR,
            } => Some(interval_ms),
            _ => None,
        }
    }

    pub(super) fn next_after(&self, after_ms: u64) -> Option<u64> {
        match self {
            Self::Cron(cron) => cron.next_after(after_ms),
            Self::Local(interval) => interval.next_after(after_ms),
            Self::Once { at_ms } => Some(*at_ms).filter(|at_ms| *at_ms > after_ms),
            Self::Every {
                interval_ms,
                anchor_ms: Self::FLOATING_ANCHOR,
            } => after_ms.checked_add(*interval_ms),
            Self::Every { interval_ms, anchor_ms } => {
                let phase_ms = anchor_ms % interval_ms;
                match after_ms.checked_sub(phase_ms) {
                    Some(since_ms) => (since_ms / interval_ms + 1)
                        .checked_mul(*interval_ms)?
                        .checked_add(phase_ms),
                    None => Some(phase_ms),
                }
            }
        }
    }

    pub(super) fn missed(&self, due_ms: u64, now_ms: u64) -> Missed {
        if let Self::Cron(cron) = self {
            return cron.missed(due_ms, now_ms);
        }
        // A client may have moved the first one away from the series.
        let next_ms = self.next_after(due_ms).filter(|next_ms| *next_ms <= now_ms);
        match (self, next_ms) {
            (_, None)
            | (
                Self::Every {
                    anchor_ms: Self::FLOATING_ANCHOR,
                    ..
                },
                _,
            ) => Missed {
                latest_ms: due_ms,
                skipped: 0,
            },
            (Self::Local(interval), Some(_)) => interval.missed(due_ms, now_ms),
            (Self::Cron(_) | Self::Once { .. }, Some(latest_ms)) => Missed { latest_ms, skipped: 1 },
            (Self::Every { interval_ms, .. }, Some(next_ms)) => {
                let further = (now_ms - next_ms) / interval_ms;
                Missed {
                    latest_ms: next_ms + further * interval_ms,
                    skipped: further + 1,
                }
            }
        }
    }

    /// Adds the due times of a day to `dues`. The due times must be whole seconds. The day is counted from 1970-01-01 in UTC.
    /// Returns the work: a measure of the time that this took.
    pub(super) fn put_day(&self, day: i64, dues: &mut Seconds) -> usize {
        let midnight = day * DAY;
        if let Self::Cron(cron) = self {
            return cron.put_dues(midnight, dues);
        }
        let before_ms = u64::try_from(midnight * 1_000).unwrap_or(0).saturating_sub(1);
        let first = self
            .next_after(before_ms)
            .and_then(|first_ms| i64::try_from(first_ms / 1_000).ok());
        let Some(first) = first.map(|first| first - midnight).filter(|first| *first < DAY) else {
            return 0;
        };
        match self {
            Self::Every { interval_ms, .. } => {
                dues.put_series(first, i64::try_from(interval_ms / 1_000).unwrap_or(DAY));
            }
            Self::Local(interval) => {
                dues.put(first, true);

                // After clocks go forward, two due times can fall on one day of UTC.
                let second_ms = interval.next_after((midnight + first).unsigned_abs() * 1_000);
                let second = second_ms.map(|ms| (ms / 1_000).cast_signed() - midnight);
                if let Some(second) = second.filter(|second| *second < DAY) {
                    dues.put(second, true);
                }
            }
            Self::Cron(_) | Self::Once { .. } => dues.put(first, true),
        }
        1
    }
}
