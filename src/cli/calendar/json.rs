//! Extracts table rows from a JSON file: a calendar in xcron's API format, a list, a map from dates to names, or
//! gov.uk's bank holidays. No I/O.

use serde_json::Value;

use crate::calendar::columns::{Row, is_meant_as_date};
use crate::calendar::dates::Dates;
use crate::calendar::words;

/// Returns the rows of a JSON calendar file. Its `weekend` and `valid_until`, and notes on ignored fields, go into
/// `dates`.
pub(super) fn read(text: &str, dates: &mut Dates) -> Result<Vec<Row>, String> {
    let members = match serde_json::from_str(text).map_err(|error| error.to_string())? {
        Value::Object(members) => members,
        list => return Ok(collect_rows("", &list)),
    };

    let mut rows = Vec::new();
    for (name, value) in members {
        let with_name = |error: serde_json::Error| format!("`{name}`: {error}");
        match name.as_str() {
            "weekend" => dates.weekend = serde_json::from_value(value).map_err(with_name)?,
            "valid_until" => dates.valid_until = serde_json::from_value(value).map_err(with_name)?,
            // Metadata of xcron's API and of gov.uk.
            "name" | "updated_at" | "warning" | "division" => {}
            _ => {
                let field_rows = collect_rows(&name, &value);
                // Tell the user about an ignored field. A list without dates, such as an empty one, needs no note.
                if field_rows.is_empty() && !value.is_array() {
                    dates.skipped.push(format!("the field {name:?}"));
                }
                rows.extend(field_rows);
            }
        }
    }
    Ok(rows)
}

/// Collects the rows in the JSON field `name`, at any depth, so that no list of dates is overlooked.
fn collect_rows(name: &str, value: &Value) -> Vec<Row> {
    if is_meant_as_date(name) {
        return vec![row_keyed_by_date(name, value)];
    }

    // Truncate the name to bound memory use, because every row gets a copy.
    let name = format!("{name:.60}");
    let is_generic = is_generic_name(&name);

    let mut rows = match value {
        Value::Array(items) if is_generic || contains_date(value) => rows_of_list(&name, items),
        Value::Object(members) => members
            .iter()
            .flat_map(|(member_name, member)| collect_rows(member_name, member))
            .collect(),
        _ => Vec::new(),
    };

    // A specific name, such as `workdays` or `scotland`, describes every row in the field.
    if !is_generic {
        let (heading, cell) = cell_for_field_name(&name, value);
        for row in &mut rows {
            row.cells.push((heading.to_owned(), cell.to_owned()));
        }
    }
    rows
}

/// Converts a field such as `"2027-01-01": "New Year"` into a row.
fn row_keyed_by_date(date: &str, value: &Value) -> Row {
    let mut cells = cells_with_default_heading(value, "name");
    // The value may repeat the date, which must not count as a second date of the row.
    cells.retain(|(_, cell)| cell != date);
    cells.insert(0, ("date".to_owned(), date.to_owned()));

    Row {
        file_position: date.to_owned(),
        cells,
    }
}

/// Converts each item of a list into a row. `name` is the list's field, and is empty for a list at the top level.
fn rows_of_list(name: &str, items: &[Value]) -> Vec<Row> {
    let list_name = if name.is_empty() { "the list" } else { name };

    let mut rows = Vec::new();
    for (number, item) in (1..).zip(items) {
        rows.push(Row {
            file_position: format!("item {number} of {list_name}"),
            cells: cells_with_default_heading(item, "date"),
        });
    }
    rows
}

/// Whether a field's name, such as `data` or `2027`, gives neither a region nor a special kind of day.
fn is_generic_name(name: &str) -> bool {
    let is_year = name.parse::<u16>().is_ok();
    name.is_empty() || is_year || words::is_in("holidays days dates events data years response", name)
}

/// Returns the heading and the text of a cell that says what the name of a field means for the rows in its `value`.
fn cell_for_field_name<'a>(name: &'a str, value: &Value) -> (&'static str, &'a str) {
    match name {
        "workdays" => ("workday", "true"),
        // gov.uk has a list of `events` for each region.
        _ if value["events"].is_array() => ("region", name),
        _ => ("kind", name),
    }
}

/// Whether a value at any depth looks like a date.
fn contains_date(value: &Value) -> bool {
    text(value).split(',').any(is_meant_as_date)
}

/// Converts a JSON object into pairs of heading and text. Any other value becomes a single cell under `heading`.
fn cells_with_default_heading(item: &Value, heading: &str) -> Vec<(String, String)> {
    let mut cells = match item {
        Value::Object(members) => members
            .iter()
            .map(|(name, value)| (name.clone(), text(value)))
            .collect(),
        other => vec![(heading.to_owned(), text(other))],
    };
    cells.retain(|(_, cell)| !cell.is_empty());
    cells
}

/// Converts a value to the text of a cell. The values within an array or an object are joined by commas.
fn text(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.trim().to_owned(),
        Value::Array(items) => items.iter().map(text).collect::<Vec<_>>().join(","),
        Value::Object(members) => members.values().map(text).collect::<Vec<_>>().join(","),
        Value::Bool(_) | Value::Number(_) => value.to_string(),
    }
}
