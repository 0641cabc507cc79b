//! Puts a crontab's variables into a callback. They may be passwords, so they go into a secret header. No I/O.

use std::collections::BTreeMap;
use std::fmt::Write;

use serde_json::json;

/// The header that has the variables as a JSON object. Its name makes it secret.
pub(crate) const HEADER: &str = "secret-environment";

/// The value of [`HEADER`]. It is ASCII, which every server accepts, and has nothing that could be a placeholder.
pub(super) fn header_value(variables: &BTreeMap<&str, &str>) -> String {
    let mut value = String::new();
    for unit in json!(variables).to_string().encode_utf16() {
        match u8::try_from(unit) {
            Ok(byte @ b' '..=b'~') if byte != b'{' || value.is_empty() => value.push(byte.into()),
            _ => write!(value, "\\u{unit:04x}").expect("a string has room"),
        }
    }
    value
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_header_is_plain_json_that_has_every_value() {
        let variables = BTreeMap::from([("A", "pä\u{7f}ß \"😀\""), ("B", "{{task}}")]);

        let value = header_value(&variables);

        assert!(value.is_ascii() && !value.contains("{{"), "{value}");
        assert_eq!(serde_json::from_str(&value).ok(), Some(json!(variables)));
    }
}
