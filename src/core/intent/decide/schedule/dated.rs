//! Finds a schedule's due time by its dates.

use std::ops::Range;

use crate::form::schedule::TIMEZONE_DEFAULT;
use xcron_schedule::{LocalClock, Timetable};

pub(super) const DAY_MS: u64 = 86_400_000;

/// A schedule with set times, and the zone in which its due times have their dates.
pub(super) struct DatedSchedule {
    pub(super) timetable: Timetable,
    /// The timetable without its start and end, which must not make a daily run look like the only one of its month.
    unbounded: Timetable,
    pub(super) clock: LocalClock,
}

impl DatedSchedule {
    /// Returns `None` for a timer or a fixed delay.
    pub(super) fn new(timetable: Option<&Timetable>, zone: Option<&str>) -> Option<Self> {
        let timetable = timetable.filter(|timetable| timetable.fixed_delay_ms().is_none())?;
        Some(Self {
            timetable: timetable.clone(),
            unbounded: Timetable::new(timetable.rhythm.clone()),
            clock: LocalClock::new(zone.unwrap_or(TIMEZONE_DEFAULT)).ok()?,
        })
    }

    pub(super) fn midnight_ms(&self, day: i64) -> u64 {
        self.clock.instant_ms(day.max(0).unsigned_abs() * DAY_MS)
    }

    pub(super) fn only_due_time_in(&self, days: &Range<i64>) -> Option<u64> {
        let end_ms = self.midnight_ms(days.end);
        let due_ms = (self.unbounded).next_between(self.midnight_ms(days.start).saturating_sub(1), end_ms)?;
        let is_alone = self.unbounded.next_between(due_ms, end_ms).is_none();
        (is_alone && self.timetable.has(due_ms)).then_some(due_ms)
    }
}
