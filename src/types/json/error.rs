//! Turns serde's errors into messages that begin with the path of a field and name no Rust type.

use std::fmt::Display;

use serde::de::{self, Expected, Unexpected};

use crate::json::invalid::{Fault, Invalid, misspelt};
use crate::json::named::one_of;

/// The minimum Jaro-Winkler similarity at which a known field name is suggested for an unknown one.
const SIMILARITY_MIN: f64 = 0.75;

/// A deserialization error with the path of the invalid field. The path is built as the error propagates, so it costs
/// nothing for a valid request.
#[derive(Debug, thiserror::Error)]
#[error("{path} {complaint}")]
pub(crate) struct Error {
    fault: Fault,
    /// The path of the invalid field, such as `.schedule.any[0]`.
    path: String,
    complaint: String,
    /// An unknown field of the object at `path`, and the known one that it resembles.
    misspelt: Option<Box<(String, &'static str)>>,
}

impl Error {
    /// Prepends an object member's name to the error's path. A name with special characters is quoted in the message
    /// instead.
    pub fn in_member(mut self, name: &str) -> Self {
        if fits_in_path(name) {
            self.path.insert_str(0, &format!(".{name}"));
        } else {
            self.complaint = format!("entry {name:?}{} {}", std::mem::take(&mut self.path), self.complaint);
        }
        self
    }

    /// Prepends an array index to the error's path.
    pub fn in_item(mut self, index: usize) -> Self {
        self.path.insert_str(0, &format!("[{index}]"));
        self
    }

    pub fn with_fault(self, fault: Fault) -> Self {
        Self { fault, ..self }
    }

    pub fn duplicate(name: &str) -> Self {
        <Self as de::Error>::custom("is given twice").in_member(name)
    }

    /// Builds the error for an unknown field that resembles the known field `suggestion`.
    ///
    /// The error has no text yet. Its message names the full paths of both fields, so it is built by the conversion to
    /// [`Invalid`].
    fn misspelt_field(name: &str, suggestion: &'static str) -> Self {
        Self {
            misspelt: Some(Box::new((name.to_owned(), suggestion))),
            ..<Self as de::Error>::custom("")
        }
    }
}

/// Returns the known name that is most similar to `name`, if any is similar enough to suggest.
fn most_similar_name(name: &str, known: &[&'static str]) -> Option<&'static str> {
    let (_, best) = known
        .iter()
        .map(|known| (strsim::jaro_winkler(name, known), *known))
        .filter(|(similarity, _)| *similarity >= SIMILARITY_MIN)
        .max_by(|(a, _), (b, _)| a.total_cmp(b))?;
    Some(best)
}

/// Whether a name can appear unquoted in a path: it has only letters, digits, `_` and `-`.
fn fits_in_path(name: &str) -> bool {
    !name.is_empty()
        && name
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"_-".contains(&byte))
}

/// Describes the expected value for API users, replacing serde's Rust type names such as `u16`.
fn describe_expected(expected: &dyn Expected) -> String {
    let expected = expected.to_string();
    match expected.as_str() {
        "u8" => "an integer from 0 to 255",
        "u16" => "an integer from 0 to 65535",
        "u32" => "an integer from 0 to 4294967295",
        "u64" | "usize" => "a non-negative integer",
        "i8" | "i16" | "i32" | "i64" | "isize" => "an integer",
        "f32" | "f64" => "a number",
        "a borrowed string" => "a string",
        "unit" => "null",
        other => other,
    }
    .to_owned()
}

impl de::Error for Error {
    fn custom<T: Display>(complaint: T) -> Self {
        Self {
            fault: Fault::Malformed,
            path: String::new(),
            complaint: complaint.to_string(),
            misspelt: None,
        }
    }

    fn invalid_type(_: Unexpected<'_>, expected: &dyn Expected) -> Self {
        Self::custom(format_args!("must be {}", describe_expected(expected)))
    }

    fn invalid_value(found: Unexpected<'_>, expected: &dyn Expected) -> Self {
        Self::invalid_type(found, expected)
    }

    fn unknown_variant(_: &str, names: &'static [&'static str]) -> Self {
        Self::custom(format_args!("must be {}", one_of(names)))
    }

    /// Builds the error for an unknown field. It suggests a similar known name if there is one, or else lists them all.
    fn unknown_field(name: &str, known: &'static [&'static str]) -> Self {
        // A name with special characters is quoted, instead of becoming part of a path such as `callback.url`.
        if !fits_in_path(name) {
            return Self::custom(format_args!("has an unknown field {name:?}"));
        }
        if known.is_empty() {
            return Self::custom("is an unknown field; this request has no fields").in_member(name);
        }

        if let Some(suggestion) = most_similar_name(name, known) {
            return Self::misspelt_field(name, suggestion);
        }

        let expected = known.join(", ");
        Self::custom(format_args!("is an unknown field; expected one of: {expected}")).in_member(name)
    }

    fn missing_field(name: &'static str) -> Self {
        Self::custom("is required").in_member(name)
    }

    fn duplicate_field(name: &'static str) -> Self {
        Self::duplicate(name)
    }
}

impl From<Error> for Invalid {
    fn from(error: Error) -> Self {
        let path = error.path.strip_prefix('.').unwrap_or(&error.path);
        let message = match (error.misspelt.as_deref(), path) {
            (Some((name, meant)), "") => return misspelt(name, meant),
            (Some((name, meant)), _) => return misspelt(&format!("{path}.{name}"), &format!("{path}.{meant}")),
            (None, "") => format!("the request body {}", error.complaint),
            (None, _) => format!("`{path}` {}", error.complaint),
        };
        Self::new(error.fault, message)
    }
}
