//! The JSON Schema of the files that `xcron apply` reads. It is derived from the API's types.

use schemars::JsonSchema;
use schemars::generate::{SchemaGenerator, SchemaSettings};
use serde_json::json;

use crate::apply::manifest::Kind;
use xcron_types::alerts::{AlertDefinition, ChannelDefinition};
use xcron_types::calendars::CalendarDefinition;
use xcron_types::flows::FlowLimits;
use xcron_types::v1::TaskSpec;

/// The JSON Schema of the files that `xcron apply` reads.
pub(super) fn file_schema() -> serde_json::Value {
    let mut schema = derive_schema_from_api_types();
    adapt_api_types_to_files(&mut schema["definitions"]);

    // A file may have `${VARIABLE}` or a local time where the API requires a certain format, so accept any string.
    remove_string_constraints(&mut schema);

    json!({
        "$schema": schema["$schema"],
        "title": "A file for xcron plan and xcron apply",
        "type": "object",
        "properties": schema["properties"],
        // Also allow the top-level keys `$schema` and `x-...`, with any value.
        "patternProperties": {"^(x-|\\$schema$)": {}},
        "additionalProperties": false,
        "definitions": schema["definitions"],
    })
}

/// Generates the file's schema from the API's request types. The caller then adapts it to the rules for files.
fn derive_schema_from_api_types() -> serde_json::Value {
    #[derive(JsonSchema)]
    #[expect(dead_code, reason = "only its schema is used")]
    struct File {
        /// Applies the file to this namespace, and refuses any other.
        namespace: String,
        /// Refuses any cluster but the one with this id, which `xcron plan` prints.
        cluster: String,
        tasks: Vec<TaskSpec>,
        calendars: Vec<CalendarDefinition>,
        flows: Vec<FlowLimits>,
        channels: Vec<ChannelDefinition>,
        alerts: Vec<AlertDefinition>,
    }

    let mut generator = SchemaSettings::draft07().into_generator();
    // The API accepts a task's `ledger`, the record of its processed periods, but a file must not contain one.
    omit_ledger_type(&mut generator);
    generator.into_root_schema_for::<File>().to_value()
}

/// Keeps the type of a task's field `ledger` out of the schema, because a file must not set that field. The field
/// itself, which refers to the type, is removed later by [`remove_api_only_fields`].
fn omit_ledger_type(generator: &mut SchemaGenerator) {
    // A task's schema is generated only once, and that adds the ledger's type. So generate it now, and remove the type.
    generator.subschema_for::<TaskSpec>();
    generator.definitions_mut().remove("ExportedLedger");
}

/// Edits the schemas of the API's request bodies, so that they describe the items of an `xcron apply` file.
fn adapt_api_types_to_files(definitions: &mut serde_json::Value) {
    add_name_fields(definitions);
    remove_api_only_fields(definitions);
    forbid_unknown_fields(definitions);

    // In a file, `paused` applies only when the task is created.
    definitions["NewTask"]["properties"]["paused"] =
        json!({"type": ["boolean", "object"], "description": "Create the task paused."});
}

/// Adds a required field `id` to the schema of a task, and `name` to that of each resource. The API takes these in the
/// URL, but a file has them as fields.
fn add_name_fields(definitions: &mut serde_json::Value) {
    // These are in the order of `Kind::all`. `NewTask` is the schema's name for `TaskSpec`.
    let schema_names = [
        "CalendarDefinition",
        "FlowLimits",
        "ChannelDefinition",
        "AlertDefinition",
        "NewTask",
    ];
    for (kind, schema_name) in Kind::all().zip(schema_names) {
        let name_field = kind.name_field();
        let schema = &mut definitions[schema_name];
        schema["properties"][name_field] = json!({"type": "string", "description": "Identifies it in its namespace."});

        let already_required = schema["required"].as_array().into_iter().flatten().cloned();
        schema["required"] = already_required.chain([json!(name_field)]).collect();
    }
}

/// Removes the fields that the API accepts, but that are not meant to be set in a file.
fn remove_api_only_fields(definitions: &mut serde_json::Value) {
    let api_only_fields = [
        ("NewTask", "owner"),
        ("NewTask", "progress"),
        ("NewTask", "ledger"),
        ("Schedule", "after"),
    ];
    for (object, field) in api_only_fields {
        if let Some(fields) = definitions[object]["properties"].as_object_mut() {
            fields.remove(field);
        }
    }
}

/// Makes every object schema reject unknown fields, so that editors flag misspelt ones.
fn forbid_unknown_fields(definitions: &mut serde_json::Value) {
    if let Some(objects) = definitions.as_object_mut() {
        for object in objects.values_mut() {
            if object["properties"].is_object() {
                object["additionalProperties"] = json!(false);
            }
        }
    }
}

/// Removes all `format` and `pattern` constraints, which would reject the local times and `${VARIABLE}` references that
/// files may use.
fn remove_string_constraints(schema: &mut serde_json::Value) {
    if let Some(object) = schema.as_object_mut() {
        object.retain(|key, value| !(["format", "pattern"].contains(&key.as_str()) && value.is_string()));
        object.values_mut().for_each(remove_string_constraints);
    }
    schema
        .as_array_mut()
        .into_iter()
        .flatten()
        .for_each(remove_string_constraints);
}
