//! Converts a calendar file into holidays and workdays. Anything ambiguous is an error that names the row and the flag
//! that resolves it. No I/O.

use std::borrow::Cow;

use encoding_rs::{BIG5, Encoding, GBK, SHIFT_JIS};
use jiff::ToSpan;
use jiff::civil::Weekday;
use xcron_types::calendars::CalendarDefinition;
use xcron_types::json::Date;
use xcron_types::limits::CALENDAR_DATES_MAX;
use xcron_types::text_file::{self, Comments, NotText};

use crate::calendar::dates::{Dates, Kind, between, weekend_of};
use crate::calendar::entry::{Entry, FileContent, ImportFlags};
use crate::calendar::words::DayType;
use crate::calendar::{icalendar, json, kinds, regions, spreadsheet, table, warnings};

mod days;

/// Limits above which an imported file has suspiciously many holidays, so that the user must confirm it with `--as`.
/// Each pair is the maximum number of holidays on weekdays, and the number of consecutive days in which they are
/// counted. For comparison, China's longest holiday closures have eight weekdays, and its years about twenty.
const HOLIDAYS_MAX: [(usize, i32); 2] = [(40, 365), (14, 30)];
/// A file that marks at least this many ordinary weekdays as workdays is taken to list every day, not just exceptions.
const WEEKDAYS_IN_FULL_LIST_MIN: usize = 15;
/// Fewest worked weekdays in a list of business days that is taken to cover a whole year.
const WEEKDAYS_IN_FULL_YEAR_MIN: usize = 200;
/// A year's first business day is expected by this day of the year, after the closure for New Year.
const FIRST_BUSINESS_DAY_OF_YEAR_MAX: i16 = 10;
/// A year's last business day is expected on or after this day of the year, which is about 28 December.
const LAST_BUSINESS_DAY_OF_YEAR_MIN: i16 = 362;
/// A file lists nearly all weekend days if it has more than this many of them for each one that it omits.
const WEEKEND_DAYS_LISTED_PER_OMITTED: usize = 8;

/// Parses an iCalendar, JSON or CSV file, detecting the format from its content.
///
/// `target` is the calendar that the dates are for. It supplies the weekend days, and the `valid_until` at which
/// endlessly repeating events stop.
pub(super) fn parse(bytes: &[u8], flags: &ImportFlags, target: &CalendarDefinition) -> Result<Dates, String> {
    let text = decode(bytes, flags.encoding.as_deref())?;
    let file = ParsedFile::read(&text, flags, target.valid_until)?;

    let mut import = Import::new(file, flags, target)?;
    import.select_and_classify_entries()?;
    import.add_listed_dates()?;

    // A file may imply dates by omitting them: in a list of trading days, each missing day is a holiday. A file in
    // xcron's own API format is exact, so it needs no such inference and no checks.
    if !import.is_api_format() {
        import.add_implied_dates_and_check()?;
    }

    if import.result.days.len() > CALENDAR_DATES_MAX {
        return Err(format!("a calendar can have at most {CALENDAR_DATES_MAX} dates"));
    }
    Ok(import.result)
}

/// The conversion of a file's entries into holidays and workdays.
struct Import<'a> {
    flags: &'a ImportFlags,
    weekend: Vec<Weekday>,
    /// The file's rows or events.
    entries: Vec<Entry>,
    /// The dates so far, and the warnings and notes for the user.
    result: Dates,
}

impl<'a> Import<'a> {
    /// Starts an import. The weekend is the one that the file states, or else that of the `target` calendar.
    fn new(file: ParsedFile, flags: &'a ImportFlags, target: &CalendarDefinition) -> Result<Self, String> {
        let weekend_names = file.settings_and_notes.weekend.as_ref().or(target.weekend.as_ref());
        let weekend = weekend_of(weekend_names)?;
        Ok(Self {
            flags,
            weekend,
            entries: file.entries,
            result: file.settings_and_notes,
        })
    }

    /// Whether the file is a calendar of xcron's own API, which is the only format that states the weekend.
    fn is_api_format(&self) -> bool {
        self.result.weekend.is_some()
    }

    /// Drops the entries of other regions, and decides the type of day of the rest. Fails if the user has to decide.
    fn select_and_classify_entries(&mut self) -> Result<(), String> {
        for entry in &mut self.entries {
            entry.infer_type_from_names(&self.weekend);
        }
        regions::select(&mut self.entries, self.flags, &mut self.result)?;
        kinds::mark_unclear_entries(&mut self.entries, &self.weekend);
        kinds::apply_kind_flags(&mut self.entries, self.flags)
    }

    /// Adds the days of all entries to the result. Fails if the file may mention further days only in its remarks.
    fn add_listed_dates(&mut self) -> Result<(), String> {
        days::add_entries(&mut self.result, &self.entries, self.flags.declared_content)?;

        // A remark such as "work on 9 October instead" is not parsed, so that workday could be missed. There is no such
        // risk if the file has rows for its workdays.
        if self.result.has_any(Kind::Workday) {
            return Ok(());
        }
        for entry in &self.entries {
            if let Some(remark) = &entry.remark {
                self.flags.refuse_unread(&entry.file_position, remark)?;
            }
        }
        Ok(())
    }

    /// Adds the dates that the file implies by omitting them, and drops those that follow the normal week. Fails or
    /// warns if the result is implausible.
    fn add_implied_dates_and_check(&mut self) -> Result<(), String> {
        let declared_content = self.flags.declared_content;
        refuse_file_without_dates(&self.result)?;
        add_omitted_weekend_days_if_worked(&mut self.result, declared_content, &self.weekend)?;

        // The next step may drop the workdays from Monday to Friday, but the check after it needs them.
        let listed_workdays = ListedWorkdays::of(&self.result, &self.weekend);
        let coverage = self.convert_full_list_to_exceptions(&listed_workdays);
        self.check_is_plausible(&listed_workdays, coverage)?;

        let warnings = warnings::find(&self.entries, &self.result, declared_content, &self.weekend);
        self.result.warnings.extend(warnings);
        Ok(())
    }

    /// If the file accounts for every day, reduces the result to the days that differ from the normal week. Returns
    /// which days the file accounts for.
    fn convert_full_list_to_exceptions(&mut self, workdays: &ListedWorkdays) -> Coverage {
        let coverage = if lists_business_days(&self.entries, self.flags.declared_content) {
            // A list of all business days accounts for the other days too: they are off.
            add_unlisted_days_as_holidays(&mut self.result, workdays);
            Coverage::EveryDay
        } else {
            infer_coverage(&self.result, workdays)
        };

        if coverage == Coverage::EveryDay {
            reduce_to_exceptions(&mut self.result, &self.weekend);
        }
        coverage
    }

    /// Fails or warns if the file has suspiciously many workdays or holidays, which suggests that it was misread.
    fn check_is_plausible(&mut self, workdays: &ListedWorkdays, coverage: Coverage) -> Result<(), String> {
        let problem = implausible_workdays(workdays, coverage).or_else(|| excess_holidays(&self.result, &self.weekend));
        match problem {
            Some(problem) => refuse_unless_confirmed(&mut self.result, &problem, self.flags.declared_content),
            None => Ok(()),
        }
    }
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

/// Fails with `problem`, which says why the imported dates are implausible, unless the user has confirmed their meaning
/// with `--as`. `declared_content` is the value of that flag.
fn refuse_unless_confirmed(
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

/// The content of a calendar file, before it is interpreted.
struct ParsedFile {
    /// The file's rows or events.
    entries: Vec<Entry>,
    /// Holds no days yet. It has only the file's own `weekend` and `valid_until`, and the messages from reading it.
    settings_and_notes: Dates,
}

impl ParsedFile {
    /// Detects whether a file is iCalendar, JSON or CSV, and reads it. Endlessly repeating events stop at `until`.
    fn read(text: &str, flags: &ImportFlags, until: Option<Date>) -> Result<Self, String> {
        let first_word = text.trim_start().get(.."BEGIN:".len());
        let is_icalendar = first_word.is_some_and(|word| word.eq_ignore_ascii_case("BEGIN:"));
        if is_icalendar {
            Self::read_icalendar(text, flags, until)
        } else {
            Self::read_table(text, flags)
        }
    }

    /// Reads the events of an iCalendar file. Endlessly repeating events stop at `until`.
    fn read_icalendar(text: &str, flags: &ImportFlags, until: Option<Date>) -> Result<Self, String> {
        let mut settings_and_notes = Dates::default();

        let warning = warnings::unused_columns(flags, icalendar::HEADINGS);
        settings_and_notes.warnings.extend(warning);

        let entries = icalendar::read(text, until, flags, &mut settings_and_notes.skipped)?;
        Ok(Self {
            entries,
            settings_and_notes,
        })
    }

    /// Reads the rows of a JSON or CSV file.
    fn read_table(text: &str, flags: &ImportFlags) -> Result<Self, String> {
        // This `Dates` gets no days here. It collects the messages for the user, and a JSON file's `weekend` and
        // `valid_until`.
        let mut settings_and_notes = Dates::default();

        let is_json = text.trim_start().starts_with(['{', '[']);
        let rows = if is_json {
            json::read(text, flags, &mut settings_and_notes)?
        } else {
            spreadsheet::read(text, flags)?
        };

        // Warn of a `--column` that matches no heading.
        let cells = rows.iter().flat_map(|row| &row.cells);
        let headings = cells.map(|(heading, _)| heading.as_str());
        settings_and_notes
            .warnings
            .extend(warnings::unused_columns(flags, headings));

        let entries = table::read(&rows, flags)?;
        Ok(Self {
            entries,
            settings_and_notes,
        })
    }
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

/// With `--as days-off`, the file lists every day off, including weekends. This adds the weekend days that it omits as
/// workdays.
///
/// Without `--as`, fails if the file lists nearly all weekend days, because the few omitted ones are probably worked.
/// With any other value of `--as`, does nothing.
fn add_omitted_weekend_days_if_worked(
    dates: &mut Dates,
    declared_content: Option<FileContent>,
    weekend: &[Weekday],
) -> Result<(), String> {
    let covered_dates = dates.span().into_iter().flat_map(|(first, last)| between(first, last));
    let (listed, omitted): (Vec<_>, Vec<_>) = covered_dates
        .filter(|date| weekend.contains(&date.0.weekday()))
        .partition(|date| dates.days.contains_key(date));
    // For example, a file that lists 100 of a year's 104 weekend days.
    let lists_nearly_all = listed.len() > WEEKEND_DAYS_LISTED_PER_OMITTED * omitted.len();

    match (declared_content, omitted.first()) {
        (Some(FileContent::DaysOff), _) => omitted.iter().try_for_each(|date| dates.add(*date, Kind::Workday, "")),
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

    /// Whether more weekend days are worked than in any usual working week.
    fn has_too_many_weekend_days(&self) -> bool {
        // A six-day week has 5 worked weekdays for each worked weekend day, and a seven-day week has 2.5.
        const PLAUSIBLE_RATIO_MIN: usize = 4;

        let weekend_days_max = self.on_weekdays.len() / PLAUSIBLE_RATIO_MIN;
        self.on_weekends.len() > weekend_days_max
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
    if spans_year && first.0.day_of_year() <= FIRST_BUSINESS_DAY_OF_YEAR_MAX {
        first = Date(first.0.first_of_year());
    }
    if spans_year && last.0.day_of_year() >= LAST_BUSINESS_DAY_OF_YEAR_MIN {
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
///
/// `coverage` says which days the file classifies: only workdays, every day, or only the exceptions to a normal week.
fn implausible_workdays(workdays: &ListedWorkdays, coverage: Coverage) -> Option<String> {
    match coverage {
        // The file has no holidays, but marks many ordinary weekdays as workdays. Those are worked anyway, so the file
        // is probably meant as a list of all business days.
        Coverage::WorkdaysOnly => {
            let count = workdays.on_weekdays.len();
            let example = workdays.on_weekdays.first()?;
            Some(format!(
                "it has no holiday, and {count} workdays such as {example} that are no weekend"
            ))
        }
        // "Holiday: no" on a Sunday is read as a workday, but may only mean that the day is not a named holiday.
        Coverage::EveryDay if workdays.has_too_many_weekend_days() => {
            let count = workdays.on_weekends.len();
            let example = workdays.on_weekends.first()?;
            Some(format!(
                "it makes {count} weekend days business days, such as {example}"
            ))
        }
        Coverage::EveryDay | Coverage::Exceptions => None,
    }
}

/// Describes the first stretch of days with implausibly many holidays on weekdays, such as 15 within 30 days. Returns
/// `None` if no limit in [`HOLIDAYS_MAX`] is exceeded.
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
