//! Computes which days a cron expression matches, 64 days at a time, as the bits of one integer. Days are counted from
//! 1970-01-01.

use jiff::Timestamp;
use jiff::tz::Offset;

use crate::calendar::Day;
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

/// The calendar months that overlap `day..=last_day`, where days are counted from 1970-01-01. The list ends early at
/// the end of the year 9999, because later dates cannot be represented.
pub(super) fn months(mut day: i64, last_day: i64) -> Vec<Month> {
    let mut months = Vec::new();

    while day <= last_day
        && let Ok(midnight) = Timestamp::from_second(day * DAY)
    {
        let date = Offset::UTC.to_datetime(midnight).date();
        let days_since_first = i64::from(date.day()) - 1;
        let month = Month {
            first_day: day - days_since_first,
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
            let matches_month = (self.fields.month.bits >> month.number) & 1 == 1;
            if !matches_month || !self.pattern.has_year_of(month.first_day) {
                continue;
            }

            // Shift the month's mask so that bit 0 stands for `day` rather than for the first of the month.
            let days_until_month = month.first_day - day;
            days |= match days_until_month {
                // If the month begins 3 days after `day`, its first day moves up to bit 3.
                0..64 => self.matching_days_in(month) << days_until_month,
                // If the month began 3 days before `day`, its first 3 days are shifted out.
                -63..0 => self.matching_days_in(month) >> -days_until_month,
                _ => 0,
            };
        }

        days
    }

    /// A bit mask of the days in `month` that the expression matches. Bit 0 is the first of the month.
    fn matching_days_in(&self, month: &Month) -> Bits {
        let dates = self.fields.day_of_month;
        let weekdays = self.fields.day_of_week;

        // Special syntax, such as `L` for the last day, matches different days in each month.
        let has_special_syntax = dates.special_day.is_some() || weekdays.special_day.is_some();
        if has_special_syntax {
            return self.test_each_day_of(month);
        }

        let by_date = days_with_dates(dates.bits);
        let by_weekday = days_with_weekdays(weekdays.bits, Day(month.first_day));

        let days = match self.fields.day_rule() {
            DayRule::BothFields => by_date & by_weekday,
            DayRule::EitherField => by_date | by_weekday,
        };
        let whole_month = (1 << month.days) - 1;
        days & whole_month
    }

    /// Builds the bit mask of the matching days in `month` the slow way, one day at a time.
    fn test_each_day_of(&self, month: &Month) -> Bits {
        steps::charge_search_budget(MONTH_SCAN_STEPS);

        let matching = (0..month.days).filter(|day| self.pattern.has_day(month.first_day + day));
        matching.fold(0, |days, day| days | 1 << day)
    }
}

/// Converts the mask of a day-of-month field, in which bit n is the nth of the month, so that bit 0 is the first.
fn days_with_dates(dates: Bits) -> Bits {
    dates >> 1
}

/// A bit mask of the days in the five weeks from `first` on that fall on one of `weekdays`. Bit 0 is Sunday in
/// `weekdays`, and `first` in the result.
fn days_with_weekdays(weekdays: Bits, first: Day) -> Bits {
    const ONE_WEEK: Bits = 0b111_1111;

    // Rotate the seven bits so that the week begins on the weekday of `first`.
    let rotation = first.weekday();
    let first_week = (weekdays >> rotation | weekdays << (7 - rotation)) & ONE_WEEK;
    repeat_for_five_weeks(first_week)
}

/// Repeats a week's seven bits five times, which covers any month.
fn repeat_for_five_weeks(week: Bits) -> Bits {
    const EVERY_SEVENTH_BIT: Bits = 0x1020_4081;
    week * EVERY_SEVENTH_BIT
}
