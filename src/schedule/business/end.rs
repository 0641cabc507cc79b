//! Converts the end of a calendar, and other dates, into instants in the time zone of a schedule.

use crate::LocalClock;
use crate::business::{Business, in_ms};
use crate::calendar::Day;
use crate::times::DAY;

impl Business {
    /// The first instant that the calendar does not cover, if it has `valid_until`.
    pub fn calendar_end_ms(&self) -> Option<u64> {
        self.end_of_day_ms(self.calendar.days.valid_until?)
    }

    /// The first instant after `day`, in the time zone of the first cron expression.
    pub fn end_of_day_ms(&self, day: Day) -> Option<u64> {
        let clock = LocalClock::of(self.first_line()?);
        Some(clock.instant_ms(in_ms((day.0 + 1) * DAY)))
    }

    /// The first instant of the local day that contains `at_ms`.
    pub fn start_of_day_ms(&self, at_ms: u64) -> u64 {
        let day = self.first_line().map(|line| line.local_day_and_second(at_ms).0);
        day.and_then(|day| self.end_of_day_ms(day.plus_days(-1)))
            .unwrap_or(at_ms)
    }
}
