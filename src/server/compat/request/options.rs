//! Reads the optional createTask fields that xcron has added to the original API. Existing clients may send a field of
//! the same name with another meaning, such as `"retry": 3`. An invalid value is therefore ignored, like an unknown
//! field.

use serde_json::value::RawValue;

use xcron_core::form::read::{OPTIONS, add_options};
use xcron_core::task::Definition;
use xcron_types::json::Invalid;

const IN_CALLBACK: &str = "callback.";
const HEADERS: &str = "callback.headers";
const SECRET_HEADERS: &str = "callback.secret_headers";

/// One of [`OPTIONS`], with its value.
type OptionField<'a> = (&'static str, &'a RawValue);

/// Applies the valid options among `fields` to the definition. Returns the JSON paths of the invalid options, such
/// as `callback.headers`. Those options are ignored.
///
/// Options are the fields that xcron has added to the original API under `/xcron/`, such as `retry`. An existing client
/// may already send such a name with another meaning, so an invalid value must not fail the request.
pub(super) fn add_valid(fields: &[(String, &RawValue)], definition: &mut Definition) -> Result<Vec<String>, Invalid> {
    let headers = find_option(fields, HEADERS);

    let mut valid = Vec::new();
    let mut invalid_paths = Vec::new();
    for path in OPTIONS {
        let Some(option) = find_option(fields, path) else {
            continue;
        };

        // Validate each option alone, by applying it to a copy of the definition. `secret_headers` refers to entries of
        // `headers`, so those two are tried together.
        let trial_body = match headers {
            Some(headers) if path == SECRET_HEADERS => json_body_with(&[headers, option]),
            _ => json_body_with(&[option]),
        };
        if add_options(&trial_body, &mut definition.clone()).is_ok() {
            valid.push(option);
        } else {
            invalid_paths.push(path.to_owned());
        }
    }

    add_options(&json_body_with(&valid), definition)?;
    Ok(invalid_paths)
}

fn find_option<'a>(fields: &[(String, &'a RawValue)], path: &'static str) -> Option<OptionField<'a>> {
    let (_, value) = fields.iter().find(|(name, _)| name == path)?;
    Some((path, *value))
}

/// Builds a JSON request body that contains only the given options.
fn json_body_with(options: &[OptionField<'_>]) -> Vec<u8> {
    let mut task_members = Vec::new();
    let mut callback_members = Vec::new();
    for (path, value) in options {
        match path.strip_prefix(IN_CALLBACK) {
            Some(name) => callback_members.push(format!(r#""{name}":{value}"#)),
            None => task_members.push(format!(r#""{path}":{value}"#)),
        }
    }

    task_members.push(format!(r#""callback":{{{}}}"#, callback_members.join(",")));
    format!("{{{}}}", task_members.join(",")).into_bytes()
}
