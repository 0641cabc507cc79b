//! Infers the role of each column of a holiday table from its heading and cells. A column that could affect the dates
//! is never dropped silently: if its role is unclear, the import fails and asks for `--column`. No I/O.

use std::collections::{BTreeMap, BTreeSet};

use xcron_types::json::Date;

use crate::calendar::entry::{ImportFlags, assigned, read_date};
use crate::calendar::words::{self, Column, Mark};

/// A table row: its position in the file, such as `line 5`, and the heading and text of each non-empty cell.
pub(super) type Row = (String, Vec<(String, String)>);

/// The characters between several dates in one cell.
pub(super) const SEPARATORS: [char; 6] = [',', ';', '|', '、', '，', '；'];
const COLUMNS_MAX: usize = 200;
/// Values of `--date-format` to try. Only the first two are chosen automatically, as the others have a two-digit year.
const FORMATS: [&str; 8] = [
    "dmy", "mdy", "%d.%m.%y", "%d/%m/%y", "%m/%d/%y", "%d-%m-%y", "%d-%b-%y", "%d %b %y",
];

/// Whether a cell looks like a date, even one that cannot be parsed: it starts with a digit and has several numbers, or
/// it has a month's name and two numbers.
pub(super) fn is_meant_as_date(cell: &str) -> bool {
    let numbers = cell
        .split(|c: char| !c.is_numeric())
        .filter(|number| !number.is_empty())
        .count();
    let has_month = || {
        cell.split(|c: char| !c.is_alphabetic()).any(|word| {
            words::is_in(
                "jan feb mar apr may jun jul aug sep oct nov dec",
                word.get(..3).unwrap_or("-"),
            )
        })
    };
    let has_three = numbers >= 3 || numbers == 2 && cell.contains(['/', '月']);
    cell.parse::<Date>().is_ok()
        || cell.starts_with(char::is_numeric) && has_three
        || numbers == 2 && cell.len() < 32 && has_month()
}

/// Returns `--date-format`, or else the only format that fits all cells. `None` if no cell needs a format. Fails if the
/// format is ambiguous.
pub(super) fn date_format<'r>(rows: &[Row], reading: &'r ImportFlags) -> Result<Option<&'r str>, String> {
    if reading.date_format.is_some() {
        return Ok(reading.date_format.as_deref());
    }
    let (mut fitting, mut example) = (FORMATS.to_vec(), None);
    for (place, cells) in rows {
        for (heading, cell) in cells
            .iter()
            .filter(|(_, cell)| cell.starts_with(char::is_numeric) && cell.parse::<Date>().is_err())
        {
            let fits = |format: &&str| read_date(cell, Some(format)).is_some();
            if FORMATS.iter().any(fits) && assigned(&reading.columns, heading) != Some(Column::Ignored) {
                fitting.retain(fits);
                example.get_or_insert((place, cell));
            }
        }
    }
    match (example, &fitting[..]) {
        (None, _) => Ok(None),
        (_, [only @ ("dmy" | "mdy")]) => Ok(Some(only)),
        (Some((place, cell)), []) => Err(format!(
            "{place}: {cell:?} has another format than later dates: write them all alike"
        )),
        (Some((place, cell)), _) => Err(format!(
            "{place}: {cell:?} is ambiguous: pass --date-format with {}",
            fitting.join(" or ")
        )),
    }
}

/// A cell's text, with its row's position in the file and the first date in that row.
struct Cell<'r> {
    text: &'r str,
    place: &'r str,
    date: Option<Date>,
}

fn by_heading<'r>(rows: &'r [Row], format: Option<&str>) -> BTreeMap<&'r str, Vec<Cell<'r>>> {
    let mut columns = BTreeMap::<&str, Vec<Cell<'_>>>::new();
    for (place, cells) in rows {
        let date = cells.iter().find_map(|(_, text)| read_date(text, format));
        for (heading, text) in cells {
            columns.entry(heading).or_default().push(Cell { text, place, date });
        }
    }
    columns
}

/// Counts the distinct cell values that contain a letter.
fn variety(cells: &[Cell<'_>]) -> usize {
    cells
        .iter()
        .map(|cell| cell.text)
        .filter(|text| text.contains(char::is_alphabetic))
        .collect::<BTreeSet<_>>()
        .len()
}

fn is_length(cell: &Cell<'_>) -> bool {
    length(cell.text).is_some() || cell.text.parse::<f64>().is_ok_and(|days| days < 1.0)
}

fn has_dates(cells: &[Cell<'_>], format: Option<&str>) -> bool {
    cells.iter().any(|cell| {
        cell.text
            .split(SEPARATORS)
            .chain([cell.text])
            .any(|text| read_date(text, format).is_some())
    })
}

pub(super) fn roles<'r>(
    rows: &'r [Row],
    reading: &ImportFlags,
    format: Option<&str>,
) -> Result<BTreeMap<&'r str, Column>, String> {
    let columns = by_heading(rows, format);
    if columns.len() > COLUMNS_MAX {
        return Err(format!("it has more than {COLUMNS_MAX} columns"));
    }
    let mut roles = BTreeMap::new();
    for (&heading, cells) in &columns {
        let role = match words::column(heading) {
            Column::Ignored if words::is_in("id index", heading) && has_dates(cells, format) => Column::Other,
            role => role,
        };
        roles.insert(heading, assigned(&reading.columns, heading).unwrap_or(role));
    }
    // Choose the column of start dates: prefer a recognised heading, then the most cells, then the earliest first date.
    let dated = columns.iter().filter(|(heading, cells)| {
        matches!(roles[*heading], Column::Other | Column::Of(Mark::Off | Mark::Listed)) && has_dates(cells, format)
    });
    let start = dated
        .min_by_key(|(heading, cells)| {
            (
                roles[*heading] == Column::Other,
                rows.len().saturating_sub(cells.len()),
                read_date(cells[0].text, format),
            )
        })
        .map(|(heading, _)| *heading);
    for (&heading, cells) in columns.iter().filter(|(heading, _)| Some(**heading) != start) {
        let (what, choices) = match roles[heading] {
            Column::Other | Column::Remark if has_dates(cells, format) => {
                ("further dates", "end, observed (instead of the date), holiday, workday")
            }
            Column::Other if cells.len() == rows.len() && is_redundant(cells) => {
                roles.insert(heading, Column::Ignored);
                continue;
            }
            Column::Other if cells.iter().all(|cell| words::yes_or_no(cell.text).is_some()) => {
                ("yes and no", "holiday, workday, kind")
            }
            Column::Other | Column::Remark if cells.iter().all(is_length) => {
                ("numbers that may be durations", "days, kind")
            }
            Column::Other if start.is_some() && cells.iter().all(|cell| is_meant_as_date(cell.text)) => {
                ("further dates in another format", "name")
            }
            _ => continue,
        };
        // Fail and ask the user for the column's role. For compatibility, a column of yes/no values is let through if
        // `--as` already says what the dates are.
        if reading.meaning.is_none() || what != "yes and no" {
            let Cell { text, place, .. } = cells[0];
            return Err(format!(
                "{place}: the column {heading:?} has {what}, such as {text:?}: pass --column HEADING=ROLE, where the role is {choices} or ignore"
            ));
        }
    }
    // If no heading identifies the holiday names, take the column with the most distinct texts.
    let others = columns
        .iter()
        .rev()
        .filter(|(heading, cells)| Some(**heading) != start && roles[*heading] == Column::Other && variety(cells) > 0);
    if let Some((heading, _)) = others.max_by_key(|(_, cells)| variety(cells))
        && !roles.values().any(|role| *role == Column::Name)
    {
        roles.insert(heading, Column::Name);
    }
    Ok(roles)
}

/// Reads a number of days, such as `3`, `3 days` or `P3D`.
pub(super) fn length(text: &str) -> Option<u16> {
    let of_duration = || {
        let ms = xcron_types::instant::duration_ms(text).filter(|ms| ms.is_multiple_of(86_400_000))?;
        u16::try_from(ms / 86_400_000).ok()
    };
    text.trim_end_matches(['天', '日'])
        .parse()
        .ok()
        .or_else(of_duration)
        .filter(|days| (1..=366).contains(days))
}

/// Whether a column only numbers the rows, or repeats a part of each date, such as its day of the week in any language.
fn is_redundant(cells: &[Cell<'_>]) -> bool {
    let repeats = |format: &str| {
        let part = |cell: &Cell<'_>| {
            cell.date
                .map(|date| date.0.strftime(format).to_string())
                .unwrap_or_default()
        };
        let pairs: BTreeSet<_> = cells.iter().map(|cell| (part(cell), cell.text)).collect();
        let (parts, texts): (BTreeSet<_>, BTreeSet<_>) = pairs.iter().cloned().unzip();
        let is_one_to_one = format == "%A"
            && (4..cells.len().saturating_sub(1)).contains(&pairs.len())
            && [parts.len(), texts.len()] == [pairs.len(); 2];
        is_one_to_one
            || pairs
                .iter()
                .all(|(part, text)| part.eq_ignore_ascii_case(text.trim_start_matches('0')))
    };
    let counts_rows = cells.len() > 3
        && (1..)
            .zip(cells)
            .all(|(number, cell)| cell.text.parse::<u32>() == Ok(number));
    counts_rows || ["%A", "%a", "%Y", "%-m", "%B", "%b", "%-d"].into_iter().any(repeats)
}
