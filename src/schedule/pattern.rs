//! Combines the fields on local time. saffron finds the matching days; this is its only user.
//!
//! saffron counts weekdays from 1, treats backward ranges wrongly, and combines the two day fields by its own rule. So it
//! receives only plain lists. If a day must match both fields, two expressions are evaluated in turn.
//! Local instants are seconds since 1970-01-01T00:00:00 on the local clock. `schedule.rs` handles time zones.

use std::ops::{Add, Sub};
use std::time::Duration;

use crate::calendar::Day;
use crate::error::{CronError, Field};
use crate::field::{Bits, Parsed, SpecialDay};
use crate::line::{DayRule, Fields};
use crate::times::{DAY, Times};
use crate::years::Years;

/// How many days ahead the search for a day that matches both day fields goes. Every possible combination of a date and a weekday
/// repeats within 40 years (29 February around 2100).
const SEARCH_DAYS: i64 = 41 * 366;

/// The fields without a time zone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Pattern {
    times: Times,
    /// The matching days. If `and_days` is set, a day must match both.
    days: saffron::Cron,
    and_days: Option<saffron::Cron>,
    /// `None`: every year.
    pub(super) years: Option<Years>,
}

impl Pattern {
    pub(super) fn new(fields: &Fields, years: Option<Years>) -> Result<Self, CronError> {
        let month = list(fields.month.bits, Field::Month);
        let evaluator = |day_of_month: &str, day_of_week: &str| {
            let line = format!("0 0 {day_of_month} {month} {day_of_week}");
            line.parse().map_err(|_| CronError::Unsupported { line })
        };
        let day_of_month = day_text(fields.day_of_month, Field::DayOfMonth);
        let day_of_week = day_text(fields.day_of_week, Field::DayOfWeek);
        let restricted = day_of_month != "*" && day_of_week != "*";
        let (days, and_days) = match fields.day_rule() {
            DayRule::BothFields if restricted => (evaluator(&day_of_month, "*")?, Some(evaluator("*", &day_of_week)?)),
            DayRule::EitherField if !restricted => (evaluator("*", "*")?, None),
            DayRule::BothFields | DayRule::EitherField => (evaluator(&day_of_month, &day_of_week)?, None),
        };
        Ok(Self {
            times: Times {
                hours: fields.hour.bits,
                minutes: fields.minute.bits,
                seconds: fields.second.bits,
            },
            days,
            and_days,
            years,
        })
    }

    /// The first match at or after the local second `from`.
    pub(super) fn first_from(&self, from: i64) -> Option<i64> {
        let day = from.div_euclid(DAY);
        if let Some(time) = self.times.first_from(from.rem_euclid(DAY))
            && self.has_day(day)
        {
            return Some(day * DAY + time);
        }
        let next = self.day_after(day)?;
        self.times.first_from(0).map(|time| next * DAY + time)
    }

    /// The number of matches in the local seconds `from..end`, and the last match. The range may be empty or backward.
    pub(super) fn count(&self, from: i64, end: i64) -> (u64, Option<i64>) {
        if from >= end {
            return (0, None);
        }
        let (mut count, mut last) = (0, None);
        for day in from.div_euclid(DAY)..=(end - 1).div_euclid(DAY) {
            if !self.has_day(day) {
                continue;
            }
            let (start, until) = ((from - day * DAY).max(0), (end - day * DAY).min(DAY));
            let here = match (start, until) {
                (0, DAY) => self.times.per_day(),
                _ => self.times.count_before(until) - self.times.count_before(start),
            };
            if here > 0 {
                count += here;
                last = Some((day, until));
            }
        }
        let last = last.and_then(|(day, until)| Some(day * DAY + self.times.last_before(until)?));
        (count, last)
    }

    pub(super) fn matches(&self, at: i64) -> bool {
        self.count(at, at + 1).0 > 0
    }

    /// The first matching local day after this one. Days are counted from 1970-01-01.
    fn day_after(&self, mut day: i64) -> Option<i64> {
        loop {
            let next = self.day_of_any_year_after(day)?;
            let Some(years) = &self.years else { return Some(next) };
            let year = Day(next).date().0.year();
            match years.first_from(year)? {
                same if same == year => return Some(next),
                later => day = Day::new_year(later).0 - 1,
            }
        }
    }

    fn day_of_any_year_after(&self, day: i64) -> Option<i64> {
        let mut after = day;
        let Some(and_days) = &self.and_days else {
            return next_day(&self.days, after);
        };
        while after < day + SEARCH_DAYS {
            let first = next_day(&self.days, after)?;
            let second = next_day(and_days, first - 1)?;
            if first == second {
                return Some(first);
            }
            after = second - 1;
        }
        None
    }

    pub(super) fn times(&self) -> &Times {
        &self.times
    }

    /// Whether it matches the local day, which is counted from 1970-01-01.
    pub(super) fn has_day(&self, day: i64) -> bool {
        let is_in = |days: &saffron::Cron| days.contains(date(day * DAY));
        is_in(&self.days) && self.and_days.as_ref().is_none_or(is_in) && self.has_year_of(day)
    }

    pub(super) fn has_year_of(&self, day: i64) -> bool {
        (self.years.as_ref()).is_none_or(|years| years.0.binary_search(&Day(day).date().0.year()).is_ok())
    }
}

/// A set as a list of numbers for saffron; `*` if the set is full.
fn list(bits: Bits, field: Field) -> String {
    if bits == field.full() {
        return "*".to_owned();
    }
    let first = u32::from(field == Field::DayOfWeek);
    let numbers = (0..Bits::BITS).filter(|value| bits >> value & 1 == 1);
    numbers
        .map(|value| (value + first).to_string())
        .collect::<Vec<_>>()
        .join(",")
}

/// A day field in saffron's syntax, which counts weekdays from Sunday = 1.
fn day_text(parsed: Parsed, field: Field) -> String {
    match parsed.special_day {
        None => list(parsed.bits, field),
        Some(SpecialDay::LastDay { before: 0 }) => "L".to_owned(),
        Some(SpecialDay::LastDay { before }) => format!("L-{before}"),
        Some(SpecialDay::LastWorkday) => "LW".to_owned(),
        Some(SpecialDay::NearestWorkday { day }) => format!("{day}W"),
        Some(SpecialDay::Nth { weekday, nth }) => format!("{}#{nth}", weekday + 1),
        Some(SpecialDay::LastWeekday { weekday }) => format!("{}L", weekday + 1),
    }
}

/// The first day after `day` that the expression matches. Its time of day is midnight.
fn next_day(expression: &saffron::Cron, day: i64) -> Option<i64> {
    let found = expression.next_after(date(day * DAY));
    found.map(|found| found.timestamp().div_euclid(DAY))
}

/// Passes local time to saffron as UTC. Generic because saffron does not export its date type; the default of that type is the
/// epoch.
fn date<Date>(at: i64) -> Date
where
    Date: Default + Add<Duration, Output = Date> + Sub<Duration, Output = Date>,
{
    let distance = Duration::from_secs(at.unsigned_abs());
    if at < 0 {
        Date::default() - distance
    } else {
        Date::default() + distance
    }
}
