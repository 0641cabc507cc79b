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
use crate::calendar::entry::{Entry, FileContent, ImportFlags};
use crate::calendar::words::DayType;
use crate::calendar::{icalendar, json, kinds, regions, spreadsheet, table, warnings};

/// Limits above which an imported file has suspiciously many holidays, so that the user must confirm it with `--as`.
/// Each pair is the maximum number of holidays on weekdays, and the number of consecutive days in which they are
/// counted. For comparison, China's longest holiday closures have eight weekdays, and its years about twenty.
const HOLIDAYS_MAX: [(usize, i32); 2] = [(40, 365), (14, 30)];
/// A file that marks at least this many ordinary weekdays as workdays is taken to list every day, not just exceptions.
const WEEKDAYS_IN_FULL_LIST_MIN: usize = 15;
/// Fewest worked weekdays in a list of business days that is taken to cover a whole year.
const WEEKDAYS_IN_FULL_YEAR_MIN: usize = 200;
/// A year's first business day is expected by this day of the year, after the closure for New Year.
const LATEST_FIRST_BUSINESS_DAY: i16 = 10;
/// A year's last business day is expected on or after this day of the year, which is about 28 December.
const EARLIEST_LAST_BUSINESS_DAY: i16 = 362;
/// Lowest plausible ratio of worked weekdays to worked weekend days. A six-day week has 5, and a seven-day week 2.5.
const WEEKDAYS_PER_WORKED_WEEKEND_DAY_MIN: usize = 4;
/// Maximum number of dates, including duplicates, that all date ranges of a file may expand to.
const EXPANDED_MAX: usize = 1 << 20;

/// Parses an iCalendar, JSON or CSV file, detecting the format from its content. `given` supplies the weekend days, and
/// the `valid_until` at which endlessly repeating events stop.
pub(super) fn parse(bytes: &[u8], flags: &ImportFlags, given: &CalendarDefinition) -> Result<Dates, String> {
    let text = decode(bytes, flags.encoding.as_deref())?;

    // The steps below all add to this result: the days, and also warnings and notes on skipped rows.
    let mut dates = Dates::default();
    let mut entries = read_entries(&text, flags, given, &mut dates)?;
    let weekend = weekend_of(dates.weekend.as_ref().or(given.weekend.as_ref()))?;

    // Keep the entries of the user's regions, and classify each, such as a day off or a workday. The user settles
    // unclear ones with `--kind`.
    for entry in &mut entries {
        entry.infer_type_from_names(&weekend);
    }
    regions::select(&mut entries, flags, &mut dates)?;
    kinds::mark_unclear_entries(&mut entries, &weekend);
    kinds::apply_kind_flags(&mut entries, flags)?;

    add_entries(&mut dates, &entries, flags.declared_content)?;

    // A remark such as "work on 9 October instead" is not parsed. If no row lists a workday, such days would be lost,
    // unless the user has confirmed with `--as` that the rows are complete.
    let has_workdays = dates.of(Kind::Workday).next().is_some();
    if !has_workdays && flags.declared_content.is_none() {
        refuse_remarks_about_other_days(&entries)?;
    }

    // A file with `weekend` is in xcron's own API format, so it needs no inference or plausibility checks.
    if dates.weekend.is_none() {
        add_implied_dates_and_check(&mut dates, &entries, flags.declared_content, &weekend)?;
    }

    if dates.days.len() > CALENDAR_DATES_MAX {
        return Err(format!("a calendar can have at most {CALENDAR_DATES_MAX} dates"));
    }
    Ok(dates)
}

/// Fails if a remark mentions further days, such as a make-up workday, which the import would miss.
fn refuse_remarks_about_other_days(entries: &[Entry]) -> Result<(), String> {
    for Entry {
        file_position, remark, ..
    } in entries
    {
        if let Some(remark) = remark {
            return Err(format!(
                "{file_position}: no dates are read from {remark:?}: add a row for each, or pass --as holidays if the rows are complete"
            ));
        }
    }
    Ok(())
}

/// Adds the dates that the file implies by omitting them, and fails or warns if the result is implausible.
///
/// `declared_content` is the user's statement of what the file lists, such as `--as business-days`.
fn add_implied_dates_and_check(
    dates: &mut Dates,
    entries: &[Entry],
    declared_content: Option<FileContent>,
    weekend: &[Weekday],
) -> Result<(), String> {
    if dates.days.is_empty() {
        let example = match dates.skipped.first() {
            Some(skipped) => format!(" (not read: {skipped})"),
            None => String::new(),
        };
        return Err(format!(
            "it has no dates that can be used{example}; 'xcron calendar import --help' lists the formats"
        ));
    }

    add_worked_weekends(dates, declared_content, weekend)?;
    let lists_all_business_days = lists_business_days(entries, declared_content);

    // A calendar stores only the exceptions to the normal week: weekdays that are off, and weekend days that are
    // worked.
    let implausible_workdays = reduce_to_exceptions_and_check(dates, lists_all_business_days, weekend);
    let implausibility = implausible_workdays.or_else(|| excess_holidays(dates, weekend));

    // With `--as`, the user has confirmed the meaning of the dates.
    match (implausibility, declared_content) {
        (Some(implausibility), None) => {
            return Err(format!(
                "{implausibility}: if it lists all business days, pass --as business-days; if it is right, --as holidays or --as workdays"
            ));
        }
        (Some(implausibility), Some(FileContent::BusinessDays)) => {
            let warning = format!("check that the file lists every business day: {implausibility}");
            dates.warnings.push(warning);
        }
        _ => {}
    }

    let warnings = warnings::find(entries, dates, declared_content, weekend);
    dates.warnings.extend(warnings);
    Ok(())
}

/// Reads the rows or events of a file in any format. Notes on skipped parts and unused flags go into `dates`.
fn read_entries(
    text: &str,
    flags: &ImportFlags,
    given: &CalendarDefinition,
    dates: &mut Dates,
) -> Result<Vec<Entry>, String> {
    let start = text.trim_start();
    if start.get(..6).is_some_and(|word| word.eq_ignore_ascii_case("BEGIN:")) {
        dates
            .warnings
            .extend(warnings::unused_columns(flags, [icalendar::LOCATION]));
        return icalendar::read(text, given.valid_until, flags, &mut dates.skipped);
    }

    let rows = if start.starts_with(['{', '[']) {
        json::read(text, dates)?
    } else {
        spreadsheet::read(text, flags, &mut dates.skipped)?
    };
    let headings = rows
        .iter()
        .flat_map(|row| &row.cells)
        .map(|(heading, _)| heading.as_str());
    dates.warnings.extend(warnings::unused_columns(flags, headings));

    table::read(&rows, flags)
}

/// Decodes a file from the `encoding` that `--encoding` names, or else from the one that its bytes suggest.
fn decode(bytes: &[u8], encoding: Option<&str>) -> Result<String, String> {
    const ADVICE: &str = "save its sheet as CSV, and import that";

    if bytes.starts_with(b"PK\x03\x04") {
        return Err(format!("it is an Excel workbook (xlsx) or a zip archive: {ADVICE}"));
    }
    if bytes.starts_with(b"\xd0\xcf\x11\xe0") {
        return Err(format!("it is an Excel workbook (xls): {ADVICE}"));
    }

    // Invalid bytes are tolerated in comment lines, because nothing reads those.
    let decode_unicode = |bytes: &[u8]| text_file::decode(bytes, Comments::Lines);
    let text = if let Some(name) = encoding {
        let encoding =
            Encoding::for_label(name.as_bytes()).ok_or_else(|| format!("--encoding: {name:?} is unknown"))?;
        encoding
            .decode_without_bom_handling_and_without_replacement(bytes)
            .ok_or_else(|| format!("it is not in {}: pass another --encoding", encoding.name()))?
    } else {
        // iCalendar's line wrapping may split a UTF-8 character. Files of other formats pass through unchanged.
        match decode_unicode(&icalendar::rejoin_split_characters(bytes)) {
            Ok(text) => return Ok(text),
            Err(error) => decode_east_asian(bytes)
                .ok_or_else(|| format!("{error}, or pass --encoding, such as gbk, shift-jis or windows-1252"))?,
        }
    };

    // The converted text still needs the clean-up that every text file gets.
    decode_unicode(text.as_bytes()).map_err(|error| error.to_string())
}

/// Tries each East Asian encoding, and returns the only result that contains a common calendar word. Decoding one of
/// these words with the wrong encoding never yields another of them.
fn decode_east_asian(bytes: &[u8]) -> Option<Cow<'_, str>> {
    const WORDS: [&str; 11] = [
        "日期", "假期", "放假", "元旦", "补班", "国庆", "春节", "祝日", "休日", "元日", "日付",
    ];

    let mut candidates = [GBK, SHIFT_JIS, BIG5]
        .into_iter()
        .filter_map(|encoding| encoding.decode_without_bom_handling_and_without_replacement(bytes))
        .filter(|text| WORDS.iter().any(|word| text.contains(word)));

    let text = candidates.next()?;
    if candidates.next().is_some() { None } else { Some(text) }
}

/// With `--as days-off`, adds the weekend days that the file omits as workdays. Without `--as`, fails if the file lists
/// nearly all weekend days, because the missing ones are probably worked.
fn add_worked_weekends(
    dates: &mut Dates,
    declared_content: Option<FileContent>,
    weekend: &[Weekday],
) -> Result<(), String> {
    let covered_dates = dates.span().into_iter().flat_map(|(first, last)| between(first, last));
    let (listed, missing): (Vec<_>, Vec<_>) = covered_dates
        .filter(|date| weekend.contains(&date.0.weekday()))
        .partition(|date| dates.days.contains_key(date));
    let lists_nearly_all = listed.len() > 8 * missing.len();

    match (declared_content, missing.first()) {
        (Some(FileContent::DaysOff), _) => missing.iter().try_for_each(|date| dates.add(*date, Kind::Workday, "")),
        (None, Some(date)) if lists_nearly_all => Err(format!(
            "it lists most weekend days, but not {date}: pass --as days-off if such days are worked, or else --as holidays"
        )),
        _ => Ok(()),
    }
}

/// Whether the file lists all business days, so that unlisted days are off.
fn lists_business_days(entries: &[Entry], declared_content: Option<FileContent>) -> bool {
    match declared_content {
        Some(declared_content) => declared_content == FileContent::BusinessDays,
        None => entries
            .iter()
            .any(|entry| entry.day_type == Some(DayType::ListedBusinessDay)),
    }
}

/// Decides whether a row is imported as a holiday or as a workday. The error is the reason for skipping it.
///
/// `day_type` is the file's statement about this row, and `declared_content` is the user's about the whole file, such
/// as `--as holidays`.
fn holiday_or_workday(
    day_type: Option<DayType>,
    declared_content: Option<FileContent>,
    lists_all_business_days: bool,
) -> Result<Kind, &'static str> {
    let user_declared_days_off = matches!(declared_content, Some(FileContent::Holidays | FileContent::DaysOff));

    let is_day_off = match day_type {
        Some(DayType::DayOff) => true,
        Some(DayType::Workday) => false,
        Some(DayType::RegionalHoliday) => return Err("it is regional"),
        // People work on such a day. A list of all business days must keep it, because every date missing from that
        // list becomes a holiday.
        Some(DayType::ObservanceOrHalfDay) if lists_all_business_days => return Ok(Kind::Workday),
        Some(DayType::ObservanceOrHalfDay) => return Err("it is not a full day off"),
        // This type is only inferred from a heading such as "Trade date", so the user can overrule it.
        Some(DayType::ListedBusinessDay) => user_declared_days_off,
        // An unmarked date is a holiday by default.
        None => user_declared_days_off || declared_content.is_none(),
    };
    Ok(if is_day_off { Kind::Holiday } else { Kind::Workday })
}

/// Expands the entries' spans into single days, and adds each to `dates` as a holiday or a workday.
///
/// `declared_content` is the user's statement of what the file lists, such as `--as workdays`, for entries that do not
/// say.
fn add_entries(dates: &mut Dates, entries: &[Entry], declared_content: Option<FileContent>) -> Result<(), String> {
    let lists_all_business_days = lists_business_days(entries, declared_content);
    let mut total_days = 0;
    let mut days_before_1970 = 0;

    for entry in entries {
        let file_position = &entry.file_position;
        let name = entry.names.join(" ");
        let kind = match holiday_or_workday(entry.day_type, declared_content, lists_all_business_days) {
            Ok(kind) => kind,
            Err(reason) => {
                dates.skipped.push(format!("{file_position}: {name:?}: {reason}"));
                continue;
            }
        };

        for &(first, last) in &entry.spans {
            if last < first {
                return Err(format!(
                    "{file_position}: it ends on {last}, before it begins on {first}"
                ));
            }

            for (day_in_span, date) in between(first, last).enumerate() {
                total_days += 1;
                if total_days > EXPANDED_MAX || day_in_span >= CALENDAR_DATES_MAX || date.0.year() > CALENDAR_YEAR_MAX {
                    return Err(format!(
                        "{file_position}: a calendar can have at most {CALENDAR_DATES_MAX} dates, up to the year {CALENDAR_YEAR_MAX}"
                    ));
                }

                if date.0.year() < 1970 {
                    days_before_1970 += 1;
                } else {
                    dates
                        .add(date, kind, &name)
                        .map_err(|reason| format!("{file_position}: {reason}"))?;
                }
            }
        }
    }

    if days_before_1970 > 0 {
        dates.skipped.push(format!("dates before 1970: {days_before_1970}"));
    }
    Ok(())
}

/// Reduces a file that covers every day to its exceptions: weekday holidays and weekend workdays. With
/// `lists_all_business_days`, unlisted weekdays become holidays. Returns a message if the workdays look implausible.
fn reduce_to_exceptions_and_check(
    dates: &mut Dates,
    lists_all_business_days: bool,
    weekend: &[Weekday],
) -> Option<String> {
    let is_weekend = |date: &Date| weekend.contains(&date.0.weekday());
    let (mut first, mut last) = dates.span()?;
    let (worked_weekends, worked_weekdays): (Vec<Date>, Vec<Date>) = dates.of(Kind::Workday).partition(is_weekend);

    if lists_all_business_days {
        // If the file lists about a year of business days, extend its range to 1 January and 31 December. The days off
        // at both ends of the year lie outside the listed dates, and would otherwise not become holidays.
        let spans_year = worked_weekdays.len() >= WEEKDAYS_IN_FULL_YEAR_MIN;
        if spans_year && first.0.day_of_year() <= LATEST_FIRST_BUSINESS_DAY {
            first = Date(first.0.first_of_year());
        }
        if spans_year && last.0.day_of_year() >= EARLIEST_LAST_BUSINESS_DAY {
            last = Date(last.0.last_of_year());
        }

        for date in between(first, last) {
            dates.days.entry(date).or_insert((Kind::Holiday, String::new()));
        }
    } else if worked_weekdays.len() < WEEKDAYS_IN_FULL_LIST_MIN {
        // A file that lists hardly any ordinary weekdays has only exceptions already.
        return None;
    } else if dates.of(Kind::Holiday).next().is_none() {
        return Some(format!(
            "it has no holiday, and {} workdays such as {} that are no weekend",
            worked_weekdays.len(),
            worked_weekdays[0]
        ));
    }

    dates.fully_listed_range = Some((first, last));
    dates.days.retain(|date, (kind, _)| match kind {
        Kind::Holiday => !is_weekend(date),
        Kind::Workday => is_weekend(date),
    });

    // Many worked weekends are suspicious: "Holiday: no" on a Sunday may only mean that it is not a named holiday.
    if worked_weekends.len() * WEEKDAYS_PER_WORKED_WEEKEND_DAY_MIN > worked_weekdays.len() {
        return Some(format!(
            "it makes {} weekend days business days, such as {}",
            worked_weekends.len(),
            worked_weekends[0]
        ));
    }
    None
}

/// Describes the first stretch of days with more holidays than [`HOLIDAYS_MAX`] allows, if there is one.
fn excess_holidays(dates: &Dates, weekend: &[Weekday]) -> Option<String> {
    let weekday_holidays: Vec<Date> = dates
        .of(Kind::Holiday)
        .filter(|date| !weekend.contains(&date.0.weekday()))
        .collect();

    for (holidays_max, window_days) in HOLIDAYS_MAX {
        for (index, start) in weekday_holidays.iter().enumerate() {
            let end = Date(start.0.saturating_add(window_days.days()));
            let count = weekday_holidays[index..].partition_point(|date| *date < end);
            if count > holidays_max {
                return Some(format!(
                    "it makes {count} weekdays holidays in the {window_days} days from {start}"
                ));
            }
        }
    }
    None
}
