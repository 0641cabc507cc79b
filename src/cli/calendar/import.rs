//! Converts a calendar file into holidays and workdays. Anything ambiguous is an error that names the row and the flag
//! that resolves it. No I/O.

use std::borrow::Cow;

use encoding_rs::{BIG5, Encoding, GBK, SHIFT_JIS};
use jiff::ToSpan;
use jiff::civil::Weekday;
use xcron_types::calendars::CalendarDefinition;
use xcron_types::json::Date;
use xcron_types::limits::{CALENDAR_DATES_MAX, CALENDAR_YEAR_MAX};
use xcron_types::text_file::{self, Comments};

use crate::calendar::dates::{Dates, Kind, between, weekend_of};
use crate::calendar::entry::{Entry, ImportFlags, Meaning};
use crate::calendar::words::Mark;
use crate::calendar::{icalendar, json, kinds, regions, spreadsheet, table, warnings};

/// Limits above which an imported file has suspiciously many holidays, so that the user must confirm it with `--as`.
/// Each pair is the maximum number of holidays on weekdays, and the number of consecutive days in which they are
/// counted. For comparison, China's longest holiday closures have eight weekdays, and its years about twenty.
const HOLIDAYS_MAX: [(usize, i32); 2] = [(40, 365), (14, 30)];
/// A file that marks at least this many ordinary weekdays as workdays is taken to list every day, not just exceptions.
const EVERY_DAY_MIN: usize = 15;
/// Maximum number of dates, including duplicates, that all date ranges of a file may expand to.
const EXPANDED_MAX: usize = 1 << 20;

/// Parses an iCalendar, JSON or CSV file, detecting the format from its content. `given` supplies the weekend days, and
/// the `valid_until` at which endlessly repeating events stop.
pub(super) fn parse(bytes: &[u8], reading: &ImportFlags, given: &CalendarDefinition) -> Result<Dates, String> {
    let (text, mut dates) = (decode(bytes, reading.encoding.as_deref())?, Dates::default());
    let mut entries = read_entries(&text, reading, given, &mut dates)?;
    let weekend = weekend_of(dates.weekend.as_ref().or(given.weekend.as_ref()))?;
    for entry in &mut entries {
        entry.read_names(&weekend);
    }
    regions::select(&mut entries, reading, &mut dates)?;
    kinds::find_unclear(&mut entries, &weekend);
    kinds::settle(&mut entries, reading)?;
    let is_list = add(&mut dates, &entries, reading.meaning)?;
    if dates.of(Kind::Workday).next().is_none()
        && reading.meaning.is_none()
        && let Some((entry, remark)) = entries.iter().find_map(|entry| Some((entry, entry.remark.as_ref()?)))
    {
        return Err(format!(
            "{}: no dates are read from {remark:?}: add a row for each, or pass --as holidays if the rows are complete",
            entry.place
        ));
    }

    // A file with `weekend` is in xcron's own API format, so it needs no inference or plausibility checks.
    if dates.weekend.is_none() {
        if dates.days.is_empty() {
            let first = dates
                .skipped
                .first()
                .map_or(String::new(), |first| format!(" (not read: {first})"));
            return Err(format!(
                "it has no dates that can be used{first}; 'xcron calendar import --help' lists the formats"
            ));
        }
        add_worked_weekends(&mut dates, reading.meaning, &weekend)?;
        let doubt = complete(&mut dates, is_list, &weekend).or_else(|| too_many(&dates, &weekend));
        match (doubt, reading.meaning) {
            (Some(doubt), None) => {
                return Err(format!(
                    "{doubt}: if it lists all business days, pass --as business-days; if it is right, --as holidays or --as workdays"
                ));
            }
            (Some(doubt), Some(Meaning::BusinessDays)) => {
                dates
                    .warnings
                    .push(format!("check that the file lists every business day: {doubt}"));
            }
            _ => {}
        }

        let warnings = warnings::find(&entries, &dates, reading.meaning, &weekend);
        dates.warnings.extend(warnings);
    }

    if dates.days.len() > CALENDAR_DATES_MAX {
        return Err(format!("a calendar can have at most {CALENDAR_DATES_MAX} dates"));
    }
    Ok(dates)
}

/// Reads the rows or events of a file in any format. Notes on skipped parts and unused flags go into `dates`.
fn read_entries(
    text: &str,
    reading: &ImportFlags,
    given: &CalendarDefinition,
    dates: &mut Dates,
) -> Result<Vec<Entry>, String> {
    let start = text.trim_start();
    if start.get(..6).is_some_and(|word| word.eq_ignore_ascii_case("BEGIN:")) {
        dates
            .warnings
            .extend(warnings::unused_columns(reading, [icalendar::LOCATION]));
        return icalendar::read(text, given.valid_until, reading, &mut dates.skipped);
    }

    let rows = if start.starts_with(['{', '[']) {
        json::read(text, dates)?
    } else {
        spreadsheet::read(text, reading, &mut dates.skipped)?
    };
    let headings = rows
        .iter()
        .flat_map(|(_, cells)| cells)
        .map(|(heading, _)| heading.as_str());
    dates.warnings.extend(warnings::unused_columns(reading, headings));

    table::read(&rows, reading)
}

fn decode(bytes: &[u8], encoding: Option<&str>) -> Result<String, String> {
    for (start, what) in [(b"PK\x03\x04", "xlsx) or a zip archive"), (b"\xd0\xcf\x11\xe0", "xls)")] {
        if bytes.starts_with(start) {
            return Err(format!(
                "it is an Excel workbook ({what}: save its sheet as CSV, and import that"
            ));
        }
    }
    let strictly = |encoding: &'static Encoding| encoding.decode_without_bom_handling_and_without_replacement(bytes);
    let text = match (
        encoding,
        text_file::decode(&icalendar::with_whole_characters(bytes), Comments::Lines),
    ) {
        (None, Ok(text)) => return Ok(text),
        (Some(name), _) => {
            let encoding =
                Encoding::for_label(name.as_bytes()).ok_or_else(|| format!("--encoding: {name:?} is unknown"))?;
            strictly(encoding).ok_or_else(|| format!("it is not in {}: pass another --encoding", encoding.name()))?
        }
        (None, Err(error)) => {
            // Try each East Asian encoding, and choose the one whose result contains a common calendar word. Decoding
            // one of these words with the wrong encoding never yields another of them.
            let has_word = |text: &Cow<'_, str>| {
                [
                    "日期", "假期", "放假", "元旦", "补班", "国庆", "春节", "祝日", "休日", "元日", "日付",
                ]
                .iter()
                .any(|word| text.contains(word))
            };
            let readings: Vec<_> = [GBK, SHIFT_JIS, BIG5]
                .into_iter()
                .filter_map(strictly)
                .filter(has_word)
                .collect();
            let [text] = readings
                .try_into()
                .map_err(|_| format!("{error}, or pass --encoding, such as gbk, shift-jis or windows-1252"))?;
            text
        }
    };
    text_file::decode(text.as_bytes(), Comments::Lines).map_err(|error| error.to_string())
}

/// With `--as days-off`, adds the weekend days that the file omits as workdays. Without `--as`, fails if the file lists
/// nearly all weekend days, because the missing ones are probably worked.
fn add_worked_weekends(dates: &mut Dates, meaning: Option<Meaning>, weekend: &[Weekday]) -> Result<(), String> {
    let all = dates.span().into_iter().flat_map(|(first, last)| between(first, last));
    let (listed, missing): (Vec<_>, Vec<_>) = all
        .filter(|date| weekend.contains(&date.0.weekday()))
        .partition(|date| dates.days.contains_key(date));
    match (meaning, missing.first()) {
        (Some(Meaning::DaysOff), _) => missing.iter().try_for_each(|date| dates.add(*date, Kind::Workday, "")),
        (None, Some(date)) if listed.len() > 8 * missing.len() => Err(format!(
            "it lists most weekend days, but not {date}: pass --as days-off if such days are worked, or else --as holidays"
        )),
        _ => Ok(()),
    }
}

/// Adds the entries' dates to `dates`. Returns whether the file lists all business days, so that unlisted days are off.
fn add(dates: &mut Dates, entries: &[Entry], meaning: Option<Meaning>) -> Result<bool, String> {
    let is_list = meaning.map_or(
        entries.iter().any(|entry| entry.mark == Some(Mark::Listed)),
        |meaning| meaning == Meaning::BusinessDays,
    );
    let (mut expanded, mut outside) = (0, 0);
    for Entry {
        place,
        spans,
        names,
        mark,
        ..
    } in entries
    {
        let name = names.join(" ");
        let kind = match (mark, meaning) {
            (Some(Mark::Ordinary), ..) if is_list => Kind::Workday,
            (Some(mark @ (Mark::Ordinary | Mark::Regional)), ..) => {
                let why = if *mark == Mark::Ordinary {
                    "it is not a full day off"
                } else {
                    "it is regional"
                };
                dates.skipped.push(format!("{place}: {name:?}: {why}"));
                continue;
            }
            (Some(Mark::Off), _)
            | (None, None)
            | (None | Some(Mark::Listed), Some(Meaning::Holidays | Meaning::DaysOff)) => Kind::Holiday,
            _ => Kind::Workday,
        };
        for &(first, last) in spans {
            if last < first {
                return Err(format!("{place}: it ends on {last}, before it begins on {first}"));
            }
            for (index, date) in between(first, last).enumerate() {
                expanded += 1;
                if expanded > EXPANDED_MAX || index >= CALENDAR_DATES_MAX || date.0.year() > CALENDAR_YEAR_MAX {
                    return Err(format!(
                        "{place}: a calendar can have at most {CALENDAR_DATES_MAX} dates, up to the year {CALENDAR_YEAR_MAX}"
                    ));
                } else if date.0.year() < 1970 {
                    outside += 1;
                } else {
                    dates.add(date, kind, &name).map_err(|why| format!("{place}: {why}"))?;
                }
            }
        }
    }
    dates
        .skipped
        .extend((outside > 0).then(|| format!("dates before 1970: {outside}")));
    Ok(is_list)
}

/// Reduces a file that covers every day to its exceptions: weekday holidays and weekend workdays. With `is_list`,
/// unlisted days count as days off. Returns a message if the workdays look implausible.
fn complete(dates: &mut Dates, is_list: bool, weekend: &[Weekday]) -> Option<String> {
    let is_usual = |date: &Date, kind: Kind| weekend.contains(&date.0.weekday()) == (kind == Kind::Holiday);
    let (mut first, mut last) = dates.span()?;
    let (ordinary, on_weekends): (Vec<Date>, Vec<Date>) =
        dates.of(Kind::Workday).partition(|date| is_usual(date, Kind::Workday));
    if is_list {
        // If the file lists about a year of business days, extend its range to 1 January and 31 December. The days off
        // at both ends of the year lie outside the listed dates, and would otherwise not become holidays.
        if ordinary.len() >= 200 {
            first = if first.0.day_of_year() <= 10 {
                Date(first.0.first_of_year())
            } else {
                first
            };
            last = if last.0.day_of_year() >= 362 {
                Date(last.0.last_of_year())
            } else {
                last
            };
        }
        for date in between(first, last) {
            dates.days.entry(date).or_insert((Kind::Holiday, String::new()));
        }
    } else if ordinary.len() < EVERY_DAY_MIN {
        return None;
    } else if dates.of(Kind::Holiday).next().is_none() {
        return Some(format!(
            "it has no holiday, and {} workdays such as {} that are no weekend",
            ordinary.len(),
            ordinary[0]
        ));
    }
    dates.covers = Some((first, last));
    dates.days.retain(|date, (kind, _)| !is_usual(date, *kind));
    // Many worked weekends are suspicious: "Holiday: no" on a Sunday may only mean that it is not a named holiday.
    (on_weekends.len() * 4 > ordinary.len()).then(|| {
        format!(
            "it makes {} weekend days business days, such as {}",
            on_weekends.len(),
            on_weekends[0]
        )
    })
}

fn too_many(dates: &Dates, weekend: &[Weekday]) -> Option<String> {
    let off: Vec<Date> = dates
        .of(Kind::Holiday)
        .filter(|date| !weekend.contains(&date.0.weekday()))
        .collect();
    HOLIDAYS_MAX.iter().find_map(|&(most, days)| {
        let run = off
            .windows(most + 1)
            .find(|run| run[most].0 < run[0].0.saturating_add(days.days()))?;
        let count = off
            .iter()
            .filter(|date| (run[0].0..run[0].0.saturating_add(days.days())).contains(&date.0))
            .count();
        Some(format!(
            "it makes {count} weekdays holidays in the {days} days from {}",
            run[0]
        ))
    })
}
