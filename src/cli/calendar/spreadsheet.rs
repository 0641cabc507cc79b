//! Reads the dates of a CSV file: one in each row, in any column. No I/O.

use crate::calendar::dates::{Dates, Kind};
use xcron_types::json::Date;

/// Headings of a column with the last date of a period, of one that says whether the day is off, and of one that says the opposite.
const LAST: [&str; 7] = ["end", "enddate", "to", "until", "lastday", "结束", "结束日期"];
const IS_OFF: [&str; 5] = ["holiday", "isholiday", "isoffday", "是否放假", "是否节假日"];
const IS_WORKED: [&str; 8] = [
    "workday",
    "isworkday",
    "open",
    "isopen",
    "isbusinessday",
    "istradingday",
    "是否上班",
    "是否工作日",
];

pub(super) fn read(text: &str) -> Result<Dates, String> {
    let delimiter = [b'\t', b';', b',']
        .into_iter()
        .max_by_key(|mark| text.lines().filter(|line| line.as_bytes().contains(mark)).count());
    let mut reader = csv::ReaderBuilder::new();
    reader
        .delimiter(delimiter.unwrap_or(b','))
        .has_headers(false)
        .flexible(true)
        .trim(csv::Trim::All);
    let (mut dates, mut headings) = (Dates::default(), Vec::new());
    for record in reader.from_reader(text.as_bytes()).records() {
        let record = record.map_err(|error| error.to_string())?;
        let cells: Vec<&str> = record.iter().collect();
        // The reader's position is before the blank lines that it has skipped.
        let blank = |from: u64| {
            (0..)
                .zip(text.bytes())
                .skip_while(|(at, _)| *at < from)
                .take_while(|(_, byte)| *byte == b'\n')
                .count() as u64
        };
        let line = || record.position().map_or(0, |at| at.line() + blank(at.byte()));
        if cells.iter().all(|cell| cell.is_empty()) || cells[0].starts_with('#') {
            continue;
        }
        if dates.days.is_empty() && !cells.iter().any(|cell| is_meant_as_date(cell)) {
            // It may be a row whose date is in a form that is not read.
            if cells.iter().any(|cell| cell.contains(char::is_numeric)) {
                dates
                    .skipped
                    .push(format!("line {}: it has no date, such as 2027-01-05", line()));
            }
            headings = cells
                .iter()
                .map(|cell| cell.to_lowercase().replace([' ', '_', '-'], ""))
                .collect();
            continue;
        }
        add_row(&mut dates, &cells, &headings).map_err(|why| format!("line {}: {why}", line()))?;
    }
    Ok(dates)
}

/// Two numbers or more at the start, or the eight digits of a date.
fn is_meant_as_date(cell: &str) -> bool {
    let numbers = cell
        .split(|c: char| !c.is_numeric())
        .filter(|number| !number.is_empty());
    let has_three = numbers.clone().count() >= 3 || numbers.count() == 2 && cell.contains(['/', '月']);
    cell.parse::<Date>().is_ok() || cell.starts_with(char::is_numeric) && has_three
}

fn add_row(dates: &mut Dates, cells: &[&str], headings: &[String]) -> Result<(), String> {
    let (mut first, mut last, mut stated, mut words) = (None, None, None, Vec::new());
    for (at, cell) in cells.iter().enumerate().filter(|(_, cell)| !cell.is_empty()) {
        let heading = headings.get(at).map_or("", String::as_str);
        let is_yes = match cell.to_lowercase().as_str() {
            "true" | "yes" | "y" | "1" | "是" => Some(true),
            "false" | "no" | "n" | "0" | "否" => Some(false),
            _ => None,
        };
        match (cell.parse::<Date>(), is_yes) {
            (Ok(date), _) if LAST.contains(&heading) => last = Some(date),
            (Ok(date), _) if first.is_none() => first = Some(date),
            (Ok(_), _) => {
                return Err(
                    r#"it has two dates: keep one, or for a period give the second column the heading "end""#
                        .to_owned(),
                );
            }
            (Err(why), _) if LAST.contains(&heading) || first.is_none() && is_meant_as_date(cell) => {
                return Err(format!("{cell:?} {why}"));
            }
            (_, Some(is_yes)) if IS_OFF.contains(&heading) || IS_WORKED.contains(&heading) => {
                stated = Some(if is_yes == IS_OFF.contains(&heading) {
                    Kind::Holiday
                } else {
                    Kind::Workday
                });
            }
            // A 1 may be the number of the row, or of days.
            (_, Some(_)) if *cell != "1" => {
                return Err(format!(
                    r#"it is unclear what {cell:?} means: give its column the heading "holiday" or "workday", or remove it"#
                ));
            }
            _ => words.push(*cell),
        }
    }
    let first = first.ok_or("it has no date, such as 2027-01-05")?;
    let named = words
        .iter()
        .map(|word| Kind::of_name(word))
        .find(|kind| *kind == Kind::Workday);
    dates.add_span(
        first,
        last.unwrap_or(first),
        stated.or(named).unwrap_or(Kind::Holiday),
        &words.join(" "),
    )
}
