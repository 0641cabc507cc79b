//! Converts hours, days, weeks and months between times, period indexes and labels such as `2027-W09`.
//!
//! An hour begins when local clocks show a full hour, but its index and label are those of the UTC hour in which it
//! begins. So the two hours from 02:00 on Berlin's longest day have different labels, an edit of the zone renames no
//! hour, and replicas can write labels without time zone data.
//!
//! | Zone | Label | Local times |
//! |---|---|---|
//! | Berlin | `2027-10-31T00Z`, `2027-10-31T01Z` | 02:00 to the second 02:00, and from there to 03:00 |
//! | Kolkata | `2027-03-02T03Z` | 09:00 to 10:00, which begins at 03:30 UTC |
//! | Lord Howe | `2027-04-03T14Z` | 01:00 to 02:00, which takes 90 minutes because clocks go back |
//! | Lord Howe | `2027-10-02T15Z` | 02:30 to 03:00, because clocks skip the first half |

use jiff::civil::{Date, ISOWeekDate, Weekday};
use serde::{Deserialize, Serialize};

use crate::calendar::Day;
use crate::local::LocalClock;
use xcron_types::instant::{Written, read_date, read_instant};
use xcron_types::text::plain;

const HOUR_MS: u64 = 3_600_000;
const HOURS_PER_DAY: u32 = 24;
const DAY_MS: u64 = 24 * HOUR_MS;
const YEAR_MAX: i16 = 8_999;

/// The length of a period: the span of time that one run of a task processes. Periods are indexed from 1970, and a
/// business day has the same index as its calendar day. This type is stored on disk, so add variants only at the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Unit {
    Day,
    BusinessDay,
    Week,
    Month,
    Hour,
}

impl Unit {
    pub const ALL: [Self; 5] = [Self::Day, Self::BusinessDay, Self::Week, Self::Month, Self::Hour];

    /// The index of the period that contains `day`. For hours, that of the first one with this date in its label.
    pub fn index(self, day: Day) -> u32 {
        let index = match self {
            Self::Day | Self::BusinessDay => day.0,
            // Weeks start on Monday, and 1 January 1970 was a Thursday.
            Self::Week => (day.0 + 3) / 7,
            Self::Month => (i64::from(day.date().0.year()) - 1970) * 12 + i64::from(day.date().0.month()) - 1,
            Self::Hour => day.0 * i64::from(HOURS_PER_DAY),
        };
        index.try_into().unwrap_or(0)
    }

    /// The index of the period that contains `at_ms`, in the zone of `clock`.
    pub fn index_at(self, clock: &LocalClock, at_ms: u64) -> u32 {
        if self != Self::Hour {
            return self.index(clock.day(at_ms));
        }

        let utc_hour = u32::try_from(at_ms / HOUR_MS).unwrap_or(u32::MAX);
        if at_ms < self.start_ms(clock, utc_hour) {
            utc_hour.saturating_sub(1)
        } else {
            utc_hour
        }
    }

    /// When the period `index` begins in the zone of `clock`.
    pub fn start_ms(self, clock: &LocalClock, index: u32) -> u64 {
        let utc_start_ms = self.utc_start_ms(index);
        if self != Self::Hour {
            return clock.instant_ms(utc_start_ms);
        }

        let past_local_hour_ms = clock.local_ms(utc_start_ms) % HOUR_MS;
        utc_start_ms + (HOUR_MS - past_local_hour_ms) % HOUR_MS
    }

    /// When the period `index` begins in UTC. This needs no time zone data.
    pub fn utc_start_ms(self, index: u32) -> u64 {
        match self {
            Self::Hour => u64::from(index) * HOUR_MS,
            _ => self.first_day(index).0.max(0).unsigned_abs() * DAY_MS,
        }
    }

    /// The first date of the period `index`. For an hour, the date in its label.
    pub fn first_day(self, index: u32) -> Day {
        match self {
            Self::Day | Self::BusinessDay => Day(index.into()),
            Self::Hour => Day((index / HOURS_PER_DAY).into()),
            Self::Week => Day(i64::from(index) * 7 - 3),
            Self::Month => {
                let year = i16::try_from(1970 + index / 12).unwrap_or(i16::MAX);
                let month = i8::try_from(index % 12 + 1).unwrap_or(1);
                Day::of(Date::new(year, month, 1).unwrap_or(Date::MAX))
            }
        }
    }

    pub fn label(self, index: u32) -> String {
        let date = self.first_day(index).date().0;
        match self {
            Self::Day | Self::BusinessDay => date.to_string(),
            Self::Week => format!("{}-W{:02}", date.iso_week_date().year(), date.iso_week_date().week()),
            Self::Month => format!("{}-{:02}", date.year(), date.month()),
            Self::Hour => format!("{date}T{:02}Z", index % HOURS_PER_DAY),
        }
    }

    /// Parses a [label](Self::label), in any accepted spelling of dates, into a period index. An error is a phrase such
    /// as "must be a month such as 2027-03", to follow the field's name.
    pub fn parse(self, label: &str) -> Result<u32, String> {
        let label = plain(label).trim().to_ascii_lowercase();

        let (date, expected) = match self {
            Self::Day | Self::BusinessDay => (read_date(&label).ok(), "a date such as 2027-03-02"),
            Self::Week => (Self::parse_week(&label), "a week such as 2027-W09"),
            Self::Month => (Self::parse_month(&label), "a month such as 2027-03"),
            Self::Hour => {
                let expected = "must be an hour with Z or its offset, such as 2027-03-02T13Z or 2027-03-02T14+01:00";
                return Self::parse_hour(&label).ok_or_else(|| expected.to_owned());
            }
        };

        match date {
            Some(date) if date.year() <= YEAR_MAX && Day::of(date) >= self.first_day(0) => {
                Ok(self.index(Day::of(date)))
            }
            _ => Err(format!("must be {expected}")),
        }
    }

    /// The index of an hour such as `2027-03-02t13z` or `2027-03-02 14:00+01:00`. The offset is required, because a
    /// local time can occur twice.
    fn parse_hour(label: &str) -> Option<u32> {
        let (local, offset) = label.split_at(label.rfind(['z', '+', '-'])?);
        let is_full_hour = |time: &String| matches!(read_instant(time), Ok(Written::Local(ms)) if ms % HOUR_MS == 0);
        let spellings = [local.to_owned(), format!("{local}:00")];
        let local = spellings.into_iter().find(is_full_hour)?;

        let start_ms = read_instant(&(local + offset)).ok()?.absolute_ms().ok()?;
        let index = u32::try_from(start_ms / HOUR_MS).ok()?;
        (Self::Hour.first_day(index).date().0.year() <= YEAR_MAX).then_some(index)
    }

    /// The Monday of a week such as `2027-w09`.
    fn parse_week(label: &str) -> Option<Date> {
        let (year, week) = label.split_once('w')?;
        let year = year.trim_end_matches(['-', ' ']).parse().ok()?;
        let week = week.parse().ok()?;

        let monday = ISOWeekDate::new(year, week, Weekday::Monday).ok()?;
        Some(monday.date())
    }

    /// The first day of a month such as `2027-03`, `202703` or `march 2027`.
    fn parse_month(label: &str) -> Option<Date> {
        let spellings = [format!("{label}-01"), format!("{label}01"), format!("1 {label}")];
        spellings.iter().find_map(|day| read_date(day).ok())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_date_lies_in_one_period_whose_label_is_read_back() {
        for (unit, day) in [Unit::Day, Unit::BusinessDay, Unit::Week, Unit::Month]
            .into_iter()
            .flat_map(|unit| (19_000..24_000).map(move |day| (unit, Day(day))))
        {
            let index = unit.index(day);
            assert!((unit.first_day(index)..unit.first_day(index + 1)).contains(&day));
            assert_eq!(unit.parse(&unit.label(index)), Ok(index));
        }
    }

    /// The local start and the length in minutes of the hour with this label.
    fn hour_in(zone: &str, label: &str) -> (String, u64) {
        let clock = LocalClock::new(zone).expect("a zone");
        let index = Unit::Hour.parse(label).expect("an hour");
        let [start_ms, end_ms] = [index, index + 1].map(|index| Unit::Hour.start_ms(&clock, index));

        let start = clock.write(start_ms, &[], None, Some("%R%:z")).expect("a valid format");
        (start, (end_ms - start_ms) / 60_000)
    }

    #[test]
    fn an_hour_follows_the_local_clock() {
        for (zone, label, start, minutes) in [
            ("Europe/Berlin", "2027-10-31T00Z", "02:00+02:00", 60),
            ("Europe/Berlin", "2027-10-31T01Z", "02:00+01:00", 60),
            ("Asia/Kolkata", "2027-03-02T03Z", "09:00+05:30", 60),
            ("Asia/Kathmandu", "2027-03-02T03Z", "09:00+05:45", 60),
            ("America/St_Johns", "2027-03-02T03Z", "00:00-03:30", 60),
            ("Australia/Lord_Howe", "2027-04-03T14Z", "01:00+11:00", 90),
            ("Australia/Lord_Howe", "2027-10-02T15Z", "02:30+11:00", 30),
        ] {
            assert_eq!(hour_in(zone, label), (start.to_owned(), minutes), "{zone} {label}");
        }
    }

    #[test]
    fn each_time_lies_in_one_hour_whose_label_is_read_back() {
        let year = Unit::Hour.index(Day::new_year(2027))..Unit::Hour.index(Day::new_year(2028));
        for zone in ["America/St_Johns", "Australia/Lord_Howe", "Pacific/Chatham"] {
            let clock = LocalClock::new(zone).expect("a zone");
            for index in year.clone() {
                let start_ms = Unit::Hour.start_ms(&clock, index);
                let around_start = [start_ms - 1, start_ms].map(|at_ms| Unit::Hour.index_at(&clock, at_ms));
                assert_eq!(around_start, [index - 1, index], "{zone}");
            }
        }
        for index in year {
            assert_eq!(Unit::Hour.parse(&Unit::Hour.label(index)), Ok(index));
        }
    }

    #[test]
    fn an_hour_is_refused_without_an_offset_or_with_minutes() {
        for label in [
            "2027-10-31T02",
            "2027-10-31 02:00",
            "2027-03-02T09:45+05:30",
            "2027-03-02T24Z",
            "2027-03-02Z",
            "1969-12-31T23Z",
            "9999-01-01T00Z",
        ] {
            assert!(Unit::Hour.parse(label).is_err(), "{label}");
        }
    }

    #[test]
    fn a_week_has_the_year_of_its_thursday() {
        assert_eq!(Unit::Week.label(Unit::Week.index(Day::new_year(2027))), "2026-W53");
        assert!(Unit::Week.parse("2027-W53").is_err());
    }

    #[test]
    fn a_label_may_be_spelled_like_any_date_but_not_like_another_unit() {
        let spellings = [
            (
                Unit::Day,
                ["2027-03-02", "2027/3/2", "20270302", "2 March 2027", "2027年3月2日"],
            ),
            (Unit::Week, ["2027-W09", "2027W09", "2027-w9", "2027 W9", " 2027-W09"]),
            (Unit::Month, ["2027-03", "2027/3", "202703", "March 2027", "2027年3月"]),
            (
                Unit::Hour,
                [
                    "2027-03-02T00Z",
                    "2027-03-02T00:00:00.000Z",
                    "2027-03-02T01+01:00",
                    "2027/3/1 19:00-05",
                    "2027-03-02 06:00 +05:30",
                ],
            ),
        ];
        for (unit, _) in spellings {
            for (own, labels) in spellings {
                for label in labels {
                    let read = unit.parse(label).ok().map(|index| unit.label(index));
                    assert_eq!(read.as_deref(), (unit == own).then_some(labels[0]), "{unit:?} {label}");
                }
            }
        }
        assert!(Unit::Day.parse("1969-12-31").is_err());
    }
}
