//! Converts table rows, from CSV lines or JSON objects, into calendar entries. No I/O.

use std::collections::BTreeMap;

use jiff::ToSpan;
use xcron_types::json::Date;

use crate::calendar::columns::{self, Row, dates_in, is_meant_as_date};
use crate::calendar::entry::{End, Entry, Field, ImportFlags, end_question};
use crate::calendar::ranges;
use crate::calendar::words::{self, Column, DayType};

/// Longest cell that can be a category label. A longer one is treated as free text, whatever its heading.
const LABEL_BYTES_MAX: usize = 80;
/// Maximum number of dates in one row. This bounds memory use, because each date gets a copy of the row.
const DATES_PER_ROW_MAX: usize = 31;

/// Converts the rows of a table into calendar entries. The date format, the columns' roles, and whether end dates are
/// inclusive come from `flags`, or are inferred from the table.
pub(super) fn read(rows: &[Row], flags: &ImportFlags) -> Result<Vec<Entry>, String> {
    let date_format = columns::detect_date_format(rows, flags)?;
    let mut roles = columns::assign_roles(rows, flags, date_format)?;
    let rows = ranges::split(rows, &mut roles, flags, date_format)?;
    let parsed_rows = parse_rows(&rows, &roles, date_format)?;

    // End dates are inclusive by default. Unless a flag or a heading settles that, check that the rows agree with it.
    let end_mode = flags.end.unwrap_or(End::Inclusive);
    let is_end_mode_stated = flags.end.is_some() || roles.keys().any(|heading| words::is_in("lastday", heading));
    if !is_end_mode_stated {
        check_ends_are_inclusive(&parsed_rows)?;
    }

    let mut entries = Vec::new();
    for (parsed_row, row) in parsed_rows.into_iter().zip(&rows) {
        let row_entries = parsed_row
            .into_entries(end_mode)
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
    // Some tables mark their holidays in a column, as with an "x" under "Holiday". A row without the mark may then be
    // an ordinary day.
    let holiday_heading = holiday_marker_heading(rows, roles);
    // If a column names the regions, a stray word "regional" under an unknown heading is ignored. A column of countries
    // has the role `Region` too, but does not count here.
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

        for (heading, text) in cells {
            let role = roles[heading.as_str()];
            if role != Column::Ignored {
                row.add_cell(&Cell::new(role, heading, text), date_format)
                    .map_err(|reason| format!("{file_position}: {reason}"))?;
            }
        }

        if let Some(holiday_heading) = holiday_heading {
            row.mark_unclear_if_no_holiday_mark(cells, holiday_heading);
        }
        // A "regional holiday" that names only its country would become a holiday in all of that country. Clear the
        // country, so that the user is asked about the row instead.
        if row.type_from_description == Some(DayType::RegionalHoliday) && row.entry.regions.is_empty() {
            row.entry.country = None;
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

/// Checks that the table's end dates are inclusive, so that a holiday from 1 May to 3 May includes 3 May. If that
/// cannot be confirmed for a row, fails and asks for `--end`.
fn check_ends_are_inclusive(rows: &[ParsedRow]) -> Result<(), String> {
    let one_day_rows_are_inclusive = one_day_holidays_end_on_start_date(rows);

    for row in rows {
        let (Some(start), Some(end)) = (row.start(), row.end_date) else {
            continue;
        };
        // "1 May to 1 May" must be inclusive, or it would cover no day at all.
        if start == end {
            continue;
        }

        let is_inclusive = match row.day_count {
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

fn is_country(heading: &str) -> bool {
    words::normalised(heading).starts_with("country")
}

/// One non-empty cell of a row.
struct Cell<'a> {
    /// The role of the cell's column.
    column: Column,
    heading: &'a str,
    text: &'a str,
    /// `Some(true)` if the text means yes, `Some(false)` if it means no, and `None` for any other text.
    yes_or_no: Option<bool>,
}

impl<'a> Cell<'a> {
    fn new(column: Column, heading: &'a str, text: &'a str) -> Self {
        Self {
            column,
            heading,
            text,
            yes_or_no: words::yes_or_no(text),
        }
    }

    /// The cell with its heading, such as "Public: no". Messages and `--kind` refer to the cell's row by this label.
    fn label(&self) -> String {
        format!("{}: {}", self.heading, self.text)
    }

    fn has_digit(&self) -> bool {
        self.text.contains(char::is_numeric)
    }

    /// Whether the cell is a yes or no that only confirms what is assumed anyway, as "Nationwide: yes" and "Half day:
    /// no" do.
    fn confirms_default(&self) -> bool {
        let Some(is_yes) = self.yes_or_no else { return false };
        match self.column {
            Column::IsNational | Column::IsPublic => is_yes,
            Column::MarksDaysAs(DayType::ObservanceOrHalfDay) => !is_yes,
            // Only a date in this column moves the holiday.
            Column::ObservedDate => true,
            _ => false,
        }
    }

    /// Under a heading such as "holiday", a text is the holiday's name. A single letter is more likely a code.
    fn is_holiday_name(&self) -> bool {
        words::is_in("holiday holidays feiertag 节假日 休日 祝日 祝日名", self.heading) && self.text.len() != 1
    }

    fn unreadable_message(&self) -> String {
        let Self { heading, text, .. } = self;
        format!(
            "{text:?} under {heading:?} cannot be read: correct it, or pass --date-format or --column HEADING=ignore"
        )
    }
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
    fn add_cell(&mut self, cell: &Cell<'_>, date_format: Option<&str>) -> Result<(), String> {
        // A text such as "7 days in all" hints at days that the row does not list. Save it, so that the import can ask
        // the user about them.
        if words::mentions_duration_or_make_up_day(cell.text) && cell.column != Column::DayCount {
            self.entry.remark = Some(cell.text.to_owned());
        }
        // A cell such as "Nationwide: yes" or "Half day: no" says only what is assumed anyway.
        if cell.confirms_default() {
            return Ok(());
        }

        // This is empty unless the whole cell is a date or a list of dates.
        let dates = dates_in(cell.text, date_format).unwrap_or_default();
        if cell.column == Column::EndDate {
            return self.set_end_date(cell, &dates);
        }

        // A name stays a name, even if it looks like a date.
        if dates.is_empty() || cell.column == Column::Name {
            return self.add_undated(cell);
        }
        self.add_dates(cell.column, &dates);
        Ok(())
    }

    /// Sets the row's end date from the `dates` that were parsed from `cell`. Fails unless there is exactly one.
    fn set_end_date(&mut self, cell: &Cell<'_>, dates: &[Date]) -> Result<(), String> {
        let [date] = dates else {
            return Err(cell.unreadable_message());
        };
        self.end_date = Some(*date);
        Ok(())
    }

    /// Records the dates of one cell. A heading such as "Workdays" also gives their type of day.
    fn add_dates(&mut self, column: Column, dates: &[Date]) {
        // A single date under "Observed" is the day to which the holiday has been moved.
        if column == Column::ObservedDate
            && let [date] = dates
        {
            self.observed = Some(*date);
            return;
        }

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

    /// Records a cell that holds no date: a name, a region, a number of days, a type of day, or free text.
    fn add_undated(&mut self, cell: &Cell<'_>) -> Result<(), String> {
        // This column should have the date on which the holiday is observed, so a digit suggests a malformed date.
        if cell.column == Column::ObservedDate && cell.has_digit() {
            return Err(cell.unreadable_message());
        }

        match cell.column {
            Column::DayCount => self.add_day_count(cell),
            Column::Region => self.add_country_or_regions(cell),
            // "Public: no" makes the day an observance, and "Nationwide: no" makes it a regional holiday.
            Column::IsPublic => self.restrict_if_no(cell, DayType::ObservanceOrHalfDay),
            Column::IsNational => self.restrict_if_no(cell, DayType::RegionalHoliday),
            // The heading of this column is a type of day, such as "Holiday" or "Workday".
            Column::MarksDaysAs(heading_type) => self.add_day_type_mark(cell, heading_type)?,
            _ => self.add_text(cell),
        }
        Ok(())
    }

    /// Records a cell in a column of durations, such as "3 days".
    fn add_day_count(&mut self, cell: &Cell<'_>) {
        if !cell.has_digit() {
            self.add_text(cell);
            return;
        }

        match columns::length(cell.text) {
            Some(day_count) => self.day_count = Some(day_count),
            // The user has to decide a row whose duration cannot be read.
            None => self.entry.mark_unclear(&cell.label()),
        }
    }

    fn add_country_or_regions(&mut self, cell: &Cell<'_>) {
        if is_country(cell.heading) {
            self.entry.country = Some(cell.text.to_owned());
        } else {
            self.entry.add_regions(cell.text);
        }
    }

    /// Records a cell under a heading such as "Nationwide". A "no" restricts the holiday to the type `type_if_no`.
    fn restrict_if_no(&mut self, cell: &Cell<'_>, type_if_no: DayType) {
        match cell.yes_or_no {
            Some(true) => {}
            Some(false) => self.refine_day_type(type_if_no, &cell.label()),
            None => self.add_name_or_mark_unclear(cell),
        }
    }

    /// Records a cell without a valid date under a heading that names a type of day, such as "Holiday" or "Workday".
    /// The cell normally says yes or no: whether the row's day is of the `heading_type`.
    fn add_day_type_mark(&mut self, cell: &Cell<'_>, heading_type: DayType) -> Result<(), String> {
        // Under "Half day", every text except "no" means yes. For example, it may be the closing time, "13:00".
        if heading_type == DayType::ObservanceOrHalfDay {
            let says_no = cell.yes_or_no == Some(false);
            if !says_no {
                // "Half day" overrides "public holiday" in another cell. Messages and `--kind` then refer to the row by
                // the label, such as "Half day: 13:00".
                self.refine_day_type(heading_type, &cell.label());
            }
            return Ok(());
        }

        if let Some(is_yes) = cell.yes_or_no {
            self.add_yes_or_no(heading_type, is_yes, cell.label());
            return Ok(());
        }

        if is_malformed_date(cell.text) {
            return Err(not_a_date_message(cell.text));
        }
        // The text may be the holiday's name, as "Easter" under "Holiday" is. Otherwise the user has to decide the row.
        self.add_name_or_mark_unclear(cell);
        Ok(())
    }

    /// Handles a cell that should say yes or no, but does not. Unless it is the holiday's name, as "Easter" under
    /// "Holiday" is, the user has to decide the row.
    fn add_name_or_mark_unclear(&mut self, cell: &Cell<'_>) {
        if cell.is_holiday_name() {
            self.add_text(cell);
        } else {
            self.entry.mark_unclear(&cell.label());
        }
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

    /// Records a text as the row's name, as its type of day, or else as unrecognised.
    fn add_text(&mut self, cell: &Cell<'_>) {
        // The text may be a malformed date. Save that error, to report it if the row has no valid date.
        if self.date_error.is_none() && is_meant_as_date(cell.text) {
            self.date_error = Some(not_a_date_message(cell.text));
        }

        // "Easter" is the holiday's name under the heading "Title", and also under the heading "Holiday".
        let is_name = matches!(cell.column, Column::Name | Column::MarksDaysAs(_));
        if is_name {
            self.entry.names.push(cell.text.to_owned());
        } else if let Some(day_type) = words::day_type_of_comma_list(cell.text) {
            self.add_described_type(cell, day_type);
        } else if cell.column == Column::Kind {
            // A heading such as "Type" shows that this unknown term matters, so the user has to decide the row.
            self.entry.mark_unclear(cell.text);
        } else {
            // Under any other heading it may be a harmless remark. Only save it: a later comparison with the other rows
            // may show that it names a kind of day.
            self.add_unrecognised_text(cell);
        }
    }

    /// Records the `day_type` that a cell states with a known term, such as "public holiday".
    fn add_described_type(&mut self, cell: &Cell<'_>, day_type: DayType) {
        // If the table has a column of regions, that column says where a holiday applies. So ignore a term such as
        // "regional" under an unknown heading.
        let is_stray_regional_term = cell.column == Column::Unknown && day_type == DayType::RegionalHoliday;
        if is_stray_regional_term && self.table_has_region_column {
            return;
        }

        // A term in a remark does not show that the table states the types of its rows.
        if cell.column != Column::Remark {
            self.entry.has_explicit_type = true;
        }
        self.refine_day_type(day_type, cell.text);
    }

    /// Saves a text that the import does not understand. A later comparison with the other rows may show that it is a
    /// category. A remark or a long text is saved as prose, which that comparison treats as weaker evidence.
    fn add_unrecognised_text(&mut self, cell: &Cell<'_>) {
        let is_prose = cell.column == Column::Remark || cell.text.len() > LABEL_BYTES_MAX;
        let field = if is_prose {
            Field::Prose(cell.heading.to_owned())
        } else {
            Field::Column(cell.heading.to_owned())
        };
        self.entry.unrecognised_texts.push((field, cell.text.to_owned()));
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

    /// Converts the row into one entry for each of its dates. `end_mode` says whether an end date is inclusive.
    ///
    /// Each date comes with a `heading_type`: the type of day that its column's heading states, as "Workdays" does.
    fn into_entries(mut self, end_mode: End) -> Result<Vec<Entry>, String> {
        // A holiday may be observed on another day, such as the Monday after. That day replaces the row's other dates.
        if let Some(observed) = self.observed {
            // The heading "Observed" states no type of day.
            let heading_type = None;
            self.dates = vec![(observed, heading_type)];
        }
        let start = self.validate_dates_and_find_start()?;

        let mut entries = Vec::new();
        for &(date, heading_type) in &self.dates {
            // The row's end date or duration belongs to its start date. Any other date is a single day.
            let last_day = if date == start {
                self.last_day(start, end_mode)
            } else {
                date
            };
            entries.push(Entry {
                spans: vec![(date, last_day)],
                day_type: self.type_of_date(heading_type)?,
                ..self.entry.clone()
            });
        }
        Ok(entries)
    }

    /// Returns the row's start date. Fails if the row has no date, or too many.
    fn validate_dates_and_find_start(&self) -> Result<Date, String> {
        const NO_DATE: &str =
            "it has no date, such as 2027-01-05: remove it and any dated title above it, or pass --date-format";

        let Some(start) = self.start() else {
            return Err(self.date_error.as_deref().unwrap_or(NO_DATE).to_owned());
        };
        if self.dates.len() > DATES_PER_ROW_MAX {
            return Err(format!("it has more than {DATES_PER_ROW_MAX} dates"));
        }
        Ok(start)
    }

    /// Chooses the day type for one of the row's dates. `heading_type` is what the heading above that date says. Fails
    /// if the row's other cells contradict each other.
    fn type_of_date(&self, heading_type: Option<DayType>) -> Result<Option<DayType>, String> {
        let type_from_other_cells = self.combined_day_type()?;

        // Several dates in a row are told apart by their headings, such as "Holidays" and "Workdays".
        if self.dates.iter().any(|(_, other)| *other != heading_type) {
            return Ok(heading_type.or(type_from_other_cells));
        }
        if self.dates.len() > 1 {
            return Ok(type_from_other_cells.or(heading_type));
        }

        // A plain list under "Holidays" often includes other kinds of days, so that heading does not prove a day off.
        let trusted_heading_type = heading_type.filter(|day_type| *day_type != DayType::DayOff);
        Ok(type_from_other_cells.or(trusted_heading_type))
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
    fn last_day(&self, start: Date, end_mode: End) -> Date {
        match self.end_date {
            Some(last) if end_mode == End::Exclusive && last > start => Date(last.0.saturating_sub(1.day())),
            Some(last) => last,
            None => {
                let further_days = i32::from(self.day_count.unwrap_or(1) - 1);
                Date(start.0.saturating_add(further_days.days()))
            }
        }
    }
}

/// Whether a text that could not be parsed was meant as a date, as "31/02/2027" was. It must start with a digit,
/// because a holiday's name may merely mention a date, as "Jubilee (3 June 2022)" does.
fn is_malformed_date(text: &str) -> bool {
    is_meant_as_date(text) && text.starts_with(char::is_numeric)
}

fn not_a_date_message(cell: &str) -> String {
    format!(
        "{cell:?} is not a date such as 2027-01-05: correct it, or pass --date-format with a format such as '%d/%m/%y' (%y is a two-digit year). Each date needs its year, \
         and a range needs a second column `end`"
    )
}
