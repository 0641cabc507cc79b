//! Prints one object as lines of name and value, with dotted names such as `schedule.cron` for nested fields.
//!
//! The input is the server's raw JSON, so fields that this build does not know are printed too.

use serde_json::value::RawValue;

use crate::output::times::Times;
use xcron_types::json::JsonMembers;
use xcron_types::text::{escaped, escaped_json};

/// Fields that hold the user's own data, which is never reformatted.
const USER_DATA_FIELDS: [&str; 3] = ["labels", "callback.body", "callback.headers"];

/// How the fields of an object are printed.
pub(super) struct Style<'a> {
    pub(super) times: Times,
    /// Whether null and empty fields are printed.
    pub(super) shows_empty_fields: bool,
    pub(super) arrays: ArrayStyle,
    /// Fields that are left out.
    pub(super) except: &'a [&'a str],
}

/// How an array is printed.
#[derive(Clone, Copy)]
pub(super) enum ArrayStyle {
    Json,
    /// The items are joined by commas, or by `between_objects` if they are objects.
    List {
        between_objects: &'static str,
    },
}

impl Style<'_> {
    pub(super) fn text(&self, object: &RawValue) -> anyhow::Result<String> {
        Ok(aligned(&self.flatten("", object)?))
    }

    /// Flattens `json` into pairs of a dotted name and a formatted value, such as `("schedule.cron", "0 3 * * *")`.
    /// `path` is the dotted name of `json` itself, and is empty at the top level.
    ///
    /// Omits the paths in `self.except`, and empty values unless the style shows them.
    fn flatten(&self, path: &str, json: &RawValue) -> anyhow::Result<Vec<(String, String)>> {
        let mut fields = Vec::new();
        if self.except.contains(&path) {
            return Ok(fields);
        }

        let is_object = json.get().starts_with('{');
        if is_object {
            let JsonMembers(members) = serde_json::from_str(json.get())?;
            let dot = if path.is_empty() { "" } else { "." };
            for (name, value) in members {
                fields.extend(self.flatten(&format!("{path}{dot}{name}"), value)?);
            }
            return Ok(fields);
        }

        let value = self.format_value(path, json)?;
        let is_empty = matches!(value.as_str(), "" | "null" | "[]");
        if self.shows_empty_fields || !is_empty {
            fields.push((escaped(path).into_owned(), value));
        }
        Ok(fields)
    }

    /// Formats the JSON value at `path`, which is not an object.
    fn format_value(&self, path: &str, json: &RawValue) -> anyhow::Result<String> {
        // The user's own data, such as a callback's body, is never reformatted.
        let is_user_data = USER_DATA_FIELDS.iter().any(|start| path.starts_with(start));

        let is_string = json.get().starts_with('"');
        if is_string {
            let mut text: String = serde_json::from_str(json.get())?;
            if !is_user_data && is_timestamp(path) {
                text = self.times.format(text);
            }
            return Ok(escaped(&text).into_owned());
        }

        let is_array = json.get().starts_with('[');
        if is_array && !is_user_data {
            return self.format_array(json);
        }
        Ok(escaped_json(json.get()))
    }

    /// Formats a JSON array as a list such as `a, b`, if the style asks for lists. An empty array stays `[]`.
    fn format_array(&self, json: &RawValue) -> anyhow::Result<String> {
        if let ArrayStyle::List { between_objects } = self.arrays
            && let Ok(items) = serde_json::from_str::<Vec<&RawValue>>(json.get())
            && !items.is_empty()
        {
            return self.format_list(&items, between_objects);
        }
        Ok(escaped_json(json.get()))
    }

    /// Joins the items of an array with commas, or with `object_separator` if any of them is an object.
    fn format_list(&self, items: &[&RawValue], object_separator: &str) -> anyhow::Result<String> {
        let has_objects = items.iter().any(|item| item.get().starts_with('{'));
        let separator = if has_objects { object_separator } else { ", " };
        let texts: anyhow::Result<Vec<String>> = items.iter().map(|item| self.array_item(item)).collect();
        Ok(texts?.join(separator))
    }

    /// Formats one item of an array. An object becomes `name value, name value`.
    fn array_item(&self, item: &RawValue) -> anyhow::Result<String> {
        let mut parts = Vec::new();
        for (name, value) in self.flatten("", item)? {
            if name.is_empty() {
                parts.push(value);
            } else {
                parts.push(format!("{name} {value}"));
            }
        }
        Ok(parts.join(", "))
    }
}

/// Whether the field's name marks it as a timestamp. Judging by the value would also reformat a task name or note that
/// looks like one.
fn is_timestamp(path: &str) -> bool {
    let name = path.rsplit(['.', '_']).next().unwrap_or_default();
    matches!(name, "at" | "until" | "since" | "anchor" | "from" | "to")
}

/// Names and values in two columns.
pub(super) fn aligned(fields: &[(String, String)]) -> String {
    let width = fields.iter().map(|(name, _)| name.len()).max().unwrap_or_default();
    let indented = format!("\n{:width$}  ", "");
    let line = |(name, value): &(String, String)| format!("{name:<width$}  {}\n", value.replace('\n', &indented));
    fields.iter().map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(json: &str) -> String {
        let style = Style {
            times: Times::local(Some("Asia/Tokyo"), false),
            shows_empty_fields: false,
            arrays: ArrayStyle::List { between_objects: "\n" },
            except: &[],
        };
        style.text(serde_json::from_str(json).expect("JSON")).expect("JSON")
    }

    #[test]
    fn arrays_are_printed_as_text() {
        let json = r#"{"when":["a","b"],"any":[{"every":"5s","x":null},{"at":"2027-01-01T00:00:00Z","n":1}]}"#;
        let expected = "when  a, b\nany   every 5s\n      at 2027-01-01 09:00:00 +09:00, n 1\n";
        assert_eq!(text(json), expected);
    }

    #[test]
    fn the_users_own_data_is_not_reformatted() {
        let at = "2027-01-01T00:00:00Z";
        let json =
            format!(r#"{{"name":"{at}","labels":{{"at":"{at}"}},"callback":{{"body":{{"at":"{at}","n":[1]}}}}}}"#);
        let text = text(&json);
        assert!(text.matches(at).count() == 3 && text.ends_with("[1]\n"), "{text}");
    }
}
