//! The JSON Schemas of the requests of the original API (the routes under `/xcron/`). They cannot be derived from
//! types, because `request.rs` reads the requests field by field, to report errors in the same order as the original
//! API.

use std::borrow::Cow;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde_json::{Value, json};

use xcron_core::form::read::OPTIONS;
use xcron_types::limits::{CRON_BYTES_MAX, TIMEZONE_BYTES_MAX};
use xcron_types::v1::{Callback, ID_PATTERN, TaskSpec};

/// Adds the properties `names` to `schema`, as the schema of `T` defines them.
fn copy_properties_from<T: JsonSchema>(
    mut schema: Schema,
    names: impl Iterator<Item = &'static str>,
    generator: &mut SchemaGenerator,
) -> Schema {
    let source = T::json_schema(generator).to_value();

    let fields = schema.ensure_object().entry("properties").or_insert(Value::Null);
    for name in names {
        fields[name] = source["properties"][name].clone();
    }
    schema
}

/// The names of the [`OPTIONS`] that are not nested in another field, such as `retry`.
fn top_level_option_names() -> impl Iterator<Item = &'static str> {
    OPTIONS.iter().copied().filter(|path| !path.contains('.'))
}

/// The names of the [`OPTIONS`] directly under `callback`, such as `headers` for `callback.headers`.
fn callback_option_names() -> impl Iterator<Item = &'static str> {
    let names = OPTIONS.iter().filter_map(|path| path.strip_prefix("callback."));
    names.filter(|name| !name.contains('.'))
}

pub(super) struct CreateTask;

impl JsonSchema for CreateTask {
    fn schema_name() -> Cow<'static, str> {
        "CreateTask".into()
    }

    /// Describes the body of the request that creates a task through the original API, under `/xcron/`.
    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        let schema = json_schema!({
            "type": "object",
            "required": ["type", "format", "callback"],
            "properties": {
                "type": {"type": "integer", "minimum": 1, "maximum": 2, "description": "1 for a recurring task, 2 for a timer."},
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

        // xcron also accepts optional fields of the `/v1` API here, such as `retry`, so copy their schemas from there.
        // `delivery` is one of them, but is missing from the list of options, because it is parsed separately.
        let same_as_in_v1 = top_level_option_names().chain(["delivery"]);
        copy_properties_from::<TaskSpec>(schema, same_as_in_v1, generator)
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
        let same_as_in_v1 = callback_option_names().chain(["url"]);
        copy_properties_from::<Callback>(schema, same_as_in_v1, generator)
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
