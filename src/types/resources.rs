//! Ownership and write parameters, which calendars, flows, channels and alert rules share.

use std::borrow::Cow;

use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::{Deserialize, Serialize};

/// The parameters of a write.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct ResourceQuery {
    /// Only validate the write, and return what it would do. Defaults to `false`.
    #[schemars(example = true)]
    pub dry_run: Option<bool>,
    /// Sets the owner, by which `xcron apply` recognises the resources that it manages. An empty string removes the
    /// owner. By default the owner is unchanged.
    #[schemars(example = &"shop")]
    pub owner: Option<String>,
}

/// A calendar, flow, channel or alert rule with its owner, the name by which `xcron apply` recognises the resources
/// that it manages. Decode a response as this type to read the owner.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Owned<T> {
    #[serde(flatten)]
    pub resource: T,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
}

impl<T> Owned<T> {
    pub fn new(resource: T, owner: Option<String>) -> Self {
        Self { resource, owner }
    }
}

impl<T: JsonSchema> JsonSchema for Owned<T> {
    fn schema_name() -> Cow<'static, str> {
        T::schema_name()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        let mut schema = T::json_schema(generator);
        let description = "The `--owner` of the `xcron apply` that manages it. Omitted if it has none.";
        schema.ensure_object()["properties"]["owner"] =
            serde_json::json!({"type": "string", "description": description});
        schema
    }
}
