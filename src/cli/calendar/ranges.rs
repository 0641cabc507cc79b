//! Decides what two dates under one heading of a row mean, as in `"range": ["2027-02-06", "2027-02-12"]`. They may be a
//! holiday's first and last day, or two single days. No I/O.

use std::collections::{BTreeMap, BTreeSet};

use jiff::ToSpan;
use xcron_types::json::Date;

use crate::calendar::columns::{Row, dates_in};
use crate::calendar::entry::{ImportFlags, user_choice_for};
use crate::calendar::words::{Column, DayType};

/// The heading of the cell that gets the later date of a range.
const END_HEADING: &str = "end of the range";
const HOLIDAYS: Column = Column::MarksDaysAs(DayType::DayOff);
/// The columns in which two dates may be a range. Under a heading such as "Workdays" they are not, because the weekdays
/// between them are worked anyway.
const COLUMNS_WITH_RANGES: [Column; 4] = [
    Column::Unknown,
    HOLIDAYS,
    Column::ObservedDate,
    Column::MarksDaysAs(DayType::ListedBusinessDay),
];

/// The dates of one row, by heading. Each list is sorted.
type RowDates<'r> = BTreeMap<&'r str, Vec<Date>>;

/// Returns the rows with each range split into a start and an end date, and adds the column of end dates to `roles`.
///
/// Fails if neither the file nor the flags say whether two dates are a range.
pub(super) fn split(
    rows: &[Row],
    roles: &mut BTreeMap<&str, Column>,
    flags: &ImportFlags,
    date_format: Option<&str>,
) -> Result<Vec<Row>, String> {
    let dates_by_row: Vec<_> = rows.iter().map(|row| dates_of(row, roles, date_format)).collect();
    let has_end_column = roles.values().any(|role| *role == Column::EndDate);
    // `--end` refers to the column of end dates if there is one.
    let are_ranges_confirmed = flags.end.is_some() && !has_end_column;

    let mut columns_of_lists = BTreeSet::new();
    let mut columns_of_ranges = BTreeSet::new();
    for (heading, dates) in dates_by_row.iter().flatten() {
        match dates[..] {
            // Only a range writes a single day as "1 May to 1 May".
            [first, last] if first == last => columns_of_ranges.insert(*heading),
            [_, _, _, ..] => columns_of_lists.insert(*heading),
            _ => false,
        };
    }

    let mut split_rows = Vec::new();
    for (row, row_dates) in rows.iter().zip(&dates_by_row) {
        let mut row = row.clone();
        for (heading, dates) in row_dates {
            let [first, last] = dates[..] else { continue };

            // Both readings give the same days if the two are neighbours in a column of lists.
            let is_in_list = columns_of_lists.contains(heading) && first.0.saturating_add(1.day()) == last.0;
            let is_declared_list = user_choice_for(&flags.columns, heading) == Some(HOLIDAYS);
            if !are_ranges_confirmed && (is_in_list || is_declared_list) {
                continue;
            }

            // A row has only one end date, which belongs to its first date.
            let can_be_range = !has_end_column && (row_dates.len() == 1 || roles[*heading] == Column::ObservedDate);
            if !can_be_range && (is_declared_list || first == last) {
                continue;
            }
            let is_range = can_be_range && (are_ranges_confirmed || columns_of_ranges.contains(heading));
            if !is_range {
                return Err(question(&row, heading, [first, last], can_be_range));
            }

            row.cells.retain(|(other, _)| other != heading);
            row.cells.push(((*heading).to_owned(), first.to_string()));
            row.cells.push((END_HEADING.to_owned(), last.to_string()));
        }
        split_rows.push(row);
    }

    roles.insert(END_HEADING, Column::EndDate);
    Ok(split_rows)
}

/// Collects the dates in those cells of a row that may hold a range.
fn dates_of<'r>(row: &'r Row, roles: &BTreeMap<&str, Column>, date_format: Option<&str>) -> RowDates<'r> {
    let mut dates = RowDates::new();
    for (heading, text) in &row.cells {
        let role = roles[heading.as_str()];
        if COLUMNS_WITH_RANGES.contains(&role)
            && let Some(cell_dates) = dates_in(text, date_format)
        {
            dates.entry(heading).or_default().extend(cell_dates);
        }
    }

    // The members of a JSON object have no order, so `end` may come before `start`.
    for list in dates.values_mut() {
        list.sort_unstable();
    }
    dates
}

fn question(row: &Row, heading: &str, [first, last]: [Date; 2], can_be_range: bool) -> String {
    let if_range = if can_be_range {
        format!(
            "pass --end inclusive if they are the first and the last day, or --end exclusive if {last} is the day after"
        )
    } else {
        "give a range a row of its own, with a column `end`".to_owned()
    };
    format!(
        "{}: {heading:?} has two dates, {first} and {last}: {if_range}; for two single days, pass --column HEADING=holiday",
        row.file_position
    )
}
