//! Converts table rows, from CSV lines or JSON objects, into calendar entries. No I/O.

use std::collections::BTreeMap;

use jiff::ToSpan;
use xcron_types::json::Date;

use crate::calendar::columns::{self, Row, is_meant_as_date};
use crate::calendar::entry::{End, Entry, Field, ImportFlags, end_question, read_date};
use crate::calendar::words::{self, Column, Mark};

/// Longest cell that can be a category label. A longer one is treated as free text, whatever its heading.
const LABEL_BYTES_MAX: usize = 80;
/// Maximum number of dates in one row. This bounds memory use, because each date gets a copy of the row.
const DATES_PER_ROW_MAX: usize = 31;

/// Converts the rows of a table into calendar entries. The date format, the columns' roles, and whether end dates are
/// inclusive come from `flags`, or are inferred from the table.
pub(super) fn read(rows: &[Row], flags: &ImportFlags) -> Result<Vec<Entry>, String> {
    let format = columns::date_format(rows, flags)?;
    let roles = columns::roles(rows, flags, format)?;
    let parsed_rows = parse_rows(rows, &roles, format)?;

    let end = match flags.end {
        Some(end) => end,
        None if roles.keys().any(|heading| words::is_in("lastday", heading)) => End::Inclusive,
        None => infer_inclusive_end(&parsed_rows)?,
    };

    let mut entries = Vec::new();
    for (row, (place, _)) in parsed_rows.into_iter().zip(rows) {
        let row_entries = row.entries(end).map_err(|reason| format!("{place}: {reason}"))?;
        entries.extend(row_entries);
    }
    Ok(entries)
}

/// Parses each cell according to the role of its column.
fn parse_rows(rows: &[Row], roles: &BTreeMap<&str, Column>, format: Option<&str>) -> Result<Vec<ParsedRow>, String> {
    let marker_heading = holiday_marker_heading(rows, roles);
    let has_regions = roles
        .iter()
        .any(|(heading, role)| *role == Column::Region && !is_country(heading));

    let mut parsed_rows = Vec::new();
    for (place, cells) in rows {
        let mut row = ParsedRow {
            has_regions,
            ..ParsedRow::default()
        };
        row.entry.place.clone_from(place);

        for (heading, cell) in cells {
            let role = roles[heading.as_str()];
            if role != Column::Ignored {
                row.add(role, heading, cell, format)
                    .map_err(|reason| format!("{place}: {reason}"))?;
            }
        }

        // A row that leaves the column of holiday markers empty may not be a holiday.
        let is_classified = row.yes_no_mark.is_some() || row.described_mark.is_some();
        if let Some(marker) = marker_heading
            && !is_classified
            && cells.iter().all(|(heading, _)| heading != marker)
        {
            row.entry.mark_unclear(&format!("no {marker}"));
        }
        parsed_rows.push(row);
    }
    Ok(parsed_rows)
}

/// Finds a column whose texts, rather than dates, mark the rows that are holidays.
fn holiday_marker_heading<'r>(rows: &'r [Row], roles: &BTreeMap<&str, Column>) -> Option<&'r str> {
    for (heading, cell) in rows.iter().flat_map(|(_, cells)| cells) {
        let is_holiday_column = roles[heading.as_str()] == Column::Of(Mark::Off);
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

fn is_country(heading: &str) -> bool {
    words::normal(heading).starts_with("country")
}

/// Under a heading such as "holiday", a text is the holiday's name. A single letter is more likely a code.
fn is_holiday_name(heading: &str, cell: &str) -> bool {
    words::is_in("holiday holidays feiertag 节假日 休日 祝日 祝日名", heading) && cell.len() != 1
}

/// Parses a cell as one date, or as a list of dates. `None` if any part is not a date.
fn dates_in(cell: &str, format: Option<&str>) -> Option<Vec<Date>> {
    if let Some(date) = read_date(cell, format) {
        return Some(vec![date]);
    }
    cell.split(columns::SEPARATORS)
        .map(|text| read_date(text.trim(), format))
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
    dates: Vec<(Date, Option<Mark>)>,
    /// The error for the first cell that looks like a date but cannot be parsed. Reported if the row has no valid date.
    bad_date: Option<String>,
    observed: Option<Date>,
    last: Option<Date>,
    length: Option<u16>,
    /// The kind of day according to a yes/no column, such as `is_holiday`.
    yes_no_mark: Option<Mark>,
    /// The kind of day according to a descriptive cell, such as "public holiday".
    described_mark: Option<Mark>,
}

impl ParsedRow {
    fn start(&self) -> Option<Date> {
        self.dates
            .iter()
            .min_by_key(|(_, mark)| (mark.is_some(), *mark != Some(Mark::Off)))
            .map(|(date, _)| *date)
    }

    /// Records one cell in the row, according to the role of its column. `format` is the file's date format.
    fn add(&mut self, column: Column, heading: &str, cell: &str, format: Option<&str>) -> Result<(), String> {
        if words::names_other_days(cell) && column != Column::Length {
            self.entry.remark = Some(cell.to_owned());
        }

        // Skip a yes or no that changes nothing, such as "nationwide: yes", "half day: no" or "observed: yes".
        let answer = words::yes_or_no(cell);
        let changes_nothing = match column {
            Column::IsNational | Column::IsPublic => answer == Some(true),
            Column::Of(Mark::Ordinary) => answer == Some(false),
            Column::Observed => answer.is_some(),
            _ => false,
        };
        if changes_nothing {
            return Ok(());
        }

        let dates = dates_in(cell, format).unwrap_or_default();
        if column == Column::Last {
            // The end of a holiday of several days.
            let [last_day] = dates[..] else {
                return Err(unreadable_message(heading, cell));
            };
            self.last = Some(last_day);
        } else if column == Column::Observed && dates.len() == 1 {
            // The day that is off instead of the holiday's nominal date.
            self.observed = Some(dates[0]);
        } else if column == Column::Name || dates.is_empty() {
            self.add_undated(column, heading, cell, answer)?;
        } else {
            // A heading such as "Workdays" gives the kind of day of the dates below it.
            let column_mark = match column {
                Column::Of(mark) => Some(mark),
                _ => None,
            };
            self.dates.extend(dates.iter().map(|date| (*date, column_mark)));
        }
        Ok(())
    }

    /// Parses a cell that holds no date. `answer` is its value if it says yes or no.
    ///
    /// `Column::Of(mark)` has a heading that names a kind of day, such as "Holiday". A row that is marked as unclear
    /// stops the import, unless the user decides it with a flag.
    fn add_undated(&mut self, column: Column, heading: &str, cell: &str, answer: Option<bool>) -> Result<(), String> {
        let label = format!("{heading}: {cell}");
        let has_digit = cell.contains(char::is_numeric);

        match (column, answer) {
            // A digit suggests that the cell was meant as a date or as a number of days.
            (Column::Observed, _) if has_digit => return Err(unreadable_message(heading, cell)),
            (Column::Length, _) if has_digit => match columns::length(cell) {
                Some(days) => self.length = Some(days),
                None => self.entry.mark_unclear(&label),
            },

            // Answers that classify the day. "Public: no" and "half day: yes" both mean that it is not a day off.
            (Column::IsNational, Some(false)) => self.add_mark(Mark::Regional, &label),
            (Column::IsPublic, Some(false)) | (Column::Of(Mark::Ordinary), _) => self.add_mark(Mark::Ordinary, &label),
            (Column::Of(mark), Some(is_yes)) => self.add_answer(mark, is_yes, label),

            (Column::Region, _) if is_country(heading) => self.entry.country = Some(cell.to_owned()),
            (Column::Region, _) => self.entry.add_regions(cell),

            // These columns should hold dates or yes/no values, so any other text is an error or ambiguous.
            (Column::Of(_), _) if is_meant_as_date(cell) && cell.starts_with(char::is_numeric) => {
                return Err(not_a_date_message(cell));
            }
            (Column::Of(_) | Column::IsPublic | Column::IsNational, _) if !is_holiday_name(heading, cell) => {
                self.entry.mark_unclear(&label);
            }

            _ => self.add_text(column, heading, cell),
        }
        Ok(())
    }

    /// Records a yes or a no in a column that asks whether the day is of the kind `mark`.
    fn add_answer(&mut self, mark: Mark, is_yes: bool, label: String) {
        let says_off = if mark == Mark::Off { is_yes } else { !is_yes };
        // If several yes/no columns disagree, the day is off: a Sunday has "no" under both holiday and workday.
        let is_off = says_off || self.yes_no_mark == Some(Mark::Off);
        self.yes_no_mark = Some(if is_off { Mark::Off } else { Mark::Worked });

        let kind = if is_off || is_yes {
            label
        } else {
            words::NO_HOLIDAY.to_owned()
        };
        self.entry.kind.get_or_insert(kind);
    }

    /// Records a text as the row's name, as its kind of day, or else as unrecognised.
    fn add_text(&mut self, column: Column, heading: &str, cell: &str) {
        // Keep this error in case the row turns out to have no valid date.
        if self.bad_date.is_none() && is_meant_as_date(cell) {
            self.bad_date = Some(not_a_date_message(cell));
        }

        match (column, words::mark_of_list(cell)) {
            (Column::Name | Column::Of(_), _) => self.entry.names.push(cell.to_owned()),
            // A regional holiday whose region cell is empty applies in all regions, so ignore the label.
            (Column::Other, Some(Mark::Regional)) if self.has_regions => {}
            // A known term, such as "public holiday". In a remark, it does not count as an explicit type.
            (_, Some(mark)) => {
                self.entry.is_typed |= column != Column::Remark;
                self.add_mark(mark, cell);
            }
            (Column::Kind, None) => self.entry.mark_unclear(cell),
            // Keep unknown text, because a comparison with the other rows may show that it is a category.
            (_, None) => {
                let field = if column == Column::Remark || cell.len() > LABEL_BYTES_MAX {
                    Field::Prose(heading.to_owned())
                } else {
                    Field::Column(heading.to_owned())
                };
                self.entry.unread.push((field, cell.to_owned()));
            }
        }
    }

    /// Records the row's kind of day. A restriction such as "half day" overrides "public holiday" in another cell.
    fn add_mark(&mut self, mark: Mark, kind: &str) {
        if self.described_mark.is_none()
            || mark != Mark::Off && matches!(self.described_mark, Some(Mark::Off | Mark::Regional))
        {
            self.described_mark = Some(mark);
            if !self.entry.is_unclear {
                self.entry.kind = Some(kind.to_owned());
            }
        }
    }

    /// Converts the row into one entry for each of its dates. Only the start date gets the row's end or duration.
    ///
    /// `end` says whether an end date is inclusive. A mark is a kind of day, such as off or worked.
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

        // A regional holiday without named regions must not apply to its whole country.
        if self.entry.regions.is_empty() && self.described_mark == Some(Mark::Regional) {
            self.entry.country = None;
        }
        let row_mark = self.stated_mark()?;

        let mut entries = Vec::new();
        for &(first, column_mark) in &self.dates {
            let last = if first == start {
                self.last_day(start, end)
            } else {
                first
            };
            // If the row has only one date, a column heading such as "Holidays" does not make it a day off, because
            // such lists often include other kinds of days.
            let mark = if self.dates.len() == 1 {
                row_mark.or(column_mark.filter(|mark| *mark != Mark::Off))
            } else {
                column_mark.or(row_mark)
            };

            entries.push(Entry {
                spans: vec![(first, last)],
                mark,
                ..self.entry.clone()
            });
        }
        Ok(entries)
    }

    /// Combines the row's yes/no columns with its description, which can restrict a holiday but not contradict it.
    fn stated_mark(&self) -> Result<Option<Mark>, String> {
        match (self.yes_no_mark, self.described_mark) {
            (Some(Mark::Off), Some(Mark::Worked)) => Err("it is marked both as a holiday and as a workday".to_owned()),
            (Some(Mark::Off), Some(_)) | (None, _) => Ok(self.described_mark),
            _ => Ok(self.yes_no_mark),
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
