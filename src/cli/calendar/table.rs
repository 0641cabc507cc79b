//! Converts table rows, from CSV lines or JSON objects, into calendar entries. No I/O.

use std::collections::BTreeMap;

use jiff::ToSpan;
use xcron_types::json::Date;

use crate::calendar::columns::{self, Row, is_meant_as_date};
use crate::calendar::entry::{End, Entry, Field, ImportFlags, end_question, read_date};
use crate::calendar::words::{self, Column, DayType};

/// Longest cell that can be a category label. A longer one is treated as free text, whatever its heading.
const LABEL_BYTES_MAX: usize = 80;
/// Maximum number of dates in one row. This bounds memory use, because each date gets a copy of the row.
const DATES_PER_ROW_MAX: usize = 31;

/// Converts the rows of a table into calendar entries. The date format, the columns' roles, and whether end dates are
/// inclusive come from `flags`, or are inferred from the table.
pub(super) fn read(rows: &[Row], flags: &ImportFlags) -> Result<Vec<Entry>, String> {
    let date_format = columns::detect_date_format(rows, flags)?;
    let roles = columns::assign_roles(rows, flags, date_format)?;
    let parsed_rows = parse_rows(rows, &roles, date_format)?;

    let end = match flags.end {
        Some(end) => end,
        None if roles.keys().any(|heading| is_last_day_heading(heading)) => End::Inclusive,
        None => {
            check_ends_are_inclusive(&parsed_rows)?;
            End::Inclusive
        }
    };

    let mut entries = Vec::new();
    for (parsed_row, row) in parsed_rows.into_iter().zip(rows) {
        let row_entries = parsed_row
            .into_entries(end)
            .map_err(|reason| format!("{}: {reason}", row.file_position))?;
        entries.extend(row_entries);
    }
    Ok(entries)
}

/// Parses each cell according to the role of its column.
fn parse_rows(
    rows: &[Row],
    roles: &BTreeMap<&str, Column>,
    date_format: Option<&str>,
) -> Result<Vec<ParsedRow>, String> {
    // Some tables mark their holidays in a column, as with an "x" under "Holiday".
    let holiday_heading = holiday_marker_heading(rows, roles);
    let table_has_region_column = roles
        .iter()
        .any(|(heading, role)| *role == Column::Region && !is_country(heading));

    let mut parsed_rows = Vec::new();
    for Row { file_position, cells } in rows {
        let mut row = ParsedRow {
            table_has_region_column,
            ..ParsedRow::default()
        };
        row.entry.file_position.clone_from(file_position);

        for (heading, cell) in cells {
            let role = roles[heading.as_str()];
            if role != Column::Ignored {
                row.add_cell(role, heading, cell, date_format)
                    .map_err(|reason| format!("{file_position}: {reason}"))?;
            }
        }

        if let Some(holiday_heading) = holiday_heading {
            row.mark_unclear_if_no_holiday_mark(cells, holiday_heading);
        }
        parsed_rows.push(row);
    }
    Ok(parsed_rows)
}

/// Finds a column whose texts, rather than dates, mark the rows that are holidays.
fn holiday_marker_heading<'r>(rows: &'r [Row], roles: &BTreeMap<&str, Column>) -> Option<&'r str> {
    for (heading, cell) in rows.iter().flat_map(|row| &row.cells) {
        let is_holiday_column = roles[heading.as_str()] == Column::MarksDaysAs(DayType::DayOff);
        if is_holiday_column && !words::is_in("isoffday isholiday", heading) && !is_meant_as_date(cell) {
            return Some(heading);
        }
    }
    None
}

/// Checks that the table's end dates are the last day off, and not the day after it. If a row gives no evidence for
/// that, fails and asks for `--end`.
fn check_ends_are_inclusive(rows: &[ParsedRow]) -> Result<(), String> {
    let one_day_rows_are_inclusive = one_day_holidays_end_on_start_date(rows);

    for row in rows {
        let (Some(start), Some(end)) = (row.start(), row.end_date) else {
            continue;
        };

        let is_inclusive = match row.day_count {
            // An exclusive end on the start date would leave no day at all.
            _ if start == end => true,
            // A stated duration settles it: "3 days" from 1 May to 3 May includes 3 May.
            Some(day_count) => i32::from(day_count) == days_from(start, end) + 1,
            // Otherwise, assume that the row is written like the table's one-day holidays.
            None => one_day_rows_are_inclusive,
        };
        if !is_inclusive {
            return Err(end_question(&row.entry.file_position, start, end));
        }
    }
    Ok(())
}

/// Whether the table seems to write a one-day holiday as "1 May to 1 May", rather than as "1 May to 2 May". It does if
/// more rows end on their start date than on the next day.
fn one_day_holidays_end_on_start_date(rows: &[ParsedRow]) -> bool {
    let days_to_end = rows
        .iter()
        .filter_map(|row| Some(days_from(row.start()?, row.end_date?)));
    let same_day_ends = days_to_end.clone().filter(|days| *days == 0).count();
    let next_day_ends = days_to_end.filter(|days| *days == 1).count();
    same_day_ends > next_day_ends
}

/// The number of days from `start` to `end`, which is 0 for the same date.
fn days_from(start: Date, end: Date) -> i32 {
    (end.0 - start.0).get_days()
}

/// Whether a yes or no only confirms what is assumed anyway, as "nationwide: yes" and "half day: no" do.
fn confirms_default(column: Column, is_yes: bool) -> bool {
    match column {
        Column::IsNational | Column::IsPublic => is_yes,
        Column::MarksDaysAs(DayType::ObservanceOrHalfDay) => !is_yes,
        // Only a date in this column moves the holiday.
        Column::ObservedDate => true,
        _ => false,
    }
}

/// Whether a heading reads "Last day", in any case and with any punctuation.
fn is_last_day_heading(heading: &str) -> bool {
    words::is_in("lastday", heading)
}

fn is_country(heading: &str) -> bool {
    words::normalised(heading).starts_with("country")
}

/// Under a heading such as "holiday", a text is the holiday's name. A single letter is more likely a code.
fn is_holiday_name(heading: &str, cell: &str) -> bool {
    words::is_in("holiday holidays feiertag 节假日 休日 祝日 祝日名", heading) && cell.len() != 1
}

/// Parses a cell as one date, or as a list of dates. `None` if any part is not a date.
fn dates_in(cell: &str, date_format: Option<&str>) -> Option<Vec<Date>> {
    if let Some(date) = read_date(cell, date_format) {
        return Some(vec![date]);
    }
    cell.split(columns::SEPARATORS)
        .map(|text| read_date(text.trim(), date_format))
        .collect()
}

fn unreadable_message(heading: &str, cell: &str) -> String {
    format!("{cell:?} under {heading:?} cannot be read: correct it, or pass --date-format or --column HEADING=ignore")
}

/// Accumulates the values of one row while its cells are being parsed.
#[derive(Default)]
struct ParsedRow {
    entry: Entry,
    /// Whether the table has a column that names regions.
    table_has_region_column: bool,
    /// The row's dates, each with the kind of day that its column heading implies, if any.
    dates: Vec<(Date, Option<DayType>)>,
    /// The error for the first cell that looks like a date but cannot be parsed. Reported if the row has no valid date.
    date_error: Option<String>,
    observed: Option<Date>,
    end_date: Option<Date>,
    /// The holiday's duration in days, if the row states it.
    day_count: Option<u16>,
    /// The kind of day according to a yes/no column, such as `is_holiday`.
    type_from_yes_no: Option<DayType>,
    /// The kind of day according to a descriptive cell, such as "public holiday".
    type_from_description: Option<DayType>,
}

impl ParsedRow {
    fn start(&self) -> Option<Date> {
        self.dates
            .iter()
            .min_by_key(|(_, day_type)| (day_type.is_some(), *day_type != Some(DayType::DayOff)))
            .map(|(date, _)| *date)
    }

    /// Records one cell in the row, according to the role of its column.
    fn add_cell(&mut self, column: Column, heading: &str, cell: &str, date_format: Option<&str>) -> Result<(), String> {
        // A text such as "7 days in all" is parsed only in a column of durations. In any other column, save it as a
        // remark, so that the import can tell the user about the days that it would miss.
        if words::mentions_duration_or_make_up_day(cell) && column != Column::DayCount {
            self.entry.remark = Some(cell.to_owned());
        }

        // Skip a cell that only confirms the default, such as "yes" under "Nationwide" or "no" under "Half day".
        let answer = words::yes_or_no(cell);
        if answer.is_some_and(|is_yes| confirms_default(column, is_yes)) {
            return Ok(());
        }

        let dates = dates_in(cell, date_format).unwrap_or_default();
        match (column, dates.as_slice()) {
            (Column::EndDate, [date]) => self.end_date = Some(*date),
            (Column::EndDate, _) => return Err(unreadable_message(heading, cell)),
            (Column::ObservedDate, [date]) => self.observed = Some(*date),
            // A name stays a name, even if it looks like a date.
            (Column::Name, _) | (_, []) => self.add_undated(column, heading, cell, answer)?,
            _ => self.add_dates(column, &dates),
        }
        Ok(())
    }

    /// Records the dates of one cell. A heading such as "Workdays" also gives their type of day.
    fn add_dates(&mut self, column: Column, dates: &[Date]) {
        let column_type = match column {
            Column::MarksDaysAs(day_type) => Some(day_type),
            _ => None,
        };
        self.dates.extend(dates.iter().map(|date| (*date, column_type)));
    }

    /// Marks the row as unclear if it has nothing under `holiday_heading`, the column in which the table marks its
    /// holidays. Such a row may be an ordinary day, unless another cell states its type.
    fn mark_unclear_if_no_holiday_mark(&mut self, cells: &[(String, String)], holiday_heading: &str) {
        let states_day_type = self.type_from_yes_no.is_some() || self.type_from_description.is_some();
        // Empty cells are absent from `cells`.
        let has_mark = cells.iter().any(|(heading, _)| heading == holiday_heading);

        if !states_day_type && !has_mark {
            self.entry.mark_unclear(&format!("no {holiday_heading}"));
        }
    }

    /// Records a cell that holds no date: a name, a region, a number of days, a type of day, or free text. `answer` is
    /// the cell's value if it says yes or no.
    fn add_undated(&mut self, column: Column, heading: &str, cell: &str, answer: Option<bool>) -> Result<(), String> {
        let has_digit = cell.contains(char::is_numeric);

        match column {
            // This column should have the date on which the holiday is observed, so a digit suggests a malformed date.
            Column::ObservedDate if has_digit => return Err(unreadable_message(heading, cell)),
            Column::DayCount if has_digit => match columns::length(cell) {
                Some(days) => self.day_count = Some(days),
                // The user has to decide a row whose duration cannot be read.
                None => self.entry.mark_unclear(&format!("{heading}: {cell}")),
            },
            Column::Region if is_country(heading) => self.entry.country = Some(cell.to_owned()),
            Column::Region => self.entry.add_regions(cell),
            // Headings such as "Holiday", "Workday", "Public" and "Nationwide".
            Column::MarksDaysAs(_) | Column::IsPublic | Column::IsNational => {
                self.add_day_type_cell(column, heading, cell, answer)?;
            }
            _ => self.add_text(column, heading, cell),
        }
        Ok(())
    }

    /// Records a cell under a heading that asks a question about the day, such as "Holiday" or "Nationwide". `answer`
    /// is the cell's value if it says yes or no.
    ///
    /// The caller has already skipped the answers that change nothing, such as "no" under "Half day".
    fn add_day_type_cell(
        &mut self,
        column: Column,
        heading: &str,
        cell: &str,
        answer: Option<bool>,
    ) -> Result<(), String> {
        // Messages and `--kind` refer to the row by this label.
        let label = format!("{heading}: {cell}");

        match (column, answer) {
            (Column::IsNational, Some(false)) => self.refine_day_type(DayType::RegionalHoliday, &label),
            // A holiday that is not public is an observance. Any text under "Half day", such as "13:00", means yes.
            (Column::IsPublic, Some(false)) | (Column::MarksDaysAs(DayType::ObservanceOrHalfDay), _) => {
                self.refine_day_type(DayType::ObservanceOrHalfDay, &label);
            }
            (Column::MarksDaysAs(day_type), Some(is_yes)) => self.add_yes_or_no(day_type, is_yes, label),

            // The remaining cells say neither yes nor no. They hold a malformed date, a name, or something unknown.
            (Column::MarksDaysAs(_), None) if is_meant_as_date(cell) && cell.starts_with(char::is_numeric) => {
                return Err(not_a_date_message(cell));
            }
            _ if is_holiday_name(heading, cell) => self.add_text(column, heading, cell),
            _ => self.entry.mark_unclear(&label),
        }
        Ok(())
    }

    /// Records a yes or a no in a column that asks whether the day is of the kind `day_type`.
    fn add_yes_or_no(&mut self, day_type: DayType, is_yes: bool, label: String) {
        let says_off = if day_type == DayType::DayOff { is_yes } else { !is_yes };
        // If several yes/no columns disagree, the day is off: a Sunday has "no" under both holiday and workday.
        let is_off = says_off || self.type_from_yes_no == Some(DayType::DayOff);
        self.type_from_yes_no = Some(if is_off { DayType::DayOff } else { DayType::Workday });

        let kind = if is_off || is_yes {
            label
        } else {
            words::NO_HOLIDAY.to_owned()
        };
        self.entry.kind_label.get_or_insert(kind);
    }

    /// Records a text as the row's name, as its kind of day, or else as unrecognised.
    fn add_text(&mut self, column: Column, heading: &str, cell: &str) {
        // The text may be a malformed date. Save that error, to report it if the row has no valid date.
        if self.date_error.is_none() && is_meant_as_date(cell) {
            self.date_error = Some(not_a_date_message(cell));
        }

        match (column, words::day_type_of_comma_list(cell)) {
            // Under a heading such as "Holiday", a text is the holiday's name too.
            (Column::Name | Column::MarksDaysAs(_), _) => self.entry.names.push(cell.to_owned()),
            // If the table has a column of regions, that column alone says where a holiday applies.
            (Column::Unknown, Some(DayType::RegionalHoliday)) if self.table_has_region_column => {}
            // A known term, such as "public holiday". In a remark, it does not count as an explicit type.
            (_, Some(day_type)) => {
                self.entry.has_explicit_type |= column != Column::Remark;
                self.refine_day_type(day_type, cell);
            }
            // An unknown term under a heading such as "Type" needs the user's decision.
            (Column::Kind, None) => self.entry.mark_unclear(cell),
            (_, None) => self.add_unrecognised_text(column, heading, cell),
        }
    }

    /// Saves a text that the import does not understand. A later comparison with the other rows may show that it is a
    /// category. A remark or a long text is saved as prose, which that comparison treats as weaker evidence.
    fn add_unrecognised_text(&mut self, column: Column, heading: &str, cell: &str) {
        let is_prose = column == Column::Remark || cell.len() > LABEL_BYTES_MAX;
        let field = if is_prose {
            Field::Prose(heading.to_owned())
        } else {
            Field::Column(heading.to_owned())
        };
        self.entry.unrecognised_texts.push((field, cell.to_owned()));
    }

    /// Records the row's kind of day. A restriction such as "half day" overrides "public holiday" in another cell.
    fn refine_day_type(&mut self, day_type: DayType, kind: &str) {
        let takes_precedence = match self.type_from_description {
            None => true,
            Some(DayType::DayOff | DayType::RegionalHoliday) => day_type != DayType::DayOff,
            Some(_) => false,
        };
        if takes_precedence {
            self.type_from_description = Some(day_type);
            if !self.entry.is_unclear {
                self.entry.kind_label = Some(kind.to_owned());
            }
        }
    }

    /// Converts the row into one entry for each of its dates. Only the start date gets the row's end or duration.
    ///
    /// `end` says whether an end date is inclusive.
    fn into_entries(mut self, end: End) -> Result<Vec<Entry>, String> {
        const NO_DATE: &str =
            "it has no date, such as 2027-01-05: remove it and any dated title above it, or pass --date-format";

        // The day on which a holiday is observed replaces its nominal date.
        if let Some(observed) = self.observed {
            self.dates = vec![(observed, None)];
        }
        let Some(start) = self.start() else {
            return Err(self.date_error.unwrap_or_else(|| NO_DATE.to_owned()));
        };
        if self.dates.len() > DATES_PER_ROW_MAX {
            return Err(format!("it has more than {DATES_PER_ROW_MAX} dates"));
        }

        // A regional holiday that names only its country would apply in that whole country. Clear the country, so that
        // the import asks the user about the row instead.
        if self.entry.regions.is_empty() && self.type_from_description == Some(DayType::RegionalHoliday) {
            self.entry.country = None;
        }
        let row_type = self.combined_day_type()?;

        let mut entries = Vec::new();
        for &(first, column_type) in &self.dates {
            let last = if first == start {
                self.last_day(start, end)
            } else {
                first
            };
            entries.push(Entry {
                spans: vec![(first, last)],
                day_type: self.type_of_date(row_type, column_type),
                ..self.entry.clone()
            });
        }
        Ok(entries)
    }

    /// Chooses the type of one of the row's dates. `row_type` is what the row's other cells say, and `column_type` is
    /// what the heading above that date says.
    fn type_of_date(&self, row_type: Option<DayType>, column_type: Option<DayType>) -> Option<DayType> {
        // Several dates in a row are told apart by their headings, such as "Holidays" and "Workdays".
        if self.dates.len() != 1 {
            return column_type.or(row_type);
        }

        // A plain list under "Holidays" often includes other kinds of days, so that heading does not prove a day off.
        let trusted_column_type = column_type.filter(|day_type| *day_type != DayType::DayOff);
        row_type.or(trusted_column_type)
    }

    /// Combines the row's yes/no columns with its description, which can restrict a holiday but not contradict it.
    fn combined_day_type(&self) -> Result<Option<DayType>, String> {
        match (self.type_from_yes_no, self.type_from_description) {
            (Some(DayType::DayOff), Some(DayType::Workday)) => {
                Err("it is marked both as a holiday and as a workday".to_owned())
            }
            (Some(DayType::DayOff), Some(_)) | (None, _) => Ok(self.type_from_description),
            _ => Ok(self.type_from_yes_no),
        }
    }

    /// The last day of the span that begins on `start`, inclusive.
    fn last_day(&self, start: Date, end: End) -> Date {
        match self.end_date {
            Some(last) if end == End::Exclusive && last > start => Date(last.0.saturating_sub(1.day())),
            Some(last) => last,
            None => {
                let further_days = i32::from(self.day_count.unwrap_or(1) - 1);
                Date(start.0.saturating_add(further_days.days()))
            }
        }
    }
}

fn not_a_date_message(cell: &str) -> String {
    format!(
        "{cell:?} is not a date such as 2027-01-05: correct it, or pass --date-format with a format such as '%d/%m/%y' (%y is a two-digit year). Each date needs its year, \
         and a range needs a second column `end`"
    )
}
