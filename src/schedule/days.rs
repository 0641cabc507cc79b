//! Computes which days a cron expression matches, 64 days at a time, as the bits of one integer. Days are counted from
//! 1970-01-01.

use jiff::Timestamp;
use jiff::tz::Offset;

use crate::field::Bits;
use crate::line::DayRule;
use crate::times::DAY;
use crate::{Cron, steps};

/// The cost of a month whose days must be tested one by one, in steps (the units of the budget that limits a due-time
/// search).
const MONTH_SCAN_STEPS: u64 = 150;

pub(super) struct Month {
    first_day: i64,
    days: i64,
    /// The month of the year, from 1 to 12.
    number: i8,
}

/// The months that overlap `day..=last_day`, up to the end of the year 9999. Days are counted from 1970-01-01, and each
/// has [`DAY`] seconds.
pub(super) fn months(mut day: i64, last_day: i64) -> Vec<Month> {
    let mut months = Vec::new();

    while day <= last_day
        && let Ok(midnight) = Timestamp::from_second(day * DAY)
    {
        let date = Offset::UTC.to_datetime(midnight).date();
        let month = Month {
            first_day: day + 1 - i64::from(date.day()),
            days: date.days_in_month().into(),
            number: date.month(),
        };

        day = month.first_day + month.days;
        months.push(month);
    }

    months
}

impl Cron {
    /// A bit mask in which bit n is set if the expression matches the local day `day + n`. `months` must cover all 64
    /// days.
    pub(super) fn days_from(&self, day: i64, months: &[Month]) -> Bits {
        let mut days = 0;

        for month in months {
            let matches_month = self.fields.month.bits >> month.number & 1 == 1;
            if !matches_month || !self.pattern.has_year_of(month.first_day) {
                continue;
            }

            // Shift the month's mask so that bit 0 stands for `day`.
            days |= match month.first_day - day {
                ahead @ 0..64 => self.days_of(month) << ahead,
                ahead @ -63..0 => self.days_of(month) >> -ahead,
                _ => 0,
            };
        }

        days
    }

    /// A bit mask of the days in `month` that the expression matches. Bit 0 is the first of the month.
    fn days_of(&self, month: &Month) -> Bits {
        let dates = self.fields.day_of_month;
        let weekdays = self.fields.day_of_week;

        // A sign such as `L` (last) has no fixed mask, so test each day.
        if dates.sign.is_some() || weekdays.sign.is_some() {
            steps::charge_search_budget(MONTH_SCAN_STEPS);
            let matching = (0..month.days).filter(|day| self.pattern.has_day(month.first_day + day));
            return matching.fold(0, |days, day| days | 1 << day);
        }

        // Rotate the week so that it starts on the first of the month, and repeat it. 1970-01-01 was a Thursday.
        let first_weekday = (month.first_day + 4).rem_euclid(7);
        let week = (weekdays.bits >> first_weekday | weekdays.bits << (7 - first_weekday)) & 0x7f;
        let by_weekday = repeat_for_five_weeks(week);
        let by_date = dates.bits >> 1;

        let days = match self.fields.day_rule() {
            DayRule::Both => by_date & by_weekday,
            DayRule::Either => by_date | by_weekday,
        };
        let whole_month = (1 << month.days) - 1;
        days & whole_month
    }
}

/// Repeats a week's seven bits five times, which covers any month.
fn repeat_for_five_weeks(week: Bits) -> Bits {
    const EVERY_SEVENTH_BIT: Bits = 0x1020_4081;
    week * EVERY_SEVENTH_BIT
}
