//! Finds the headings and the rows of a CSV file. No I/O.

use csv::StringRecord;

use crate::calendar::columns::{Row, is_meant_as_date};
use crate::calendar::entry::{ImportFlags, read_date};
use crate::calendar::words::{self, Column};

/// Reads the data rows of a CSV file. The last line before the data gives the headings. Earlier lines are titles, and
/// are ignored, as are blank lines and `#` comments.
///
/// Fails if such a line looks like the first row, but with a date that cannot be read.
pub(super) fn read(text: &str, flags: &ImportFlags) -> Result<Vec<Row>, String> {
    let mut reader = csv::ReaderBuilder::new()
        .delimiter(guess_delimiter(text))
        .has_headers(false)
        .flexible(true)
        .trim(csv::Trim::All)
        .from_reader(text.as_bytes());

    let mut rows = Vec::new();
    let mut headings = StringRecord::new();
    let mut titles = Vec::new();
    for record in reader.records() {
        let record = record.map_err(|error| error.to_string())?;
        if record.iter().all(str::is_empty) || record[0].starts_with('#') {
            continue;
        }

        let line = line_number(text, &record);
        let data_has_begun = !rows.is_empty();
        if data_has_begun || is_data_row(&record, &headings, flags) {
            for (line, title) in titles.drain(..) {
                if let Some(cell) = unread_date(&title, &record, flags) {
                    flags.refuse_unread(&format!("line {line}"), cell)?;
                }
            }
            rows.push(Row {
                file_position: format!("line {line}"),
                cells: with_headings(&record, &headings),
            });
            continue;
        }

        // Take this line for the headings, until another line before the data replaces it.
        titles.push((line, record.clone()));
        headings = record;
    }
    Ok(rows)
}

/// The cell of `title` above the date of `first_row`, if it has a number other than a year, as "1. Januar" does.
fn unread_date<'t>(title: &'t StringRecord, first_row: &StringRecord, flags: &ImportFlags) -> Option<&'t str> {
    let column = first_row.iter().position(|cell| is_date(cell, flags))?;
    let cell = title.get(column)?;

    let is_day = |word: &str| !matches!(word.chars().take_while(char::is_ascii_digit).count(), 0 | 4);
    let width = |record: &StringRecord| record.iter().filter(|cell| !cell.is_empty()).count();
    (width(title) >= width(first_row) && cell.split_whitespace().any(is_day)).then_some(cell)
}

fn is_date(cell: &str, flags: &ImportFlags) -> bool {
    read_date(cell, flags.date_format.as_deref()).is_some() || is_meant_as_date(cell)
}

/// The delimiter that occurs in the most lines. A comma wins a tie.
fn guess_delimiter(text: &str) -> u8 {
    let lines_with = |delimiter: &u8| text.lines().filter(|line| line.as_bytes().contains(delimiter)).count();
    b"\t;,".iter().copied().max_by_key(lines_with).unwrap_or(b',')
}

fn line_number(text: &str, record: &StringRecord) -> u64 {
    let Some(position) = record.position() else { return 0 };

    // The CSV reader reports the position before any blank lines that it skipped, so add those.
    let offset = usize::try_from(position.byte()).unwrap_or(usize::MAX);
    let blank_lines = text.bytes().skip(offset).take_while(|byte| *byte == b'\n').count();
    position.line() + blank_lines as u64
}

/// Whether a record holds data, rather than a title or headings.
fn is_data_row(record: &StringRecord, previous: &StringRecord, flags: &ImportFlags) -> bool {
    // After a complete header row, a line without a date is an invalid data row, and not another title.
    let follows_header = previous.len() > 1 && !previous.iter().any(str::is_empty) && previous.iter().any(is_heading);
    if follows_header && !record.iter().any(is_heading) {
        return true;
    }

    record.iter().any(|cell| is_date(cell, flags))
}

fn is_heading(cell: &str) -> bool {
    words::column(cell) != Column::Unknown || words::is_in("date 日期", cell)
}

/// Returns the heading and the text of each non-empty cell.
fn with_headings(record: &StringRecord, headings: &StringRecord) -> Vec<(String, String)> {
    let mut cells = Vec::new();
    for (index, cell) in record.iter().enumerate().filter(|(_, cell)| !cell.is_empty()) {
        let heading = match headings.get(index) {
            // pandas and R leave the heading of their row numbers empty.
            Some("") if index == 0 && cell.parse::<u32>().is_ok() => "index".to_owned(),
            Some("") | None => format!("column {}", index + 1),
            Some(heading) => heading.to_owned(),
        };
        cells.push((heading, cell.to_owned()));
    }
    cells
}
