//! Finds the headings and the rows of a CSV file. No I/O.

use crate::calendar::columns::{Row, is_meant_as_date};
use crate::calendar::entry::{ImportFlags, read_date};
use crate::calendar::words::{self, Column};

pub(super) fn read(text: &str, reading: &ImportFlags, skipped: &mut Vec<String>) -> Result<Vec<Row>, String> {
    let delimiter = [b'\t', b';', b',']
        .into_iter()
        .max_by_key(|mark| text.lines().filter(|line| line.as_bytes().contains(mark)).count());
    let mut reader = csv::ReaderBuilder::new();
    reader
        .delimiter(delimiter.unwrap_or(b','))
        .has_headers(false)
        .flexible(true)
        .trim(csv::Trim::All);
    let (mut rows, mut headings) = (Vec::new(), Vec::<String>::new());
    for record in reader.from_reader(text.as_bytes()).records() {
        let record = record.map_err(|error| error.to_string())?;
        let cells: Vec<&str> = record.iter().collect();
        // The CSV reader reports the position before any blank lines that it skipped, so add those to the line number.
        let blank = |from: u64| {
            text.bytes()
                .skip(usize::try_from(from).unwrap_or(usize::MAX))
                .take_while(|byte| *byte == b'\n')
                .count() as u64
        };
        let line = || record.position().map_or(0, |at| at.line() + blank(at.byte()));
        if cells.iter().all(|cell| cell.is_empty()) || cells[0].starts_with('#') {
            continue;
        }
        // After a complete header row, a line without a date is an invalid data row, and not another title.
        let is_heading = |cell: &str| words::column(cell) != Column::Other || words::is_in("date 日期", cell);
        let is_row = headings.len() > 1
            && headings.iter().all(|cell| !cell.is_empty())
            && headings.iter().any(|cell| is_heading(cell))
            && !cells.iter().any(|cell| is_heading(cell));
        if rows.is_empty()
            && !is_row
            && !cells
                .iter()
                .any(|cell| read_date(cell, reading.date_format.as_deref()).is_some() || is_meant_as_date(cell))
        {
            // Report a skipped line that has digits: it may be a data row with an unsupported date format.
            if cells.iter().any(|cell| cell.contains(char::is_numeric)) {
                skipped.push(format!(
                    "line {}: it has no date, such as 2027-01-05 (see --date-format)",
                    line()
                ));
            }
            headings = cells.iter().map(|cell| (*cell).to_owned()).collect();
            continue;
        }
        let heading = |at: usize| match headings.get(at) {
            // pandas and R leave the heading of their row numbers empty.
            Some(heading) if heading.is_empty() && at == 0 && cells[0].parse::<u32>().is_ok() => "index".to_owned(),
            Some(heading) if !heading.is_empty() => heading.clone(),
            _ => format!("column {}", at + 1),
        };
        let filled = cells.iter().enumerate().filter(|(_, cell)| !cell.is_empty());
        rows.push((
            format!("line {}", line()),
            filled.map(|(at, cell)| (heading(at), (*cell).to_owned())).collect(),
        ));
    }
    Ok(rows)
}
