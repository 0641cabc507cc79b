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
    let date_format = columns::date_format(rows, flags)?;
    let roles = columns::roles(rows, flags, date_format)?;
    let parsed_rows = parse_rows(rows, &roles, date_format)?;

    let end = match flags.end {
        Some(end) => end,
        None if roles.keys().any(|heading| words::is_in("lastday", heading)) => End::Inclusive,
        None => infer_inclusive_end(&parsed_rows)?,
    };

    let mut entries = Vec::new();
    for (row, Row { place, .. }) in parsed_rows.into_iter().zip(rows) {
        let row_entries = row.entries(end).map_err(|reason| format!("{place}: {reason}"))?;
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
    let holiday_heading = holiday_marker_heading(rows, roles);
    let has_regions = roles
        .iter()
        .any(|(heading, role)| *role == Column::Region && !is_country(heading));

    let mut parsed_rows = Vec::new();
    for Row { place, cells } in rows {
        let mut row = ParsedRow {
            has_regions,
            ..ParsedRow::default()
        };
        row.entry.place.clone_from(place);

        for (heading, cell) in cells {
            let role = roles[heading.as_str()];
            if role != Column::Ignored {
                row.add(role, heading, cell, date_format)
                    .map_err(|reason| format!("{place}: {reason}"))?;
            }
        }

        // If a column such as "Holiday" ticks the days off, a row that leaves it empty may not be one. Empty cells are
        // absent from `cells`.
        let states_day_type = row.type_from_yes_no.is_some() || row.type_from_description.is_some();
        if let Some(holiday_heading) = holiday_heading
            && !states_day_type
            && cells.iter().all(|(heading, _)| heading != holiday_heading)
        {
            row.entry.mark_unclear(&format!("no {holiday_heading}"));
        }
        parsed_rows.push(row);
    }
    Ok(parsed_rows)
}

/// Finds a column whose texts, rather than dates, mark the rows that are holidays.
fn holiday_marker_heading<'r>(rows: &'r [Row], roles: &BTreeMap<&str, Column>) -> Option<&'r str> {
    for (heading, cell) in rows.iter().flat_map(|row| &row.cells) {
        let is_holiday_column = roles[heading.as_str()] == Column::ForDayType(DayType::DayOff);
        if is_holiday_column && !words::is_in("isoffday isholiday", heading) && !is_meant_as_date(cell) {
            return Some(heading);
        }
    }
    None
}

/// Infers that end dates are inclusive if a duration column confirms it, or if more rows end on their start date than
/// on the day after. Otherwise fails and asks for `--end`.
fn infer_inclusive_end(rows: &[ParsedRow]) -> Result<End, String> {
    let spans = rows.iter().filter_map(|row| Some((row, row.start()?, row.last?)));
    let distances = spans.clone().map(|(_, first, last)| (last.0 - first.0).get_days());
    let same_day_ends = distances.clone().filter(|days| *days == 0).count();
    let next_day_ends = distances.filter(|days| *days == 1).count();

    for (row, first, last) in spans {
        let inclusive_length = (last.0 - first.0).get_days() + 1;
        let is_proven = match row.length {
            Some(length) => i32::from(length) == inclusive_length,
            None => same_day_ends > next_day_ends,
        };
        if first != last && !is_proven {
            return Err(end_question(&row.entry.place, first, last));
        }
    }

    Ok(End::Inclusive)
}

/// Whether a yes or no only confirms what is assumed anyway, as "nationwide: yes" and "half day: no" do.
fn answer_changes_nothing(column: Column, is_yes: bool) -> bool {
    match column {
        Column::IsNational | Column::IsPublic => is_yes,
        Column::ForDayType(DayType::ObservanceOrHalfDay) => !is_yes,
        // Only a date in this column moves the holiday.
        Column::ObservedDate => true,
        _ => false,
    }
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
    has_regions: bool,
    /// The row's dates, each with the kind of day that its column heading implies, if any.
    dates: Vec<(Date, Option<DayType>)>,
    /// The error for the first cell that looks like a date but cannot be parsed. Reported if the row has no valid date.
    bad_date: Option<String>,
    observed: Option<Date>,
    last: Option<Date>,
    length: Option<u16>,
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
    fn add(&mut self, column: Column, heading: &str, cell: &str, date_format: Option<&str>) -> Result<(), String> {
        // A text such as "7 days in all" is understood only in a column of durations. Elsewhere, keep it, so that the
        // import can tell the user that those days would be missed.
        if words::mentions_duration_or_make_up_day(cell) && column != Column::DayCount {
            self.entry.remark = Some(cell.to_owned());
        }

        let answer = words::yes_or_no(cell);
        if answer.is_some_and(|is_yes| answer_changes_nothing(column, is_yes)) {
            return Ok(());
        }

        let dates = dates_in(cell, date_format).unwrap_or_default();
        if column == Column::EndDate {
            // The end of a holiday of several days.
            let [last_day] = dates[..] else {
                return Err(unreadable_message(heading, cell));
            };
            self.last = Some(last_day);
        } else if column == Column::ObservedDate && dates.len() == 1 {
            // The day that is off instead of the holiday's nominal date.
            self.observed = Some(dates[0]);
        } else if column == Column::Name || dates.is_empty() {
            self.add_undated(column, heading, cell, answer)?;
        } else {
            // A heading such as "Workdays" gives the kind of day of the dates below it.
            let column_type = match column {
                Column::ForDayType(day_type) => Some(day_type),
                _ => None,
            };
            self.dates.extend(dates.iter().map(|date| (*date, column_type)));
        }
        Ok(())
    }

    /// Parses a cell that holds no date. `answer` is its value if it says yes or no.
    ///
    /// A row that is marked as unclear stops the import, unless the user decides it with a flag.
    fn add_undated(&mut self, column: Column, heading: &str, cell: &str, answer: Option<bool>) -> Result<(), String> {
        let label = format!("{heading}: {cell}");
        let has_digit = cell.contains(char::is_numeric);

        match column {
            // A digit suggests that the cell was meant as a date or as a number of days.
            Column::ObservedDate if has_digit => return Err(unreadable_message(heading, cell)),
            Column::DayCount if has_digit => match columns::length(cell) {
                Some(days) => self.length = Some(days),
                None => self.entry.mark_unclear(&label),
            },
            Column::Region if is_country(heading) => self.entry.country = Some(cell.to_owned()),
            Column::Region => self.entry.add_regions(cell),
            Column::ForDayType(_) | Column::IsPublic | Column::IsNational => {
                self.add_day_type_cell(column, heading, cell, answer, label)?;
            }
            _ => self.add_text(column, heading, cell),
        }
        Ok(())
    }

    /// Parses an undated cell under a heading that asks about the type of day, such as "Holiday" or "Nationwide".
    /// `answer` is its value if it says yes or no, and `label` is how messages quote it.
    fn add_day_type_cell(
        &mut self,
        column: Column,
        heading: &str,
        cell: &str,
        answer: Option<bool>,
        label: String,
    ) -> Result<(), String> {
        match (column, answer) {
            (Column::IsNational, Some(false)) => self.add_described_type(DayType::RegionalHoliday, &label),
            // "Half day: no" never gets here. Any other value, such as "yes" or a closing time, means a half day.
            (Column::IsPublic, Some(false)) | (Column::ForDayType(DayType::ObservanceOrHalfDay), _) => {
                self.add_described_type(DayType::ObservanceOrHalfDay, &label);
            }
            (Column::ForDayType(day_type), Some(is_yes)) => self.add_yes_or_no(day_type, is_yes, label),

            // The cell is neither a valid date nor an answer.
            (Column::ForDayType(_), None) if is_meant_as_date(cell) && cell.starts_with(char::is_numeric) => {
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
        // Keep this error in case the row turns out to have no valid date.
        if self.bad_date.is_none() && is_meant_as_date(cell) {
            self.bad_date = Some(not_a_date_message(cell));
        }

        match (column, words::day_type_of_terms(cell)) {
            // Under a heading such as "Holiday", a text is the holiday's name too.
            (Column::Name | Column::ForDayType(_), _) => self.entry.names.push(cell.to_owned()),
            // A regional holiday whose region cell is empty applies in all regions, so ignore the label.
            (Column::Unknown, Some(DayType::RegionalHoliday)) if self.has_regions => {}
            // A known term, such as "public holiday". In a remark, it does not count as an explicit type.
            (_, Some(day_type)) => {
                self.entry.has_explicit_type |= column != Column::Remark;
                self.add_described_type(day_type, cell);
            }
            (Column::Kind, None) => self.entry.mark_unclear(cell),
            // Keep unknown text, because a comparison with the other rows may show that it is a category.
            (_, None) => {
                let field = if column == Column::Remark || cell.len() > LABEL_BYTES_MAX {
                    Field::Prose(heading.to_owned())
                } else {
                    Field::Column(heading.to_owned())
                };
                self.entry.unrecognised_texts.push((field, cell.to_owned()));
            }
        }
    }

    /// Records the row's kind of day. A restriction such as "half day" overrides "public holiday" in another cell.
    fn add_described_type(&mut self, day_type: DayType, kind: &str) {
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
    fn entries(mut self, end: End) -> Result<Vec<Entry>, String> {
        const NO_DATE: &str =
            "it has no date, such as 2027-01-05: remove it and any dated title above it, or pass --date-format";

        // The day on which a holiday is observed replaces its nominal date.
        if let Some(observed) = self.observed {
            self.dates = vec![(observed, None)];
        }
        let Some(start) = self.start() else {
            return Err(self.bad_date.unwrap_or_else(|| NO_DATE.to_owned()));
        };
        if self.dates.len() > DATES_PER_ROW_MAX {
            return Err(format!("it has more than {DATES_PER_ROW_MAX} dates"));
        }

        // A row with a country and no regions applies in that whole country, which is wrong for a regional holiday.
        // Without the country, the import later asks the user about the row.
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
            // If the row has only one date, a column heading such as "Holidays" does not make it a day off, because
            // such lists often include other kinds of days.
            let day_type = if self.dates.len() == 1 {
                row_type.or(column_type.filter(|day_type| *day_type != DayType::DayOff))
            } else {
                column_type.or(row_type)
            };

            entries.push(Entry {
                spans: vec![(first, last)],
                day_type,
                ..self.entry.clone()
            });
        }
        Ok(entries)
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
        match self.last {
            Some(last) if end == End::Exclusive && last > start => Date(last.0.saturating_sub(1.day())),
            Some(last) => last,
            None => {
                let further_days = i32::from(self.length.unwrap_or(1) - 1);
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
