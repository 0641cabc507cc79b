//! Reads single JSON values that are still text, for callers that must keep their bytes or check them in a fixed order.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt::Display;

use serde_json::value::RawValue;

pub use xcron_types::json::JsonMembers;
use xcron_types::json::{Invalid, malformed, wrong_type};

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
        return Err(wrong_type(field, "a string", raw));
    };
    if !inner.contains('\\') {
        return Ok(Cow::Borrowed(inner));
    }
    let decoded = serde_json::from_str(json);
    decoded
        .map(Cow::Owned)
        .map_err(|_| malformed(format!("`{field}` contains an invalid Unicode escape")))
}

/// The digits of an integer field, as the client wrote them.
pub fn integer<'a>(raw: &'a RawValue, field: &str, wanted: &str) -> Result<&'a str, Invalid> {
    let text = raw.get();
    let digits = text.strip_prefix('-').unwrap_or(text);
    if digits.is_empty() || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err(wrong_type(field, wanted, raw));
    }
    Ok(text)
}

/// The text of the value at a path such as `retry.persistent`, even if it is `null`.
pub fn value_at<'j>(object: &'j str, path: &str) -> Option<&'j str> {
    path.split('.').try_fold(object, |object, name| {
        fields(object.as_bytes()).get(name).map(|raw| raw.get())
    })
}

/// Whether a body may be an edited response. Every response has `delivery`, which few people write themselves.
pub(crate) fn is_written_back(body: &str) -> bool {
    value_at(body, "delivery").is_some()
}
