//! Converts a calendar file into holidays and workdays. Anything ambiguous is an error that names the row and the flag
//! that resolves it. No I/O.

use std::borrow::Cow;

use encoding_rs::{BIG5, Encoding, GBK, SHIFT_JIS};
use jiff::ToSpan;
use jiff::civil::Weekday;
use xcron_types::calendars::CalendarDefinition;
use xcron_types::json::Date;
use xcron_types::limits::{CALENDAR_DATES_MAX, CALENDAR_YEAR_MAX};
use xcron_types::text_file::{self, Comments, NotText};

use crate::calendar::dates::{CALENDAR_YEAR_MIN, Dates, Kind, between, weekend_of};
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
/// A file lists nearly all weekend days if it has more than this many of them for each one that it omits.
const WEEKEND_DAYS_LISTED_PER_OMITTED: usize = 8;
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

    // Drop the entries of other regions, and decide the type of day of the rest.
    for entry in &mut entries {
        entry.infer_type_from_names(&weekend);
    }
    regions::select(&mut entries, flags, &mut dates)?;
    kinds::mark_unclear_entries(&mut entries, &weekend);
    kinds::apply_kind_flags(&mut entries, flags)?;

    add_entries(&mut dates, &entries, flags.declared_content)?;

    // Remarks such as "work on 9 October instead" are not parsed. They are harmless if workdays have rows of their own,
    // or if the user has confirmed with `--as` that the rows are complete.
    if !dates.has_any(Kind::Workday) && flags.declared_content.is_none() {
        refuse_remarks_about_other_days(&entries)?;
    }

    // Only xcron's own API format states the weekend. Such a file is exact, so it needs no inference or checks.
    let is_api_format = dates.weekend.is_some();
    if !is_api_format {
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

/// Adds the dates that the file implies by omitting them, and drops those that follow the normal week. Fails or warns
/// if the result is implausible.
///
/// `declared_content` is the value of `--as`, with which the user says what the file lists.
fn add_implied_dates_and_check(
    dates: &mut Dates,
    entries: &[Entry],
    declared_content: Option<FileContent>,
    weekend: &[Weekday],
) -> Result<(), String> {
    refuse_file_without_dates(dates)?;
    handle_omitted_weekend_days(dates, declared_content, weekend)?;

    let workdays = ListedWorkdays::of(dates, weekend);
    let coverage = if lists_business_days(entries, declared_content) {
        add_unlisted_days_as_holidays(dates, &workdays);
        Coverage::EveryDay
    } else {
        infer_coverage(dates, &workdays)
    };
    if coverage == Coverage::EveryDay {
        reduce_to_exceptions(dates, weekend);
    }

    let problem = implausible_workdays(&workdays, coverage).or_else(|| excess_holidays(dates, weekend));
    if let Some(problem) = problem {
        report_implausible_result(dates, &problem, declared_content)?;
    }

    let warnings = warnings::find(entries, dates, declared_content, weekend);
    dates.warnings.extend(warnings);
    Ok(())
}

/// Fails if no date was imported. The error quotes the first part of the file that was skipped, if any.
fn refuse_file_without_dates(dates: &Dates) -> Result<(), String> {
    if !dates.days.is_empty() {
        return Ok(());
    }

    let example = match dates.skipped.first() {
        Some(skipped) => format!(" (not read: {skipped})"),
        None => String::new(),
    };
    Err(format!(
        "it has no dates that can be used{example}; 'xcron calendar import --help' lists the formats"
    ))
}

/// Fails with `problem`, unless the user has confirmed the meaning of the dates with `--as`.
fn report_implausible_result(
    dates: &mut Dates,
    problem: &str,
    declared_content: Option<FileContent>,
) -> Result<(), String> {
    let Some(declared_content) = declared_content else {
        return Err(format!(
            "{problem}: if it lists all business days, pass --as business-days; if it is right, --as holidays or --as workdays"
        ));
    };

    // Still warn about a list of business days, because every gap in it has become a holiday.
    if declared_content == FileContent::BusinessDays {
        let warning = format!("check that the file lists every business day: {problem}");
        dates.warnings.push(warning);
    }
    Ok(())
}

/// Detects whether a file is iCalendar, JSON or CSV, and reads its events or rows. Adds to `dates` a note on each
/// skipped part, and a warning about any `--column` that matches no heading.
fn read_entries(
    text: &str,
    flags: &ImportFlags,
    given: &CalendarDefinition,
    dates: &mut Dates,
) -> Result<Vec<Entry>, String> {
    let start = text.trim_start();
    let is_icalendar = start
        .get(.."BEGIN:".len())
        .is_some_and(|word| word.eq_ignore_ascii_case("BEGIN:"));
    if is_icalendar {
        // The location is the only property of an event that `--column` can name.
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
    refuse_excel_workbook(bytes)?;

    match encoding {
        Some(name) => decode_named_encoding(bytes, name),
        None => decode_unknown_encoding(bytes),
    }
}

/// Fails with advice if the file starts with the signature of an Excel workbook.
fn refuse_excel_workbook(bytes: &[u8]) -> Result<(), String> {
    const ADVICE: &str = "save its sheet as CSV, and import that";

    if bytes.starts_with(b"PK\x03\x04") {
        return Err(format!("it is an Excel workbook (xlsx) or a zip archive: {ADVICE}"));
    }
    if bytes.starts_with(b"\xd0\xcf\x11\xe0") {
        return Err(format!("it is an Excel workbook (xls): {ADVICE}"));
    }
    Ok(())
}

/// Decodes a file from the encoding called `name`, such as `gbk`.
fn decode_named_encoding(bytes: &[u8], name: &str) -> Result<String, String> {
    let encoding = Encoding::for_label(name.as_bytes()).ok_or_else(|| format!("--encoding: {name:?} is unknown"))?;
    let text = encoding
        .decode_without_bom_handling_and_without_replacement(bytes)
        .ok_or_else(|| format!("it is not in {}: pass another --encoding", encoding.name()))?;

    normalised_text(text.as_bytes()).map_err(|error| error.to_string())
}

/// Decodes a file as Unicode or, if that fails, from an East Asian encoding.
fn decode_unknown_encoding(bytes: &[u8]) -> Result<String, String> {
    // iCalendar's line wrapping may split a UTF-8 character. Files of other formats pass through unchanged.
    let repaired = icalendar::rejoin_split_characters(bytes);
    let unicode_error = match normalised_text(&repaired) {
        Ok(text) => return Ok(text),
        Err(error) => error,
    };

    let text = decode_east_asian(bytes)
        .ok_or_else(|| format!("{unicode_error}, or pass --encoding, such as gbk, shift-jis or windows-1252"))?;
    normalised_text(text.as_bytes()).map_err(|error| error.to_string())
}

/// Validates Unicode text, removes its byte order mark, and normalises its line endings. Comment lines may have invalid
/// bytes, because nothing reads them.
fn normalised_text(bytes: &[u8]) -> Result<String, NotText> {
    text_file::decode(bytes, Comments::Lines)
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

/// Decides what it means that the file omits some weekend days between its first and last date.
///
/// With `--as days-off`, they are added as workdays. Without `--as`, this fails if the file lists nearly all weekend
/// days, because the few omitted ones are probably worked.
fn handle_omitted_weekend_days(
    dates: &mut Dates,
    declared_content: Option<FileContent>,
    weekend: &[Weekday],
) -> Result<(), String> {
    let covered_dates = dates.span().into_iter().flat_map(|(first, last)| between(first, last));
    let (listed, missing): (Vec<_>, Vec<_>) = covered_dates
        .filter(|date| weekend.contains(&date.0.weekday()))
        .partition(|date| dates.days.contains_key(date));
    let lists_nearly_all = listed.len() > WEEKEND_DAYS_LISTED_PER_OMITTED * missing.len();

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
        // A date under a heading such as "Trade date" is a workday, unless `--as` says that the file lists days off.
        Some(DayType::ListedBusinessDay) => user_declared_days_off,
        // An unmarked date is a holiday, unless `--as` says that the file lists workdays or business days.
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
    let mut counts = DayCounts::default();

    for entry in entries {
        let file_position = &entry.file_position;
        let name = entry.names.join(" ");
        match holiday_or_workday(entry.day_type, declared_content, lists_all_business_days) {
            Ok(kind) => add_spans(dates, &entry.spans, kind, &name, &mut counts)
                .map_err(|reason| format!("{file_position}: {reason}"))?,
            Err(skip_reason) => dates.skipped.push(format!("{file_position}: {name:?}: {skip_reason}")),
        }
    }

    if counts.too_early > 0 {
        dates
            .skipped
            .push(format!("dates before {CALENDAR_YEAR_MIN}: {}", counts.too_early));
    }
    Ok(())
}

/// Running totals of the days to which the spans of a file expand.
#[derive(Default)]
struct DayCounts {
    /// All days, including duplicates.
    total: usize,
    /// The days that were skipped, because they are before the first year that a calendar can hold.
    too_early: usize,
}

/// Adds every day of the inclusive `spans` to `dates` with this `kind` and `name`, and updates the file's `counts`.
fn add_spans(
    dates: &mut Dates,
    spans: &[(Date, Date)],
    kind: Kind,
    name: &str,
    counts: &mut DayCounts,
) -> Result<(), String> {
    for &(first, last) in spans {
        if last < first {
            return Err(format!("it ends on {last}, before it begins on {first}"));
        }

        for (day_in_span, date) in between(first, last).enumerate() {
            counts.total += 1;
            let year = date.0.year();
            let has_too_many_days = counts.total > EXPANDED_MAX || day_in_span >= CALENDAR_DATES_MAX;
            if has_too_many_days || year > CALENDAR_YEAR_MAX {
                return Err(format!(
                    "a calendar can have at most {CALENDAR_DATES_MAX} dates, up to the year {CALENDAR_YEAR_MAX}"
                ));
            }

            if year < CALENDAR_YEAR_MIN {
                counts.too_early += 1;
            } else {
                dates.add(date, kind, name)?;
            }
        }
    }
    Ok(())
}

/// The workdays that a file lists, in order.
struct ListedWorkdays {
    on_weekdays: Vec<Date>,
    on_weekends: Vec<Date>,
}

impl ListedWorkdays {
    fn of(dates: &Dates, weekend: &[Weekday]) -> Self {
        let (on_weekends, on_weekdays): (Vec<Date>, Vec<Date>) = dates
            .of_kind(Kind::Workday)
            .partition(|date| weekend.contains(&date.0.weekday()));
        Self {
            on_weekdays,
            on_weekends,
        }
    }
}

/// Which days a file classifies.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Coverage {
    /// Only the days that differ from the normal week, as a list of holidays does.
    Exceptions,
    /// Many ordinary weekdays, but no holiday. This may be a list of all business days.
    WorkdaysOnly,
    /// Every day from its first date to its last.
    EveryDay,
}

/// Infers which days a file classifies. One that lists many ordinary weekdays has more than just exceptions.
fn infer_coverage(dates: &Dates, workdays: &ListedWorkdays) -> Coverage {
    if workdays.on_weekdays.len() < WEEKDAYS_IN_FULL_LIST_MIN {
        Coverage::Exceptions
    } else if dates.has_any(Kind::Holiday) {
        Coverage::EveryDay
    } else {
        Coverage::WorkdaysOnly
    }
}

/// Completes a list of all business days: every date in its range that it omits becomes a holiday.
fn add_unlisted_days_as_holidays(dates: &mut Dates, workdays: &ListedWorkdays) {
    let Some((mut first, mut last)) = dates.span() else {
        return;
    };

    // A year's list may start on 4 January, because the days before are off. So if the list is about a year long,
    // extend its range to a nearby 1 January and 31 December.
    let spans_year = workdays.on_weekdays.len() >= WEEKDAYS_IN_FULL_YEAR_MIN;
    if spans_year && first.0.day_of_year() <= LATEST_FIRST_BUSINESS_DAY {
        first = Date(first.0.first_of_year());
    }
    if spans_year && last.0.day_of_year() >= EARLIEST_LAST_BUSINESS_DAY {
        last = Date(last.0.last_of_year());
    }

    for date in between(first, last) {
        dates.days.entry(date).or_insert((Kind::Holiday, String::new()));
    }
}

/// Reduces a list of every day to what a calendar stores: holidays on weekdays, and workdays on weekends. The list's
/// original range is kept in `fully_listed_range`.
fn reduce_to_exceptions(dates: &mut Dates, weekend: &[Weekday]) {
    dates.fully_listed_range = dates.span();

    dates.days.retain(|date, (kind, _)| {
        let is_weekend = weekend.contains(&date.0.weekday());
        match kind {
            Kind::Holiday => !is_weekend,
            Kind::Workday => is_weekend,
        }
    });
}

/// Describes why the file's workdays were probably misread. Returns `None` if they are plausible.
fn implausible_workdays(workdays: &ListedWorkdays, coverage: Coverage) -> Option<String> {
    let ListedWorkdays {
        on_weekdays,
        on_weekends,
    } = workdays;
    let works_many_weekends = on_weekends.len() * WEEKDAYS_PER_WORKED_WEEKEND_DAY_MIN > on_weekdays.len();

    match coverage {
        Coverage::WorkdaysOnly => Some(format!(
            "it has no holiday, and {} workdays such as {} that are no weekend",
            on_weekdays.len(),
            on_weekdays[0]
        )),
        // "Holiday: no" on a Sunday is read as a workday, but may only mean that the day is not a named holiday.
        Coverage::EveryDay if works_many_weekends => Some(format!(
            "it makes {} weekend days business days, such as {}",
            on_weekends.len(),
            on_weekends[0]
        )),
        Coverage::EveryDay | Coverage::Exceptions => None,
    }
}

/// Describes the first stretch of days with more holidays than [`HOLIDAYS_MAX`] allows, if there is one.
fn excess_holidays(dates: &Dates, weekend: &[Weekday]) -> Option<String> {
    let weekday_holidays: Vec<Date> = dates
        .of_kind(Kind::Holiday)
        .filter(|date| !weekend.contains(&date.0.weekday()))
        .collect();

    for (holidays_max, window_days) in HOLIDAYS_MAX {
        // Try a window that starts on each holiday. The holidays are sorted, so a binary search counts those in it.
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
