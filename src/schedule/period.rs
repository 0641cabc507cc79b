//! Converts days, weeks and months between dates, period indexes and labels such as `2027-W09`.

use jiff::civil::{Date, ISOWeekDate, Weekday};
use serde::{Deserialize, Serialize};

use crate::calendar::Day;
use xcron_types::instant::read_date;
use xcron_types::text::plain;

/// The length of a period: the span of time that one run of a task processes. Periods are indexed from 1970, and a
/// business day has the same index as its calendar day. This type is stored on disk, so add variants only at the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Unit {
    Day,
    BusinessDay,
    Week,
    Month,
}

impl Unit {
    pub const ALL: [Self; 4] = [Self::Day, Self::BusinessDay, Self::Week, Self::Month];

    /// The index of the period that contains `day`.
    pub fn index(self, day: Day) -> u32 {
        let index = match self {
            Self::Day | Self::BusinessDay => day.0,
            // Weeks start on Monday, and 1 January 1970 was a Thursday.
            Self::Week => (day.0 + 3) / 7,
            Self::Month => (i64::from(day.date().0.year()) - 1970) * 12 + i64::from(day.date().0.month()) - 1,
        };
        index.try_into().unwrap_or(0)
    }

    pub fn first_day(self, index: u32) -> Day {
        match self {
            Self::Day | Self::BusinessDay => Day(index.into()),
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
        };

        match date {
            Some(date) if date.year() < 9_000 && Day::of(date) >= self.first_day(0) => Ok(self.index(Day::of(date))),
            _ => Err(format!("must be {expected}")),
        }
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
        for (unit, day) in Unit::ALL
            .into_iter()
            .flat_map(|unit| (19_000..24_000).map(move |day| (unit, Day(day))))
        {
            let index = unit.index(day);
            assert!((unit.first_day(index)..unit.first_day(index + 1)).contains(&day));
            assert_eq!(unit.parse(&unit.label(index)), Ok(index));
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
