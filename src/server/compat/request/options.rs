//! The fields of a createTask that the original API lacks. Its clients may send a field of the same name with a meaning of their own,
//! such as `"retry": 3`. So a value that is not valid here is ignored, as an unknown field is.

use serde_json::value::RawValue;

use xcron_core::form::invalid::Invalid;
use xcron_core::form::json;
use xcron_core::form::read::{OPTIONS, add_options};
use xcron_core::task::Definition;

const IN_CALLBACK: &str = "callback.";
const HEADERS: &str = "callback.headers";
const SECRET_HEADERS: &str = "callback.secret_headers";

/// One of [`OPTIONS`], with its value.
type Given<'a> = (&'static str, &'a RawValue);

/// Reads the valid options of a createTask into its definition. Returns the names of the others.
pub(crate) fn add_valid(bytes: &[u8], definition: &mut Definition) -> Result<Vec<String>, Invalid> {
    let fields = json::fields(bytes);
    let callback = fields.get("callback").map(|raw| json::fields(raw.get().as_bytes()));
    let callback = callback.unwrap_or_default();
    let given = OPTIONS.into_iter().filter_map(|path| {
        let value = match path.strip_prefix(IN_CALLBACK) {
            Some(name) => callback.get(name),
            None => fields.get(path),
        };
        Some((path, *value?))
    });
    // Each option is tried alone, except the one that names headers.
    let headers = callback.get("headers").map(|value| (HEADERS, *value));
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

/// A request that has only these options.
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
