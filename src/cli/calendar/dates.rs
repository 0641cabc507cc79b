//! Holds the holidays and workdays from flags or an imported file, and merges them into a stored calendar. No I/O.

use std::collections::{BTreeMap, BTreeSet};

use jiff::ToSpan;
use jiff::civil::Weekday;
use xcron_core::form::calendar;

use xcron_types::calendars::CalendarDefinition;
use xcron_types::json::Date;
use xcron_types::text::escaped;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Holiday,
    Workday,
}

impl Kind {
    fn word(self) -> &'static str {
        match self {
            Self::Holiday => "holiday",
            Self::Workday => "workday",
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Dates {
    /// The kind and name of each date. The name is empty if none was given.
    pub(super) days: BTreeMap<Date, (Kind, String)>,
    pub(super) removed: Vec<Date>,
    pub(super) weekend: Option<Vec<String>>,
    pub(super) valid_until: Option<Date>,
    /// The inclusive date range in which the file classifies every day. `None` if the file lists only exceptions.
    pub(super) covers: Option<(Date, Date)>,
    /// Messages for the user about the parts of the file that were not imported.
    pub(super) skipped: Vec<String>,
    /// Messages about the parts of the file that may have been misread, or that have no effect.
    pub(super) warnings: Vec<String>,
}

impl Dates {
    pub(super) fn add(&mut self, date: Date, kind: Kind, name: &str) -> Result<(), String> {
        if self.days.entry(date).or_insert_with(|| (kind, name.to_owned())).0 != kind {
            return Err(format!("{date} is both a holiday and a workday"));
        }

        Ok(())
    }

    /// The first and last date that the input covers. `None` if it has no dates.
    pub(super) fn span(&self) -> Option<(Date, Date)> {
        self.covers
            .or_else(|| Some((*self.days.keys().next()?, *self.days.keys().next_back()?)))
    }

    pub(super) fn of(&self, wanted: Kind) -> impl Iterator<Item = Date> {
        self.days
            .iter()
            .filter(move |(_, (kind, _))| *kind == wanted)
            .map(|(date, _)| *date)
    }

    /// A summary line with the number of business days that `new` has in each year of the input, up to `valid_until`.
    pub(super) fn business_days(&self, new: &CalendarDefinition) -> Option<String> {
        let ((first, last), weekend) = (self.span()?, weekend_of(new.weekend.as_ref()).ok()?);
        let is_worked = |date: &Date| {
            new.workdays.binary_search(date).is_ok()
                || !weekend.contains(&date.0.weekday()) && new.holidays.binary_search(date).is_err()
        };
        let year = |start: jiff::civil::Date| {
            let end = Date(start.last_of_year());
            let until = new.valid_until.filter(|until| *until < end && until.0 >= start);
            let count = between(Date(start), until.unwrap_or(end)).filter(is_worked).count();
            format!(
                "{count} in {}{}",
                start.year(),
                until.map_or(String::new(), |until| format!(" (until {until})"))
            )
        };
        let years = first
            .0
            .first_of_year()
            .series(1.year())
            .take_while(|start| *start <= last.0);
        Some(format!(
            "business days: {}",
            years.map(year).collect::<Vec<_>>().join(", ")
        ))
    }

    pub(super) fn of_lists(holidays: &[Date], workdays: &[Date]) -> Result<Self, String> {
        let mut dates = Self::default();
        for (list, kind) in [(holidays, Kind::Holiday), (workdays, Kind::Workday)] {
            list.iter().try_for_each(|date| dates.add(*date, kind, ""))?;
        }
        Ok(dates)
    }

    /// Marks for removal the stored dates that the file omits between its first and last date, and extends
    /// `valid_until`.
    ///
    /// Only the kinds of dates that the file contains are replaced. So next year's file leaves this year's dates alone,
    /// and a file of workdays leaves the holidays alone.
    pub(super) fn replacing_span(mut self, stored: &CalendarDefinition) -> Self {
        let Some((first, last)) = self.span() else { return self };
        let [has_holidays, has_workdays] =
            [Kind::Holiday, Kind::Workday].map(|kind| self.covers.is_some() || self.of(kind).next().is_some());
        let replaced = stored
            .holidays
            .iter()
            .filter(|_| has_holidays)
            .chain(stored.workdays.iter().filter(|_| has_workdays));
        self.removed = replaced
            .filter(|date| (first..=last).contains(date) && !self.days.contains_key(date))
            .copied()
            .collect();
        // Assume that the file is complete up to the end of its last date's year. A last date in January does not count
        // for that year, because files often end with the next New Year's Day.
        let year_end = Date(last.0.saturating_sub(1.month()).last_of_year());
        let end = if self.covers.is_some() {
            last
        } else {
            last.max(year_end)
        };
        // Without `valid_until`, all stored dates are in effect, so the new `valid_until` must not cut any of them off.
        let counted = stored
            .holidays
            .iter()
            .chain(&stored.workdays)
            .filter(|_| stored.valid_until.is_none());
        let end = counted.copied().fold(end, Date::max);
        self.valid_until = self.valid_until.or(stored
            .valid_until
            .max(Some(end).filter(|_| has_holidays || stored.holidays.is_empty())));
        self
    }

    pub(super) fn applied_to(&self, stored: &CalendarDefinition) -> CalendarDefinition {
        let list = |stored: &[Date], wanted: Kind| {
            let kept = stored
                .iter()
                .filter(|date| !self.days.contains_key(date) && !self.removed.contains(date));

            let mut dates: Vec<Date> = kept.copied().chain(self.of(wanted)).collect();
            dates.sort_unstable();
            dates
        };
        CalendarDefinition {
            weekend: self.weekend.clone().or_else(|| stored.weekend.clone()),
            holidays: list(&stored.holidays, Kind::Holiday),
            workdays: list(&stored.workdays, Kind::Workday),
            valid_until: self.valid_until.or(stored.valid_until),
        }
    }

    /// Warnings about likely mistakes in the input, about dates after `valid_until`, and about a year without holidays.
    pub(super) fn doubts(&self, new: &CalendarDefinition) -> Vec<String> {
        let mut doubts = self.warnings.clone();
        if let Some((last, until)) = self
            .days
            .keys()
            .next_back()
            .zip(new.valid_until)
            .filter(|(last, until)| *last > until)
        {
            doubts.push(format!(
                "dates after {until}, such as {last}, do not count: raise --valid-until"
            ));
        }

        let years: BTreeSet<i16> = new.holidays.iter().map(|date| date.0.year()).collect();
        let given = self.days.keys().map(|date| date.0.year() - 1);
        let gap = given
            .filter(|year| !years.contains(year) && years.first() < Some(year) && !years.is_empty())
            .min();
        doubts.extend(gap.map(|year| format!("the calendar has no holidays in {year}, but counts as valid then")));
        doubts
    }

    /// A line for each date that `new` adds to the `old` calendar, and for each that it removes.
    pub(super) fn differences(&self, old: &CalendarDefinition, new: &CalendarDefinition) -> Vec<String> {
        let [old, new] = [old, new].map(|calendar| {
            Self::of_lists(&calendar.holidays, &calendar.workdays)
                .unwrap_or_default()
                .days
        });
        let added = new
            .iter()
            .filter(|(date, day)| old.get(date) != Some(day))
            .map(|(date, (kind, _))| {
                let name = self.days.get(date).map_or("", |(_, name)| name);
                format!("+ {date} {} {}", kind.word(), escaped(name))
                    .trim_end()
                    .to_owned()
            });
        let removed = old.keys().filter(|date| !new.contains_key(date));
        added.chain(removed.map(|date| format!("- {date}"))).collect()
    }
}

/// Every date from `first` to `last`, inclusive.
pub(super) fn between(first: Date, last: Date) -> impl Iterator<Item = Date> {
    first.0.series(1.day()).map(Date).take_while(move |date| *date <= last)
}

/// Parses the names of weekend days by the API's rules. `None` gives the default weekend.
pub(super) fn weekend_of(names: Option<&Vec<String>>) -> Result<Vec<Weekday>, String> {
    let days = calendar::read(&CalendarDefinition {
        weekend: names.cloned(),
        ..CalendarDefinition::default()
    })
    .map_err(|invalid| invalid.message)?;
    let names = calendar::show(&days).weekend.unwrap_or_default();
    let week = Weekday::Monday
        .cycle_forward()
        .zip(["MON", "TUE", "WED", "THU", "FRI", "SAT", "SUN"]);
    Ok(week
        .filter(|(_, name)| names.iter().any(|own| own == name))
        .map(|(day, _)| day)
        .collect())
}
