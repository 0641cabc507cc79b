//! Extracts table rows from a JSON file: a calendar in xcron's API format, a list, a map from dates to names, or
//! gov.uk's bank holidays. No I/O.

use serde_json::Value;

use crate::calendar::columns::{Row, dates_in, is_meant_as_date};
use crate::calendar::dates::Dates;
use crate::calendar::entry::ImportFlags;
use crate::calendar::words::{self, Column};

/// Converts a JSON calendar file into a table. Each item of a list becomes one row, and so does each field such as
/// `"2027-01-01": "New Year"`.
///
/// Also stores the file's `weekend` and `valid_until` in `dates`, and notes there which fields were ignored.
pub(super) fn read(text: &str, flags: &ImportFlags, dates: &mut Dates) -> Result<Vec<Row>, String> {
    let document: Value = serde_json::from_str(text).map_err(|error| error.to_string())?;
    let Value::Object(fields) = document else {
        // A file that is just a list is read like a field without a name.
        let field_name = "";
        return Ok(rows_in_field(field_name, &document));
    };

    let mut rows = Vec::new();
    for (field_name, value) in fields {
        let describe_error = |error: serde_json::Error| format!("`{field_name}`: {error}");
        match field_name.as_str() {
            "weekend" => dates.weekend = serde_json::from_value(value).map_err(describe_error)?,
            "valid_until" => dates.valid_until = serde_json::from_value(value).map_err(describe_error)?,
            // Ignore the metadata in the files of xcron's API and of gov.uk.
            "name" | "updated_at" | "warning" | "division" => {}
            _ => {
                let field_rows = rows_in_field(&field_name, &value);
                // Tell the user about an ignored field. A list without dates, such as an empty one, needs no note.
                if field_rows.is_empty() && !value.is_array() {
                    let position = format!("the field {field_name:?}");
                    if let Some(date) = value.as_str().filter(|text| text.len() <= 10 && is_meant_as_date(text)) {
                        flags.refuse_unread(&position, date)?;
                    }
                    dates.skipped.push(position);
                }
                rows.extend(field_rows);
            }
        }
    }
    Ok(rows)
}

/// Converts the dates in the JSON field `name` into table rows, however deeply they are nested.
fn rows_in_field(name: &str, value: &Value) -> Vec<Row> {
    // The name itself may be the date, as in `"2027-01-01": "New Year"`.
    if is_meant_as_date(name) {
        return vec![row_keyed_by_date(name, value)];
    }

    // Truncate the name to 60 characters to bound memory use, because every row gets a copy.
    let name = format!("{name:.60}");

    // A name such as `workdays` or `scotland` says something about the dates, so each row gets it as an extra cell. A
    // generic name, such as `data` or `2027`, serves only to locate a row in messages.
    if is_generic_name(&name) {
        rows_in_value(&name, value)
    } else {
        rows_tagged_with_field_name(&name, value)
    }
}

/// Converts a field such as `"workdays": [...]` into rows, and gives each row an extra cell that records the field's
/// name. A list without dates, such as `"authors": ["Ann"]`, gives no rows.
fn rows_tagged_with_field_name(name: &str, value: &Value) -> Vec<Row> {
    if value.is_array() && !contains_date(value) {
        return Vec::new();
    }

    let mut rows = if may_be_range(name, value) {
        vec![Row {
            file_position: format!("the field {name:?}"),
            cells: cells_with_default_heading(value, "date"),
        }]
    } else {
        rows_in_value(name, value)
    };
    let (heading, text) = cell_for_field_name(name, value);
    for row in &mut rows {
        row.cells.push((heading.to_owned(), text.to_owned()));
    }
    rows
}

/// Whether a field such as `"Easter": [A, B]` is one entry with two dates. Under a name for a kind of day, such as
/// `workdays`, they are two entries.
fn may_be_range(name: &str, value: &Value) -> bool {
    let names_kind = words::day_type(name).is_some() || matches!(words::column(name), Column::MarksDaysAs(_));
    let is_pair = value.as_array().is_some_and(|items| items.len() == 2);
    !names_kind && is_pair && dates_in(&text(value), None).is_some_and(|dates| dates.len() == 2)
}

/// Returns one row for each item of a list, or the rows in all fields of an object. `field_name` is the field that
/// holds `value`, and appears in error messages.
fn rows_in_value(field_name: &str, value: &Value) -> Vec<Row> {
    match value {
        Value::Array(items) => rows_of_list(field_name, items),
        Value::Object(fields) => fields
            .iter()
            .flat_map(|(inner_name, inner_value)| rows_in_field(inner_name, inner_value))
            .collect(),
        _ => Vec::new(),
    }
}

/// Converts a field such as `"2027-01-01": "New Year"` into a row.
fn row_keyed_by_date(date: &str, value: &Value) -> Row {
    // A further date may be the holiday's last day. Under an unknown heading, it makes the import ask.
    let has_dates = dates_in(&text(value), None).is_some();
    let mut cells = cells_with_default_heading(value, if has_dates { "value" } else { "name" });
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
