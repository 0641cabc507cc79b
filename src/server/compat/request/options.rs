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
type Given<'a> = (&'static str, &'a RawValue);

/// Applies the valid options among `fields` to the definition. Returns the paths of the invalid options, which are
/// ignored.
pub(super) fn add_valid(fields: &[(String, &RawValue)], definition: &mut Definition) -> Result<Vec<String>, Invalid> {
    let find = |path| {
        fields
            .iter()
            .find(|(other, _)| other == path)
            .map(|(_, value)| (path, *value))
    };
    // Validate each option on its own. Only `secret_headers` is validated together with `headers`, to which it refers.
    let (given, headers) = (OPTIONS.into_iter().filter_map(find), find(HEADERS));
    let is_valid = |option: &Given<'_>| {
        let tried: Vec<_> = headers
            .filter(|_| option.0 == SECRET_HEADERS)
            .into_iter()
            .chain([*option])
            .collect();
        add_options(&request_of(&tried), &mut definition.clone()).is_ok()
    };
    let (valid, invalid): (Vec<_>, Vec<_>) = given.partition(is_valid);
    add_options(&request_of(&valid), definition)?;
    Ok(invalid.into_iter().map(|(path, _)| path.to_owned()).collect())
}

/// Builds a JSON request body that contains only the given options.
fn request_of(options: &[Given<'_>]) -> Vec<u8> {
    let (mut outer, mut inner) = (Vec::new(), Vec::new());
    for (path, value) in options {
        match path.strip_prefix(IN_CALLBACK) {
            Some(name) => inner.push(format!(r#""{name}":{value}"#)),
            None => outer.push(format!(r#""{path}":{value}"#)),
        }
    }
    outer.push(format!(r#""callback":{{{}}}"#, inner.join(",")));
    format!("{{{}}}", outer.join(",")).into_bytes()
}
