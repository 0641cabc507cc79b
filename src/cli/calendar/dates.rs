//! Holds the holidays and workdays from flags or an imported file, and merges them into a stored calendar. No I/O.

use std::collections::{BTreeMap, BTreeSet};

use jiff::ToSpan;
use jiff::civil::Weekday;
use xcron_core::form::calendar;

use xcron_types::calendars::CalendarDefinition;
use xcron_types::json::Date;
use xcron_types::text::escaped;

/// The first year that a calendar can hold.
pub(super) const CALENDAR_YEAR_MIN: i16 = 1970;
/// The last holiday of a calendar year is in this month or later. China's is in early October.
const LAST_HOLIDAY_MONTH_MIN: i8 = 10;
/// From this day of December on, a holiday belongs to the New Year.
const NEW_YEAR_DAY_MIN: i8 = 28;
/// A longer time between the end of a calendar and the start of a file may have holidays that neither lists.
const GAP_DAYS_MAX: i32 = 100;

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
    pub(super) fully_listed_range: Option<(Date, Date)>,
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
        self.fully_listed_range
            .or_else(|| Some((*self.days.keys().next()?, *self.days.keys().next_back()?)))
    }

    pub(super) fn of_kind(&self, wanted: Kind) -> impl Iterator<Item = Date> {
        self.days
            .iter()
            .filter(move |(_, (kind, _))| *kind == wanted)
            .map(|(date, _)| *date)
    }

    pub(super) fn has_any(&self, kind: Kind) -> bool {
        self.of_kind(kind).next().is_some()
    }

    /// A summary line with the number of business days that `new` has in each year of the input, up to `valid_until`.
    pub(super) fn business_days_summary(&self, new: &CalendarDefinition) -> Option<String> {
        let (first, last) = self.span()?;
        let weekend = weekend_of(new.weekend.as_ref()).ok()?;

        let year_starts = first.0.first_of_year().series(1.year()).map(Date);
        let years: Vec<String> = year_starts
            .take_while(|start| *start <= last)
            .map(|start| describe_year(new, &weekend, start))
            .collect();
        Some(format!("business days: {}", years.join(", ")))
    }

    pub(super) fn of_lists(holidays: &[Date], workdays: &[Date]) -> Result<Self, String> {
        let mut dates = Self::default();
        for (list, kind) in [(holidays, Kind::Holiday), (workdays, Kind::Workday)] {
            list.iter().try_for_each(|date| dates.add(*date, kind, ""))?;
        }
        Ok(dates)
    }

    /// Prepares the dates of an imported file to update the `stored` calendar. Sets `removed` to the stored dates that
    /// the file drops, and infers `valid_until` unless the file states it.
    pub(super) fn with_removals_and_validity(mut self, stored: &CalendarDefinition) -> Self {
        let Some((first, last)) = self.span() else { return self };
        self.removed = self.dropped_dates(stored, first, last);

        // A file of workdays alone says nothing about later holidays, so it cannot extend a calendar that has holidays.
        let can_extend_calendar = self.covers(Kind::Holiday) || stored.holidays.is_empty();
        let inferred_end = if can_extend_calendar {
            Some(self.infer_valid_until(last, stored))
        } else {
            stored.valid_until
        };
        if can_extend_calendar {
            self.warn_about_validity(stored, inferred_end, first, last);
        }
        self.valid_until = self.valid_until.or(inferred_end);
        self
    }

    /// Warns if the file, which reaches from `first` to `last`, ends the calendar within a year, or leaves a gap.
    fn warn_about_validity(
        &mut self,
        stored: &CalendarDefinition,
        inferred_end: Option<Date>,
        first: Date,
        last: Date,
    ) {
        let is_end_stated = self.valid_until.is_some() || self.fully_listed_range.is_some();
        if !is_end_stated && inferred_end == Some(last) && last.0 != last.0.last_of_year() {
            self.warnings.push(format!(
                "the calendar is valid only until the file's last date, {last}; if the file is complete beyond that, pass --valid-until"
            ));
        }

        if let Some(stored_end) = stored.valid_until
            && stored_end.0.saturating_add(GAP_DAYS_MAX.days()) < first.0
        {
            self.warnings.push(format!(
                "the calendar ended on {stored_end} and the file begins on {first}, but the days between count as valid"
            ));
        }
    }

    /// Whether the file says which dates are of this kind: it lists some of them, or it classifies every day.
    fn covers(&self, kind: Kind) -> bool {
        self.fully_listed_range.is_some() || self.has_any(kind)
    }

    /// The stored dates from `first` to `last` that the file omits, although it covers their kind.
    ///
    /// So next year's file leaves this year's dates alone, and a file of workdays leaves the holidays alone.
    fn dropped_dates(&self, stored: &CalendarDefinition, first: Date, last: Date) -> Vec<Date> {
        let mut dropped: Vec<Date> = Vec::new();
        if self.covers(Kind::Holiday) {
            dropped.extend(&stored.holidays);
        }
        if self.covers(Kind::Workday) {
            dropped.extend(&stored.workdays);
        }

        dropped.retain(|date| (first..=last).contains(date) && !self.days.contains_key(date));
        dropped
    }

    /// Chooses the calendar's `valid_until` after the import of a file whose last date is `last`. An import never
    /// shortens the validity of the `stored` calendar.
    fn infer_valid_until(&self, last: Date, stored: &CalendarDefinition) -> Date {
        let file_end = if self.lists_rest_of_year(last) {
            Date(last.0.last_of_year())
        } else {
            last
        };

        if let Some(stored_end) = stored.valid_until {
            return file_end.max(stored_end);
        }

        // Without `valid_until`, all stored dates are in effect, so the new `valid_until` must not cut any of them off.
        let stored_dates = stored.holidays.iter().chain(&stored.workdays);
        stored_dates.copied().fold(file_end, Date::max)
    }

    /// Whether the file evidently has no holiday between its `last` date and the end of that year. A file for a fiscal
    /// year or for half a year says nothing about the later months.
    fn lists_rest_of_year(&self, last: Date) -> bool {
        // A file that classifies every day ends exactly on `last`.
        if self.fully_listed_range.is_some() {
            return false;
        }
        let is_christmas_or_later = last.0.month() == 12 && last.0.day() >= 24;
        if is_christmas_or_later {
            return true;
        }

        let is_new_year = |date: &Date| date.0.month() == 12 && date.0.day() >= NEW_YEAR_DAY_MIN;
        let first = self.days.keys().next();
        let starts_with_year = first.is_some_and(|first| first.0.month() == 1 || is_new_year(first));

        // A file of several years is cut off if the year before has holidays over a month later than the last year.
        let month_later_last_year = last.0.saturating_sub(11.months());
        let later_dates = self.days.range(Date(month_later_last_year)..).map(|(date, _)| date);
        let is_cut_off = later_dates
            .take_while(|date| date.0.year() < last.0.year())
            .any(|date| !is_new_year(date));

        starts_with_year && last.0.month() >= LAST_HOLIDAY_MONTH_MIN && !is_cut_off
    }

    pub(super) fn applied_to(&self, stored: &CalendarDefinition) -> CalendarDefinition {
        CalendarDefinition {
            weekend: self.weekend.clone().or_else(|| stored.weekend.clone()),
            holidays: self.merged(&stored.holidays, Kind::Holiday),
            workdays: self.merged(&stored.workdays, Kind::Workday),
            valid_until: self.valid_until.or(stored.valid_until),
        }
    }

    /// The sorted dates of one kind: those of the input, and the stored ones that it neither mentions nor removes.
    fn merged(&self, stored: &[Date], kind: Kind) -> Vec<Date> {
        let mut dates = stored.to_vec();
        dates.retain(|date| !self.days.contains_key(date) && !self.removed.contains(date));
        dates.extend(self.of_kind(kind));
        dates.sort_unstable();
        dates
    }

    /// Returns the warnings for the user: those collected while these dates were read, and those about `new`, the
    /// calendar with these dates applied.
    pub(super) fn likely_mistakes(&self, new: &CalendarDefinition) -> Vec<String> {
        let mut warnings = self.warnings.clone();
        if let Some(last) = self.days.keys().next_back()
            && let Some(until) = new.valid_until
            && *last > until
        {
            warnings.push(format!(
                "dates after {until}, such as {last}, do not count: raise --valid-until"
            ));
        }

        // For example, importing 2029 into a calendar that ends with 2027 leaves 2028 without holidays.
        if let Some(year) = self.skipped_year(new) {
            warnings.push(format!(
                "the calendar has no holidays in {year}, but counts as valid then"
            ));
        }
        warnings
    }

    /// Finds a year without holidays that lies after the first holiday of `new`, and just before a year of the input.
    /// For example, importing 2029 into a calendar that ends with 2027 skips 2028.
    fn skipped_year(&self, new: &CalendarDefinition) -> Option<i16> {
        let holiday_years: BTreeSet<i16> = new.holidays.iter().map(|date| date.0.year()).collect();
        let first_year = holiday_years.first()?;

        let mut preceding_years = self.days.keys().map(|date| date.0.year() - 1);
        preceding_years.find(|year| year > first_year && !holiday_years.contains(year))
    }

    /// The name that the input gives `date`, such as "New Year". Empty if it has none.
    fn name_of(&self, date: Date) -> &str {
        self.days.get(&date).map_or("", |(_, name)| name)
    }
}

/// Describes the changes from `old` to `new`, one line for each date: `+ 2027-01-01 holiday New Year` for a date that
/// is new or has changed its kind, and `- 2027-01-02` for a removed one.
///
/// A calendar does not store the names of its dates, so those come from `input`, the file or flags that the user gave.
pub(super) fn describe_changes(old: &CalendarDefinition, new: &CalendarDefinition, input: &Dates) -> Vec<String> {
    let old_days = days_of(old);
    let new_days = days_of(new);

    let mut lines = Vec::new();
    for (date, (kind, _)) in &new_days {
        let is_unchanged = old_days.get(date).is_some_and(|(old_kind, _)| old_kind == kind);
        if !is_unchanged {
            let line = format!("+ {date} {} {}", kind.word(), escaped(input.name_of(*date)));
            lines.push(line.trim_end().to_owned());
        }
    }

    let removed = old_days.keys().filter(|date| !new_days.contains_key(date));
    lines.extend(removed.map(|date| format!("- {date}")));
    lines
}

/// The holidays and workdays of a calendar, each with its kind and an empty name.
fn days_of(calendar: &CalendarDefinition) -> BTreeMap<Date, (Kind, String)> {
    // This fails only for a date that is both a holiday and a workday, which a valid calendar does not have.
    let dates = Dates::of_lists(&calendar.holidays, &calendar.workdays);
    dates.unwrap_or_default().days
}

/// Describes how many business days the year that begins on `start` has, as in `250 in 2027`. If the calendar expires
/// during that year, only the days up to its expiry count. The calendar's dates must be sorted.
fn describe_year(calendar: &CalendarDefinition, weekend: &[Weekday], start: Date) -> String {
    let is_business_day = |date: &Date| {
        let is_workday = calendar.workdays.binary_search(date).is_ok();
        let is_off = weekend.contains(&date.0.weekday()) || calendar.holidays.binary_search(date).is_ok();
        is_workday || !is_off
    };

    let year_end = Date(start.0.last_of_year());
    // The range excludes 31 December, because a calendar that is valid until then covers the whole year.
    let expiry_in_year = calendar.valid_until.filter(|until| (start..year_end).contains(until));
    let count = between(start, expiry_in_year.unwrap_or(year_end))
        .filter(is_business_day)
        .count();

    let year = start.0.year();
    match expiry_in_year {
        Some(until) => format!("{count} in {year} (until {until})"),
        None => format!("{count} in {year}"),
    }
}

/// Every date from `first` to `last`, inclusive.
pub(super) fn between(first: Date, last: Date) -> impl Iterator<Item = Date> {
    first.0.series(1.day()).map(Date).take_while(move |date| *date <= last)
}

/// Parses the names of weekend days by the API's rules. `None` gives the default weekend.
pub(super) fn weekend_of(names: Option<&Vec<String>>) -> Result<Vec<Weekday>, String> {
    const NAMES: [&str; 7] = ["MON", "TUE", "WED", "THU", "FRI", "SAT", "SUN"];

    // Reuse the API's parser on an otherwise empty calendar: `read` validates the names, and `show` spells them as in
    // `NAMES`.
    let definition = CalendarDefinition {
        weekend: names.cloned(),
        ..CalendarDefinition::default()
    };
    let parsed = calendar::read(&definition).map_err(|invalid| invalid.message)?;
    // `show` always fills in the weekend, even if it is the default one.
    let weekend_names = calendar::show(&parsed).weekend.unwrap_or_default();

    let mut weekend = Vec::new();
    for (day, name) in Weekday::Monday.cycle_forward().zip(NAMES) {
        if weekend_names.iter().any(|weekend_name| weekend_name == name) {
            weekend.push(day);
        }
    }
    Ok(weekend)
}
