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
        None => infer_inclusive_end(&parsed_rows)?,
    };

    let mut entries = Vec::new();
    for (row, Row { file_position, .. }) in parsed_rows.into_iter().zip(rows) {
        let row_entries = row
            .entries(end)
            .map_err(|reason| format!("{file_position}: {reason}"))?;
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
                row.add(role, heading, cell, date_format)
                    .map_err(|reason| format!("{file_position}: {reason}"))?;
            }
        }

        // If the table marks its holidays in a column, as with an "x" under "Holiday", a row without that mark may be
        // an ordinary day. Empty cells are absent from `cells`.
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
        let is_holiday_column = roles[heading.as_str()] == Column::MarksDaysAs(DayType::DayOff);
        if is_holiday_column && !words::is_in("isoffday isholiday", heading) && !is_meant_as_date(cell) {
            return Some(heading);
        }
    }
    None
}

/// Confirms that the table's end dates are inclusive. Fails and asks for `--end` at the first row that leaves it open.
///
/// A row that ends on its start date is inclusive in itself. Any other row needs a stated duration that fits. If it
/// states none, the table's one-day holidays decide: more rows must end on their start date than on the day after.
fn infer_inclusive_end(rows: &[ParsedRow]) -> Result<End, String> {
    let spans = rows.iter().filter_map(|row| Some((row, row.start()?, row.end_date?)));
    let distances = spans.clone().map(|(_, start, end)| (end.0 - start.0).get_days());
    let same_day_ends = distances.clone().filter(|days| *days == 0).count();
    let next_day_ends = distances.filter(|days| *days == 1).count();

    for (row, start, end) in spans {
        let inclusive_length = (end.0 - start.0).get_days() + 1;
        let is_inclusive = match row.length {
            Some(length) => i32::from(length) == inclusive_length,
            None => same_day_ends > next_day_ends,
        };
        if start != end && !is_inclusive {
            return Err(end_question(&row.entry.file_position, start, end));
        }
    }

    Ok(End::Inclusive)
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
    bad_date: Option<String>,
    observed: Option<Date>,
    end_date: Option<Date>,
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

        // Skip a cell that only confirms the default, such as "yes" under "Nationwide" or "no" under "Half day".
        let answer = words::yes_or_no(cell);
        if answer.is_some_and(|is_yes| confirms_default(column, is_yes)) {
            return Ok(());
        }

        let dates = dates_in(cell, date_format).unwrap_or_default();
        if column == Column::EndDate {
            // The end of a holiday of several days.
            let [last_day] = dates[..] else {
                return Err(unreadable_message(heading, cell));
            };
            self.end_date = Some(last_day);
        } else if column == Column::ObservedDate && dates.len() == 1 {
            // The day that is off instead of the holiday's nominal date.
            self.observed = Some(dates[0]);
        } else if column == Column::Name || dates.is_empty() {
            // A name, a region, a number of days, a type of day, or free text.
            self.add_undated(column, heading, cell, answer)?;
        } else {
            // A heading such as "Workdays" gives the kind of day of the dates below it.
            let column_type = match column {
                Column::MarksDaysAs(day_type) => Some(day_type),
                _ => None,
            };
            self.dates.extend(dates.iter().map(|date| (*date, column_type)));
        }
        Ok(())
    }

    /// Records a name, or a cell that could not be parsed as a date. `answer` is its value if it says yes or no.
    ///
    /// A row that is marked as unclear stops the import, unless the user decides it with a flag.
    fn add_undated(&mut self, column: Column, heading: &str, cell: &str, answer: Option<bool>) -> Result<(), String> {
        let label = format!("{heading}: {cell}");
        let has_digit = cell.contains(char::is_numeric);

        match column {
            // This column should have the date on which the holiday is observed, so a digit suggests a malformed date.
            Column::ObservedDate if has_digit => return Err(unreadable_message(heading, cell)),
            Column::DayCount if has_digit => match columns::length(cell) {
                Some(days) => self.length = Some(days),
                None => self.entry.mark_unclear(&label),
            },
            Column::Region if is_country(heading) => self.entry.country = Some(cell.to_owned()),
            Column::Region => self.entry.add_regions(cell),
            // Headings such as "Holiday", "Workday", "Public" and "Nationwide".
            Column::MarksDaysAs(_) | Column::IsPublic | Column::IsNational => {
                self.add_day_type_cell(column, heading, cell, answer, label)?;
            }
            _ => self.add_text(column, heading, cell),
        }
        Ok(())
    }

    /// Parses an undated cell under a heading that asks about the type of day, such as "Holiday" or "Nationwide".
    /// `answer` is its value if it says yes or no, and `label` is how messages quote it.
    ///
    /// The caller has skipped the answers that confirm the default: "Nationwide: yes", "Public: yes" and "Half day:
    /// no".
    fn add_day_type_cell(
        &mut self,
        column: Column,
        heading: &str,
        cell: &str,
        answer: Option<bool>,
        label: String,
    ) -> Result<(), String> {
        match (column, answer) {
            (Column::IsNational, Some(false)) => self.refine_day_type(DayType::RegionalHoliday, &label),
            // A holiday that is not public is an observance. Under "Half day", a closing time counts as a yes.
            (Column::IsPublic, Some(false)) | (Column::MarksDaysAs(DayType::ObservanceOrHalfDay), _) => {
                self.refine_day_type(DayType::ObservanceOrHalfDay, &label);
            }
            (Column::MarksDaysAs(day_type), Some(is_yes)) => self.add_yes_or_no(day_type, is_yes, label),

            // The cell is neither a valid date nor an answer.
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
        // Keep this error in case the row turns out to have no valid date.
        if self.bad_date.is_none() && is_meant_as_date(cell) {
            self.bad_date = Some(not_a_date_message(cell));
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
            // Keep unknown text, because a comparison with the other rows may show that it is a category. Prose needs
            // more evidence for that than a column of short labels.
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
        match self.end_date {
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
