//! Splits a JSON object into its members, and keeps each value as the client wrote it.

use std::borrow::Cow;
use std::fmt;

use serde::Deserialize;
use serde::de::{MapAccess, Visitor};
use serde_json::value::RawValue;

use crate::json::invalid::{Invalid, malformed};
use crate::text_file::is_utf16;

/// Deepest nesting of arrays and objects. `serde_json` has the same limit, but it does not apply it to raw values.
const DEPTH_MAX: usize = 128;

/// The name of a member. It is copied only if it has an escape.
#[derive(Deserialize)]
struct Name<'a>(#[serde(borrow)] Cow<'a, str>);

/// The members of a JSON object, in their order.
#[derive(Default)]
pub struct JsonMembers<'a>(pub Vec<(Cow<'a, str>, &'a RawValue)>);

impl<'de: 'a, 'a> Deserialize<'de> for JsonMembers<'a> {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct InOrder;
        impl<'de> Visitor<'de> for InOrder {
            type Value = JsonMembers<'de>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a JSON object")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
                let mut members = Vec::with_capacity(8);
                while let Some((Name(name), value)) = map.next_entry::<Name<'de>, &'de RawValue>()? {
                    members.push((name, value));
                }
                Ok(JsonMembers(members))
            }
        }
        deserializer.deserialize_map(InOrder)
    }
}

impl<'a> JsonMembers<'a> {
    /// Splits a request body. Checks its encoding, its depth and its syntax.
    #[inline]
    pub fn parse(bytes: &'a [u8]) -> Result<Self, Invalid> {
        if is_utf16(bytes) {
            return Err(malformed("the request body is UTF-16: send it as UTF-8"));
        }
        let text = std::str::from_utf8(bytes).map_err(|error| {
            let (line, column) = position(&bytes[..error.valid_up_to()]);
            malformed(format!("the request body is not UTF-8 at line {line} column {column}"))
        })?;
        if let Some(at) = too_deep(bytes) {
            let (line, column) = position(&bytes[..at]);
            return Err(malformed(format!(
                "the JSON is nested deeper than {DEPTH_MAX} levels at line {line} column {column}"
            )));
        }
        serde_json::from_str(text).map_err(|error| match serde_json::from_str::<&RawValue>(text) {
            Ok(value) if !value.get().starts_with('{') => malformed(format!(
                "the request body must be a JSON object, not {}",
                type_of(value.get())
            )),
            other => malformed(format!(
                "the request body is not valid JSON: {}",
                other.err().unwrap_or(error)
            )),
        })
    }

    /// The value of the first member with this name, even if it is `null`.
    #[inline]
    pub fn get(&self, name: &str) -> Option<&'a RawValue> {
        self.0.iter().find(|(other, _)| other == name).map(|(_, value)| *value)
    }

    /// The members of the object in this member. Empty if it is absent or `null`.
    pub fn object(&self, name: &str) -> Result<Self, Invalid> {
        match self.get(name).filter(|value| value.get() != "null") {
            None => Ok(Self::default()),
            Some(value) if !value.get().starts_with('{') => Err(wrong_type(name, "an object", value)),
            Some(value) => serde_json::from_str(value.get())
                .map_err(|_| malformed(format!("`{name}` contains an invalid Unicode escape"))),
        }
    }
}

/// The error for a field of the wrong JSON type.
pub fn wrong_type(field: impl fmt::Display, wanted: &str, value: &RawValue) -> Invalid {
    malformed(format!("`{field}` must be {wanted}, not {}", type_of(value.get())))
}

/// The type of a JSON value, for messages: "an object", "a string".
pub fn type_of(json: &str) -> &'static str {
    match json.as_bytes().first() {
        Some(b'{') => "an object",
        Some(b'[') => "an array",
        Some(b'"') => "a string",
        Some(b't' | b'f') => "a boolean",
        Some(b'n') => "null",
        _ if json.contains(['.', 'e', 'E']) => "a number with a fraction or an exponent",
        _ => "a number",
    }
}

/// Where the nesting passes the limit. Text that is not JSON may be misread here, but the parser refuses it afterwards.
#[inline]
fn too_deep(text: &[u8]) -> Option<usize> {
    // Counting is much faster than following the strings, and nearly every request has fewer brackets than that.
    // A sum that is checked for overflow is not vectorised.
    let count = |part: &[u8]| {
        part.iter()
            .fold(0_u8, |sum, byte| sum.wrapping_add(matches!(byte, b'{' | b'[').into()))
    };
    if text.chunks(128).map(count).map(usize::from).sum::<usize>() <= DEPTH_MAX {
        return None;
    }
    let mut depth = 0_usize;
    let mut in_string = false;
    let mut escaped = false;
    for (at, byte) in text.iter().enumerate() {
        if in_string {
            in_string = escaped || *byte != b'"';
            escaped = !escaped && *byte == b'\\';
            continue;
        }
        match byte {
            b'"' => in_string = true,
            b'{' | b'[' => {
                depth += 1;
                if depth > DEPTH_MAX {
                    return Some(at);
                }
            }
            b'}' | b']' => depth = depth.saturating_sub(1),
            _ => {}
        }
    }
    None
}

/// Line and column of the text after `before`, both from 1. Columns are bytes, as in the messages of `serde_json`.
fn position(before: &[u8]) -> (usize, usize) {
    let mut lines = before.rsplit(|byte| *byte == b'\n');
    let column = lines.next().map_or(0, <[u8]>::len) + 1;
    (lines.count() + 1, column)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn depth_counts_only_open_brackets() {
        let deepest = [vec![b'['; DEPTH_MAX], vec![b']'; DEPTH_MAX]].concat();
        assert_eq!(too_deep(&deepest), None);
        assert_eq!(too_deep(&[b'['; DEPTH_MAX + 1]), Some(DEPTH_MAX));
        assert_eq!(too_deep("[]".repeat(DEPTH_MAX + 1).as_bytes()), None);
        let in_string = format!(r#""\"{}\\""#, "[".repeat(DEPTH_MAX + 1));
        assert_eq!(too_deep(in_string.as_bytes()), None);
        let after_string = format!(r#""\\"{}"#, "[".repeat(DEPTH_MAX + 1));
        assert_eq!(too_deep(after_string.as_bytes()), Some(4 + DEPTH_MAX));
    }

    #[test]
    fn positions_count_from_one() {
        assert_eq!(position(b""), (1, 1));
        assert_eq!(position(b"ab"), (1, 3));
        assert_eq!(position(b"a\n\nb"), (3, 2));
    }
}
