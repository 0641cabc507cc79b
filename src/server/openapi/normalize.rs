//! Rewrites derived JSON Schemas into the forms that client generators turn into good types.

use schemars::Schema;
use schemars::transform::{Transform, transform_subschemas};
use serde_json::{Map, Value, json};

/// Rewrites each schema of the OpenAPI document into a form that client generators handle well.
#[derive(Clone, Debug)]
pub(super) struct Normalize;

impl Transform for Normalize {
    /// Rewrites `schema` and all schemas within it, so that generators of API clients produce good types from them.
    fn transform(&mut self, schema: &mut Schema) {
        // Client generators reject the schema `true`, so it becomes `{}`. `false` appears only as
        // `additionalProperties`, where they accept it.
        if schema.as_bool() == Some(true) {
            schema.ensure_object();
        }

        if let Some(object) = schema.as_object_mut() {
            merge_one_of_constants_into_enum(object);
            mark_timestamps(object);
            split_nullable_map(object);

            // Remove formats such as `uint32`, which OpenAPI does not define. `minimum` and `maximum` remain.
            let format = object.get("format").and_then(Value::as_str);
            if format.is_some_and(|format| format.starts_with("uint")) {
                object.remove("format");
            }

            // Remove defaults: a generated client would send them explicitly, and so override the server's own.
            object.remove("default");

            if let Some(Value::String(description)) = object.get_mut("description") {
                *description = unwrap_lines(description);
            }
        }

        transform_subschemas(self, schema);
    }
}

/// Joins the lines of each paragraph of a doc comment.
fn unwrap_lines(text: &str) -> String {
    let paragraphs = text
        .split("\n\n")
        .map(|paragraph| paragraph.replace('\n', " ").replace(" - `", "\n- `"));
    paragraphs.collect::<Vec<_>>().join("\n\n")
}

/// Rewrites a `oneOf` of string constants as one `enum`, and lists the variants in its description. `schemars` derives
/// such a `oneOf` for an enum with documented variants.
fn merge_one_of_constants_into_enum(schema: &mut Map<String, Value>) {
    let Some(Value::Array(variants)) = schema.get("oneOf") else {
        return;
    };

    let mut names = Vec::new();
    let mut bullets = Vec::new();
    for variant in variants {
        match (&variant["const"], &variant["enum"]) {
            (Value::String(name), _) => {
                names.push(json!(name));
                if let Some(about) = variant["description"].as_str() {
                    bullets.push(format!("- `{name}`: {about}"));
                }
            }
            // The variants without a doc comment share one entry, which is already an `enum`.
            (_, Value::Array(undocumented)) => names.extend_from_slice(undocumented),
            // This variant is not a plain string, so the schema must stay a `oneOf`.
            _ => return,
        }
    }

    let summary = schema.get("description").and_then(Value::as_str).unwrap_or_default();
    let description = format!("{summary}\n\n{}", bullets.join("\n"));

    schema.remove("oneOf");
    schema.insert("type".to_owned(), "string".into());
    schema.insert("enum".to_owned(), names.into());
    schema.insert("description".to_owned(), description.trim().into());
}

/// Rewrites the schema of a nullable map from `type: [object, null]` to `anyOf: [map, null]`. Nullable structs already
/// have that form.
///
/// If the map belongs to a JSON merge patch, this also removes its size limit. A patch lists the entries to delete as
/// well, so it can be larger than the map that results.
fn split_nullable_map(schema: &mut Map<String, Value>) {
    if schema.get("type") != Some(&json!(["object", "null"])) {
        return;
    }

    // The whole schema becomes the first alternative. Only its description stays at the outer level.
    let mut map_schema = std::mem::take(schema);
    if let Some((key, description)) = map_schema.remove_entry("description") {
        schema.insert(key, description);
    }

    remove_size_limit_from_merge_patch(&mut map_schema);
    map_schema.insert("type".to_owned(), "object".into());
    schema.insert("anyOf".to_owned(), json!([map_schema, {"type": "null"}]));
}

/// Removes the limit on the number of entries from the schema of a map, if that map is part of a JSON merge patch.
///
/// In a merge patch, a null value removes an entry. A valid patch can therefore have more entries than its result.
fn remove_size_limit_from_merge_patch(map_schema: &mut Map<String, Value>) {
    // Only the maps of merge patches allow null values.
    let value_schema = map_schema.get("additionalProperties");
    if value_schema.is_some_and(is_nullable) {
        map_schema.remove("maxProperties");
    }
}

/// Whether the schema's type is a pair that ends with `null`, such as `["string", "null"]`.
fn is_nullable(schema: &Value) -> bool {
    schema["type"][1] == "null"
}

/// Marks the string fields that are timestamps: their names are `at` or `until`, or end in `_at`.
fn mark_timestamps(schema: &mut Map<String, Value>) {
    let fields = schema.get_mut("properties").and_then(Value::as_object_mut);
    for (name, field) in fields.into_iter().flatten() {
        let is_string = field["type"] == "string" || field["type"] == json!(["string", "null"]);
        if is_string && (name == "at" || name == "until" || name.ends_with("_at")) {
            field["format"] = "date-time".into();
        }
    }
}

/// Removes `null` from the schema of an optional field, because a query string cannot express it.
pub(super) fn without_null(mut schema: Value) -> Value {
    // `type: [T, "null"]` becomes `type: T`.
    if let Some([value_type, null]) = schema["type"].as_array().map(Vec::as_slice)
        && null == "null"
    {
        schema["type"] = value_type.clone();
    }

    if let Some(names) = schema.get_mut("enum").and_then(Value::as_array_mut) {
        names.retain(|name| !name.is_null());
    }

    // `anyOf: [S, {type: "null"}]` becomes `S`.
    match schema["anyOf"].as_array().map(Vec::as_slice) {
        Some([value_schema, null]) if null["type"] == "null" => value_schema.clone(),
        _ => schema,
    }
}
