//! The JSON Schemas of the requests of the original API (the routes under `/xcron/`). They cannot be derived from
//! types, because `request.rs` reads the requests field by field, to report errors in the same order as the original
//! API.

use std::borrow::Cow;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde_json::{Value, json};

use xcron_core::form::read::OPTIONS;
use xcron_types::limits::{CRON_BYTES_MAX, TIMEZONE_BYTES_MAX};
use xcron_types::v1::{Callback, ID_PATTERN, TaskSpec};

/// Copies properties from the schema of `T` into `schema`: the one named `common_field`, and those that [`OPTIONS`]
/// lists directly under `prefix`.
///
/// For example, with the prefix `callback.`, the option `callback.headers` copies the property `headers`.
fn with_fields_of<T: JsonSchema>(
    mut schema: Schema,
    common_field: &str,
    prefix: &str,
    generator: &mut SchemaGenerator,
) -> Schema {
    let source = T::json_schema(generator).to_value();
    let options = OPTIONS.iter().filter_map(|path| path.strip_prefix(prefix));
    let fields = schema.ensure_object().entry("properties").or_insert(Value::Null);
    for name in options.filter(|name| !name.contains('.')).chain([common_field]) {
        fields[name] = source["properties"][name].clone();
    }
    schema
}

pub(super) struct CreateTask;

impl JsonSchema for CreateTask {
    fn schema_name() -> Cow<'static, str> {
        "CreateTask".into()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        let schema = json_schema!({
            "type": "object",
            "required": ["type", "format", "callback"],
            "properties": {
                "type": {"type": "integer", "minimum": 1, "maximum": 2, "description": "1 for a recurring task, 2 for a one-shot."},
                "format": {
                    "anyOf": [
                        {"type": "string", "maxLength": CRON_BYTES_MAX},
                        {"type": "integer", "minimum": 1_000_000_000, "maximum": 9_999_999_999_u64},
                    ],
                    "description": "For type 1, a cron expression. For type 2, Unix seconds with exactly 10 digits.",
                },
                "timezone": {
                    "type": "string",
                    "maxLength": TIMEZONE_BYTES_MAX,
                    "description": "For type 1, the IANA time zone of `format`. Default: `UTC`.",
                },
                "task_id": task_id("Your id for the task. Default: a generated UUID."),
                "callback": generator.subschema_for::<CreateTaskCallback>(),
            },
        });
        // The empty prefix selects the options at the top level of the request.
        with_fields_of::<TaskSpec>(schema, "delivery", "", generator)
    }
}

struct CreateTaskCallback;

impl JsonSchema for CreateTaskCallback {
    fn schema_name() -> Cow<'static, str> {
        "CreateTaskCallback".into()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        let schema = json_schema!({
            "type": "object",
            "description": "The HTTP request that each run sends.",
            "required": ["url"],
            "properties": {"body": {
                "type": "object",
                "additionalProperties": true,
                "description": "A JSON object, sent byte for byte. Default: `{}`.",
            }},
        });
        with_fields_of::<Callback>(schema, "url", "callback.", generator)
    }
}

pub(super) struct TaskIdBody;

impl JsonSchema for TaskIdBody {
    fn schema_name() -> Cow<'static, str> {
        "TaskId".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({"type": "object", "required": ["task_id"], "properties": {"task_id": task_id("The task id.")}})
    }
}

fn task_id(description: &str) -> Value {
    json!({"type": "string", "pattern": ID_PATTERN, "description": description})
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::compat::request::{CALLBACK_FIELDS, CREATE_FIELDS};

    #[test]
    fn every_field_that_is_read_is_described() {
        let schema = schemars::schema_for!(CreateTask).to_value();
        let names = |object: &Value, prefix: &str| -> Vec<String> {
            let fields = object["properties"].as_object().expect("fields").iter();
            let described = fields.filter(|(_, schema)| !schema.is_null());
            described.map(|(name, _)| format!("{prefix}{name}")).collect()
        };
        let described = [
            names(&schema, ""),
            names(&schema["$defs"]["CreateTaskCallback"], "callback."),
        ]
        .concat();
        let read = CREATE_FIELDS.iter().chain(&OPTIONS).map(|name| (*name).to_owned());
        let read: BTreeSet<_> = read
            .chain(CALLBACK_FIELDS.map(|name| format!("callback.{name}")))
            .collect();
        assert_eq!(BTreeSet::from_iter(described), read);
    }
}
