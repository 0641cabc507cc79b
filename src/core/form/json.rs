//! Reads JSON and keeps each value as the client wrote it.
//!
//! A request is first split into fields that are still text. The API promises an order of checks, so size, type and meaning
//! are checked one after the other. It also promises that a callback body reaches its target byte for byte. Used by
//! `fields.rs`, and by the API for the requests of `/xcron/`.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt::{self, Display};

use serde::Deserialize;
use serde::de::{MapAccess, Visitor};
use serde_json::value::RawValue;

use crate::form::invalid::{Invalid, malformed};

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
                let mut members = Vec::new();
                while let Some((Name(name), value)) = map.next_entry::<Name<'de>, &'de RawValue>()? {
                    members.push((name, value));
                }
                Ok(JsonMembers(members))
            }
        }
        deserializer.deserialize_map(InOrder)
    }
}

/// The fields of a whole request.
pub fn request<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, Invalid> {
    let text = std::str::from_utf8(bytes).map_err(|error| {
        let (line, column) = position(&bytes[..error.valid_up_to()]);
        malformed(format!("the request is not UTF-8 at line {line} column {column}"))
    })?;
    if let Some(at) = too_deep(text.as_bytes()) {
        let (line, column) = position(&bytes[..at]);
        return Err(malformed(format!(
            "the JSON is nested deeper than {DEPTH_MAX} at line {line} column {column}"
        )));
    }
    if text.trim_ascii_start().starts_with('[') {
        // serde also accepts an array of the values for a struct.
        return Err(malformed("the request must be a JSON object, not an array"));
    }
    serde_json::from_str(text)
        .map_err(|error| malformed(format!("the request is not a valid JSON object for this call: {error}")))
}

/// The fields of an object inside of a request.
pub fn object<'a, T: Deserialize<'a>>(raw: &'a RawValue, field: impl Display) -> Result<T, Invalid> {
    if !is_object(raw) {
        return Err(wrong_kind(field, "an object", raw));
    }
    serde_json::from_str(raw.get()).map_err(|error| malformed(format!("`{field}`, counted from its start: {error}")))
}

/// The fields of a JSON object by name. Empty if `bytes` is not an object.
pub fn fields(bytes: &[u8]) -> BTreeMap<Cow<'_, str>, &RawValue> {
    serde_json::from_slice(bytes).unwrap_or_default()
}

pub fn is_object(raw: &RawValue) -> bool {
    raw.get().starts_with('{')
}

/// The text of a string field.
pub fn string(raw: &RawValue, field: impl Display) -> Result<Cow<'_, str>, Invalid> {
    let json = raw.get();
    let Some(inner) = json.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) else {
        return Err(wrong_kind(field, "a string", raw));
    };
    if !inner.contains('\\') {
        return Ok(Cow::Borrowed(inner));
    }
    let decoded = serde_json::from_str(json);
    decoded
        .map(Cow::Owned)
        .map_err(|error| malformed(format!("`{field}`, counted from its start: {error}")))
}

/// The digits of an integer field, as the client wrote them.
pub fn integer<'a>(raw: &'a RawValue, field: &str, wanted: &str) -> Result<&'a str, Invalid> {
    let text = raw.get();
    let digits = text.strip_prefix('-').unwrap_or(text);
    if digits.is_empty() || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err(wrong_kind(field, wanted, raw));
    }
    Ok(text)
}

/// The error for a field of the wrong JSON type.
pub fn wrong_kind(field: impl Display, wanted: &str, raw: &RawValue) -> Invalid {
    let is = match raw.get().as_bytes().first() {
        Some(b'{') => "an object",
        Some(b'[') => "an array",
        Some(b'"') => "a string",
        Some(b't' | b'f') => "a boolean",
        Some(b'n') => "null",
        _ if raw.get().contains(['.', 'e', 'E']) => "a number with a fraction or an exponent",
        _ => "a number",
    };
    malformed(format!("`{field}` must be {wanted}, not {is}"))
}

/// Where the nesting passes the limit. Text that is not JSON may be misread here, but the parser refuses it afterwards.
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
