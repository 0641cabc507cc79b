//! A task's options for handling responses: which ones are stored, what the body must contain, whether a 202 starts a
//! long job, and whether several runs share one request.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use serde_json::{Number, Value};

use xcron_types::task::Capture;
use xcron_types::text_file::BYTE_ORDER_MARK;

/// The fields of a callback that few tasks set.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RareCallbackOptions {
    /// Which responses to store. `None` uses the node's setting `fire.capture`.
    pub capture: Option<Capture>,
    pub success_if: Option<SuccessIf>,
    pub completion: Option<Completion>,
    /// Maximum number of runs in one request. `None` if runs are not sent in batches.
    pub batch_max: Option<u16>,
    /// Whether placeholders in the callback are replaced (`core/template.rs`).
    pub is_template: bool,
    /// The former origins of the URL, newest first (`core/signing.rs`). The leader keeps them, and only an export shows them.
    pub moved_from: Vec<String>,
}

impl RareCallbackOptions {
    /// Boxes the options, or returns `None` if all have their defaults, so that equivalent tasks compare equal.
    pub fn boxed(self) -> Option<Box<Self>> {
        (self != Self::default()).then(|| Box::new(self))
    }
}

/// The settings of a long job (`callback.completion`). Stored, so the encoding is frozen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Completion {
    pub timeout_ms: u64,
    /// The longest allowed time between two reports. `None` if heartbeats are not required.
    pub heartbeat_ms: Option<u64>,
    /// Whether an accepted job that has failed is retried.
    pub rerun: bool,
}

/// A condition that the JSON body of a response must meet to count as a success. Stored, so the encoding is frozen.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SuccessIf {
    /// The JSON Pointer (RFC 6901) to the value to check.
    pub pointer: String,
    /// The accepted values, each as the JSON text of a scalar.
    pub values: Vec<String>,
}

/// Why a response body does not meet a [`SuccessIf`], or does not confirm a run of a batch. Stored, so add variants
/// only at the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BodyFault {
    OtherValue,
    NoValue,
    NotJson,
    TooLarge,
    /// The connection closed, or the attempt timed out, before the whole body arrived.
    Incomplete,
    Compressed,
    /// The response to a batch lists the run in `failed`.
    Listed,
    /// The `failed` field of a batch response is not an array of run ids from the request.
    BadList,
}

impl BodyFault {
    /// The name in the API.
    pub fn name(self) -> &'static str {
        match self {
            Self::OtherValue => "other_value",
            Self::NoValue => "no_value",
            Self::NotJson => "not_json",
            Self::TooLarge => "body_too_large",
            Self::Incomplete => "body_incomplete",
            Self::Compressed => "body_compressed",
            Self::Listed => "listed_as_failed",
            Self::BadList => "invalid_failed_list",
        }
    }
}

impl SuccessIf {
    /// Checks that a complete response body has one of the accepted values at `pointer`.
    pub fn check(&self, body: &[u8]) -> Result<(), BodyFault> {
        // Some frameworks begin JSON with a byte order mark, and RFC 8259 lets a parser ignore it.
        let body = body.strip_prefix(BYTE_ORDER_MARK).unwrap_or(body);
        // Decode lossily, so that a non-UTF-8 message elsewhere in the body does not fail the check.
        let text = String::from_utf8_lossy(body);
        let json: &RawValue = serde_json::from_str(&text).map_err(|_| BodyFault::NotJson)?;

        // A JSON Pointer such as `/result/code` begins with a slash, so skip the empty text before it.
        let mut selected = json;
        for segment in self.pointer.split('/').skip(1) {
            selected = child(selected, segment).ok_or(BodyFault::NoValue)?;
        }

        // A value that cannot be decoded, such as a huge number, is none of the accepted ones.
        let actual: Value = serde_json::from_str(selected.get()).map_err(|_| BodyFault::OtherValue)?;

        if self.values.iter().any(|accepted| is_same_value(accepted, &actual)) {
            Ok(())
        } else {
            Err(BodyFault::OtherValue)
        }
    }
}

/// Follows one segment of a JSON Pointer. Sibling values are not decoded, so a lone surrogate or a huge number in them
/// does no harm.
fn child<'j>(json: &'j RawValue, step: &str) -> Option<&'j RawValue> {
    if let Ok(items) = serde_json::from_str::<Vec<&RawValue>>(json.get()) {
        // RFC 6901 allows no sign or leading zero in an index.
        let index = step.parse().ok().filter(|index: &usize| index.to_string() == step)?;
        return items.get(index).copied();
    }

    let members: BTreeMap<String, &RawValue> = serde_json::from_str(json.get()).ok()?;
    members.get(&step.replace("~1", "/").replace("~0", "~")).copied()
}

fn is_same_value(accepted_json: &str, actual: &Value) -> bool {
    match (serde_json::from_str(accepted_json), actual) {
        (Ok(Value::Number(accepted)), Value::Number(actual)) => is_same_number(&accepted, actual),
        (Ok(accepted), _) => accepted == *actual,
        (Err(_), _) => false,
    }
}

/// Compares JSON numbers by value. Two integers are compared exactly, because beyond 2^53 different integers round to
/// the same float.
fn is_same_number(one: &Number, other: &Number) -> bool {
    match (one.as_i128(), other.as_i128()) {
        (Some(one), Some(other)) => one == other,
        _ => one.as_f64() == other.as_f64(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(pointer: &str, value: &str, body: &[u8]) -> Result<(), BodyFault> {
        let values = vec!["-7".to_owned(), value.to_owned()];
        let pointer = pointer.to_owned();
        SuccessIf { pointer, values }.check(body)
    }

    #[test]
    fn numbers_are_compared_by_value_and_never_equal_strings() {
        for (value, body, is_met) in [
            ("200", "200", true),
            ("200", "200.0", true),
            ("2e2", "200", true),
            ("0", "-0", true),
            ("200", r#""200""#, false),
            (r#""200""#, "200", false),
            (r#""ok""#, r#""\u006fk""#, true),
            (r#""ok""#, r#""OK""#, false),
            ("0", "false", false),
            ("null", "null", true),
            ("9007199254740993", "9007199254740992", false),
            ("0", "[0]", false),
        ] {
            let expected = if is_met { Ok(()) } else { Err(BodyFault::OtherValue) };
            assert_eq!(check("", value, body.as_bytes()), expected, "{value} {body}");
        }
    }

    #[test]
    fn the_pointer_follows_rfc_6901() {
        let body = br#"{"foo":["bar",1],"":2,"a/b":3,"m~n":4}"#;
        for (pointer, value) in [("/foo/1", "1"), ("/", "2"), ("/a~1b", "3"), ("/m~0n", "4")] {
            assert_eq!(check(pointer, value, body), Ok(()), "{pointer}");
        }
        for pointer in ["/foo/01", "/foo/-", "/foo/2", "/a/b", "/code"] {
            assert_eq!(check(pointer, "null", body), Err(BodyFault::NoValue), "{pointer}");
        }
    }

    #[test]
    fn a_byte_order_mark_and_a_legacy_encoding_do_not_hide_the_value() {
        assert_eq!(check("/code", "0", b"\xef\xbb\xbf{\"code\":0}\n"), Ok(()));
        assert_eq!(
            check("/code", "0", b"{\"msg\":\"\xb3\xc9\xb9\xa6\",\"code\":0}"),
            Ok(())
        );
    }

    #[test]
    fn anything_but_one_json_value_is_rejected() {
        for body in ["", "ok", r#"{"code":0"#, r#"{"code":0}{}"#, &"[".repeat(60_000)] {
            assert_eq!(check("/code", "0", body.as_bytes()), Err(BodyFault::NotJson));
        }
    }

    #[test]
    fn only_the_wanted_value_is_decoded() {
        let condition = SuccessIf {
            pointer: "/a/1".to_owned(),
            values: vec!["0".to_owned()],
        };
        assert_eq!(condition.check(br#"{"text":"\ud83d","a":[1e999,0]}"#), Ok(()));
    }
}
