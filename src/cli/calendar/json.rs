//! Finds the rows of a JSON file: a calendar of the API, a list, a map from dates to names, or gov.uk's divisions. No I/O.

use serde_json::Value;
use xcron_types::json::Date;

use crate::calendar::dates::Dates;
use crate::calendar::table::Row;

/// What else a calendar of the API has goes into `dates`.
pub(super) fn read(text: &str, dates: &mut Dates) -> Result<Vec<Row>, String> {
    let members = match serde_json::from_str(text).map_err(|error| error.to_string())? {
        Value::Object(members) => members,
        list => return Ok(rows("date", &list, None)),
    };
    let mut found = Vec::new();
    for (name, value) in members {
        let wrong = |error: serde_json::Error| format!("`{name}`: {error}");
        match name.as_str() {
            "holidays" | "workdays" | "days" | "events" if value.is_array() => found.extend(rows(&name, &value, None)),
            "weekend" => dates.weekend = serde_json::from_value(value).map_err(wrong)?,
            "valid_until" => dates.valid_until = serde_json::from_value(value).map_err(wrong)?,
            "name" | "updated_at" | "warning" | "division" => {}
            _ if value["events"].is_array() => found.extend(rows(&name, &value["events"], Some(&name))),
            _ if name.parse::<Date>().is_ok() => {
                let mut cells = cells("name", &value);
                cells.retain(|(_, cell)| *cell != name);
                cells.insert(0, ("date".to_owned(), name.clone()));
                found.push((name, cells));
            }
            _ => dates.skipped.push(format!("the field {name:?}")),
        }
    }
    Ok(found)
}

fn rows(name: &str, list: &Value, region: Option<&str>) -> Vec<Row> {
    let row = |(number, item): (usize, &Value)| {
        let mut cells = cells(name, item);
        cells.extend(region.map(|region| ("region".to_owned(), region.to_owned())));
        cells.extend((name == "workdays").then(|| ("workday".to_owned(), "true".to_owned())));
        (
            format!("item {number} of {}", if name == "date" { "the list" } else { name }),
            cells,
        )
    };
    (1..).zip(list.as_array().into_iter().flatten()).map(row).collect()
}

/// A value that is no object gets this `heading`.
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
