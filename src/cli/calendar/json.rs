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
        list => return Ok(rows("", &list)),
    };
    let mut found = Vec::new();
    for (name, value) in members {
        let wrong = |error: serde_json::Error| format!("`{name}`: {error}");
        match name.as_str() {
            "weekend" => dates.weekend = serde_json::from_value(value).map_err(wrong)?,
            "valid_until" => dates.valid_until = serde_json::from_value(value).map_err(wrong)?,
            "name" | "updated_at" | "warning" | "division" => {}
            _ => match rows(&name, &value) {
                rows if rows.is_empty() && !value.is_array() => dates.skipped.push(format!("the field {name:?}")),
                rows => found.extend(rows),
            },
        }
    }
    Ok(found)
}

/// Collects the rows nested at any depth in the JSON field `name`, so that no list of dates is overlooked. Unless the
/// name is a generic one such as `holidays` or `data`, it is added to each row as the row's region or kind of day.
fn rows(name: &str, value: &Value) -> Vec<Row> {
    if is_meant_as_date(name) {
        let mut cells = cells("name", value);
        cells.retain(|(_, cell)| cell != name);
        cells.insert(0, ("date".to_owned(), name.to_owned()));
        return vec![(name.to_owned(), cells)];
    }
    // Truncate the name to bound memory use, because every row gets a copy.
    let name = &format!("{name:.60}");
    let is_plain = name.is_empty()
        || name.parse::<u16>().is_ok()
        || words::is_in("holidays days dates events data years response", name);
    let mut found: Vec<Row> = match value {
        Value::Array(items) if is_plain || text(value).split(',').any(is_meant_as_date) => {
            let list = if name.is_empty() { "the list" } else { name };
            (1..)
                .zip(items)
                .map(|(number, item)| (format!("item {number} of {list}"), cells("date", item)))
                .collect()
        }
        Value::Object(members) => members.iter().flat_map(|(name, value)| rows(name, value)).collect(),
        _ => Vec::new(),
    };
    let (heading, cell) = match name.as_str() {
        _ if is_plain => return found,
        "workdays" => ("workday", "true"),
        name if value["events"].is_array() => ("region", name),
        name => ("kind", name),
    };
    for (_, cells) in &mut found {
        cells.push((heading.to_owned(), cell.to_owned()));
    }
    found
}

/// Converts a JSON object into pairs of heading and text. Any other value becomes a single cell under `heading`.
fn cells(heading: &str, item: &Value) -> Vec<(String, String)> {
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

fn text(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.trim().to_owned(),
        Value::Array(items) => items.iter().map(text).collect::<Vec<_>>().join(","),
        Value::Object(members) => members.values().map(text).collect::<Vec<_>>().join(","),
        Value::Bool(_) | Value::Number(_) => value.to_string(),
    }
}
