//! Finds the parts of a calendar file that may have been misread, or that have no effect. A warning changes neither the
//! imported dates nor the exit code. No I/O.

use std::collections::{BTreeMap, BTreeSet};

use jiff::ToSpan;
use jiff::civil::Weekday;
use xcron_types::json::Date;
use xcron_types::text::escaped;

use crate::calendar::dates::{Dates, Kind};
use crate::calendar::entry::{Entry, Field, FileContent, ImportFlags};
use crate::calendar::words::{self, DayType};

/// Maximum number of lines listed below one warning.
const LISTED_MAX: usize = 10;
/// Longest cell in which a number may be a duration or an end date. Longer cells are prose or ids.
const NUMBER_CELL_CHARS_MAX: usize = 16;
/// Fewest holidays on weekdays that a market plausibly has in a year. For comparison, the euro's payment system has
/// only three in some years.
const YEARLY_HOLIDAYS_MIN: usize = 3;

/// Returns the warnings about a file whose `entries` were imported as `dates`.
pub(super) fn find(
    entries: &[Entry],
    dates: &Dates,
    declared_content: Option<FileContent>,
    weekend: &[Weekday],
) -> Vec<String> {
    let mut warnings = Vec::new();
    warnings.extend(doubtful_rows(entries));
    warnings.extend(unrecognised_numeric_columns(entries));

    // With `--as days-off`, the user has said that the file lists the weekends on purpose.
    let lists_weekends = declared_content == Some(FileContent::DaysOff);
    if let Some((first, last)) = dates.fully_listed_range {
        // The file classifies every day of this range, as a list of all trading days does. Look for gaps in its data.
        warnings.extend(years_without_data(dates, first, last));
        warnings.extend(uncovered_new_year(first, last));
    } else if !lists_weekends {
        // The file lists only the days that differ from the normal week. So a date that changes nothing, such as a
        // holiday on a Sunday, is probably a mistake.
        warnings.extend(holidays_on_weekends(dates, weekend));
        warnings.extend(workdays_on_weekdays(dates, weekend));
    }

    warnings
}

/// Formats `message` with the first few `items` below it. Returns `None` if there are no items.
pub(super) fn with_list(message: &str, items: impl IntoIterator<Item = String>) -> Option<String> {
    let mut items = items.into_iter();
    let mut lines: Vec<String> = items.by_ref().take(LISTED_MAX).collect();
    if lines.is_empty() {
        return None;
    }

    let omitted = items.count();
    if omitted > 0 {
        lines.push(format!("and {omitted} more"));
    }

    Some(format!("{message}:\n    {}", lines.join("\n    ")))
}

/// Warns about each `--column` that names none of the file's `headings`.
pub(super) fn unused_columns<'a>(flags: &ImportFlags, headings: impl IntoIterator<Item = &'a str>) -> Option<String> {
    let mut unused: BTreeSet<&str> = flags.columns.iter().map(|(heading, _)| heading.as_str()).collect();
    for heading in headings {
        unused.remove(heading.trim().to_lowercase().as_str());
    }

    with_list(
        "--column has no effect on these headings, because the file has no cells under them",
        unused.iter().map(|heading| format!("{heading:?}")),
    )
}

/// Warns about unclear rows that `--as` let through, and about holidays whose name contradicts their stated kind.
fn doubtful_rows(entries: &[Entry]) -> Option<String> {
    let doubtful = entries
        .iter()
        .filter(|entry| entry.user_chosen_type.is_none() && (entry.is_unclear || has_doubtful_name(entry)));

    with_list(
        "these rows may be misread; decide each with --kind NAME=holiday, NAME=workday or NAME=skip",
        doubtful.map(Entry::summary),
    )
}

fn has_doubtful_name(entry: &Entry) -> bool {
    if entry.day_type != Some(DayType::DayOff) {
        return false;
    }

    entry.names.iter().any(|name| match name.split_once('(') {
        // The brackets of a regional holiday list its regions, which `--region` has already dealt with.
        Some((title, _)) if !entry.regions.is_empty() => words::is_doubtful(title, false),
        _ => words::is_doubtful(name, false),
    })
}

/// Warns about unrecognised columns with cells such as "3 Tage" (3 days), which may lengthen or shorten a holiday. Only
/// short cells count, because a longer one is prose or an id.
fn unrecognised_numeric_columns(entries: &[Entry]) -> Option<String> {
    let mut examples = BTreeMap::new();
    // Rows that the user has decided with `--kind` need no warning.
    for entry in entries.iter().filter(|entry| entry.user_chosen_type.is_none()) {
        for (field, text) in &entry.unrecognised_texts {
            if let Field::Column(heading) = field
                && text.contains(char::is_numeric)
                && text.chars().count() <= NUMBER_CELL_CHARS_MAX
            {
                examples
                    .entry(heading)
                    .or_insert_with(|| format!("{}: {text:?} under {heading:?}", entry.file_position));
            }
        }
    }

    with_list(
        "these columns were not read, but may hold durations or dates; pass --column HEADING=ROLE for each",
        examples.into_values(),
    )
}

/// Warns about the years with hardly any holidays, among those that lie wholly between `first` and `last`. Holiday
/// libraries return such years when their data has run out.
fn years_without_data(dates: &Dates, first: Date, last: Date) -> Option<String> {
    let mut years = Vec::new();
    for year_start in first.0.first_of_year().series(1.year()) {
        let year_end = year_start.last_of_year();
        if year_end > last.0 {
            break;
        }

        let days = dates.days.range(Date(year_start)..=Date(year_end));
        let holiday_count = days.filter(|(_, (kind, _))| *kind == Kind::Holiday).count();
        let is_whole_year = year_start >= first.0;
        if is_whole_year && holiday_count < YEARLY_HOLIDAYS_MIN {
            years.push(year_start.year().to_string());
        }
    }

    with_list(
        "these years have hardly any holidays, so the file's source may have no data for them",
        years,
    )
}

/// Warns if a file's dates, from `first` to `last`, begin in January and end in December, but fall short of whole
/// years, as 4 January to 30 December does. The omitted days may be a closure for New Year. Returns `None` if there is
/// no such gap.
fn uncovered_new_year(first: Date, last: Date) -> Option<String> {
    // Only a file that runs from January to December seems meant to cover whole years.
    if first.0.month() != 1 || last.0.month() != 12 {
        return None;
    }

    let mut gaps = Vec::new();
    if first.0 != first.0.first_of_year() {
        gaps.push(format!("before {first}"));
    }
    if last.0 != last.0.last_of_year() {
        gaps.push(format!("after {last}"));
    }

    with_list(
        "the file does not cover these days; if they are off, add them with 'xcron calendar set NAME --holiday DATE'",
        gaps,
    )
}

/// Warns about holidays that have no effect because they fall on the weekend. Those within a holiday of several days
/// are expected, and get no warning.
fn holidays_on_weekends(dates: &Dates, weekend: &[Weekday]) -> Option<String> {
    let on_weekends = dates
        .of_kind(Kind::Holiday)
        .filter(|date| weekend.contains(&date.0.weekday()) && !is_in_longer_holiday(dates, *date, weekend));

    with_list(
        "these holidays fall on the weekend, so they have no effect; check for a missing substitute day",
        on_weekends.map(|date| describe(dates, date)),
    )
}

/// Whether a holiday of the same name falls on a weekday next to the weekend of `date`.
fn is_in_longer_holiday(dates: &Dates, date: Date, weekend: &[Weekday]) -> bool {
    let nearby = Date(date.0.saturating_sub(2.days()))..=Date(date.0.saturating_add(2.days()));

    dates
        .days
        .range(nearby)
        .any(|(other, day)| *day == dates.days[&date] && !weekend.contains(&other.0.weekday()))
}

fn workdays_on_weekdays(dates: &Dates, weekend: &[Weekday]) -> Option<String> {
    let on_weekdays = dates
        .of_kind(Kind::Workday)
        .filter(|date| !weekend.contains(&date.0.weekday()));

    with_list(
        "these workdays are not on the weekend, so they have no effect unless they replace a holiday; check the dates and --weekend",
        on_weekdays.map(|date| describe(dates, date)),
    )
}

/// Formats one of the imported dates with its day of the week and its name.
fn describe(dates: &Dates, date: Date) -> String {
    let (_, name) = &dates.days[&date];
    let line = format!("{date} ({}) {:.70}", date.0.strftime("%a"), escaped(name));

    line.trim_end().to_owned()
}
