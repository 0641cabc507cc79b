//! What calendars, flows, channels and alert rules have in common.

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
    /// Sets the owner, by which `xcron apply` knows its own; an empty one removes it. By default it stays as it is.
    #[schemars(example = &"shop")]
    pub owner: Option<String>,
}

/// A resource with its owner. Decode the responses of its routes as this type to get that.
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
