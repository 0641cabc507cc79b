//! The `PATCH` of a flow, a quota, a channel or an alert rule: a `PUT` of the stored definition with the patch applied.

use std::borrow::Cow;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::http::{ApiError, JsonBytes};
use xcron_types::json::merge::merge;
use xcron_types::json::{Invalid, JsonMembers, check_fields, parse};
use xcron_types::problem::Code;

pub(super) const DESCRIPTION: &str = "The body is a JSON merge patch (RFC 7396) with the fields of the `PUT`: omitted fields are kept, \
                                      `null` removes a field, and a list is replaced as a whole.";

/// How often a patch is applied while other edits of the same resource come first.
const TRIES_MAX: usize = 20;

/// The schema of the request's body.
pub(super) struct MergePatch;

impl JsonSchema for MergePatch {
    fn schema_name() -> Cow<'static, str> {
        "MergePatch".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({"description": DESCRIPTION, "type": "object", "additionalProperties": true})
    }
}

pub(super) fn apply<T: DeserializeOwned>(patch: &JsonBytes<MergePatch>, stored: &impl Serialize) -> Result<T, Invalid> {
    // A misspelt field whose value is null would vanish in the merge.
    check_fields::<T>(&JsonMembers::parse(&patch.bytes)?, None)?;

    let patch = String::from_utf8_lossy(&patch.bytes);
    let stored = serde_json::to_string(stored).expect("plain structs always encode");
    parse(merge(&stored, &patch).as_bytes())
}

/// Repeats `read_and_write` while another edit comes between its read and its write.
pub(super) async fn retry_if_outdated<T, F: Future<Output = Result<T, ApiError>>>(
    read_and_write: impl Fn() -> F,
) -> Result<T, ApiError> {
    for _ in 0..TRIES_MAX {
        match read_and_write().await {
            Err(error) if error.code == Code::Outdated => {}
            result => return result,
        }
    }
    Err(ApiError::new(
        Code::Unknown,
        "too many concurrent changes; it is safe to retry",
    ))
}
