//! Writes a table of fields as JSON Schema.

use schemars::{Schema, SchemaGenerator};
use serde_json::{Map, Value, json};

use xcron_core::form::table::{FieldKind, Form, FormField};
use xcron_core::form::task::{DEFINITION, SCHEDULE};

/// A reference to the schema of an object, which is put among the named ones.
pub(super) fn reference(form: &Form, is_patch: bool, schemas: &mut SchemaGenerator) -> Value {
    let name = format!("{}{}", form.name, if is_patch { "Patch" } else { "" });
    if !schemas.definitions().contains_key(&name) {
        let mut schema = object(form, is_patch, schemas);
        if !form.is_open {
            schema["additionalProperties"] = false.into();
        }
        schemas.definitions_mut().insert(name.clone(), schema);
    }
    json!({"$ref": format!("#/components/schemas/{name}")})
}

/// The schema of an object that may have further fields.
fn object(form: &Form, is_patch: bool, schemas: &mut SchemaGenerator) -> Value {
    let mut properties = Map::new();
    for field in form.fields {
        let mut schema = described(field, is_patch, schemas);
        if is_patch {
            schema = json!({"anyOf": [schema, {"type": "null"}]});
        }
        properties.insert(field.name.to_owned(), schema);
    }
    let mut schema = json!({"type": "object", "properties": properties});
    let required: Vec<_> = form.fields.iter().filter(|field| field.is_required).collect();
    if !is_patch && !required.is_empty() {
        schema["required"] = required.iter().map(|field| field.name).collect();
    }
    if !form.one_of.is_empty() {
        schema["oneOf"] = form.one_of.iter().map(|name| json!({"required": [name]})).collect();
    }
    schema
}

fn described(field: &FormField, is_patch: bool, schemas: &mut SchemaGenerator) -> Value {
    let mut schema = value(&field.kind, is_patch, schemas);
    schema["description"] = match field.kind {
        FieldKind::Duration(least, most) => {
            format!("{}. From {} to {}", field.about, duration(least), duration(most)).into()
        }
        _ => field.about.into(),
    };
    schema
}

/// The schema of a value.
pub(super) fn value(kind: &FieldKind, is_patch: bool, schemas: &mut SchemaGenerator) -> Value {
    match kind {
        FieldKind::Json => json!({}),
        FieldKind::Null => json!({"type": "null"}),
        FieldKind::Boolean => json!({"type": "boolean"}),
        FieldKind::Text(most) => json!({"type": "string", "maxLength": most}),
        FieldKind::Pattern(pattern) => json!({"type": "string", "pattern": pattern}),
        FieldKind::Choice(names) => json!({"type": "string", "enum": names()}),
        FieldKind::Integer(least, most) => json!({"type": "integer", "minimum": least, "maximum": most}),
        FieldKind::Decimal(least, most) => json!({"type": "number", "minimum": least, "maximum": most}),
        FieldKind::Duration(..) => json!({"type": "string", "examples": ["90s", "1h30m"]}),
        FieldKind::Instant => json!({"type": "string", "format": "date-time"}),
        FieldKind::Texts(most) => {
            json!({"type": "object", "additionalProperties": {"type": "string"}, "maxProperties": most})
        }
        FieldKind::List(kind) => json!({"type": "array", "items": value(kind, is_patch, schemas), "minItems": 1}),
        FieldKind::Any(kinds) => {
            let kinds: Vec<_> = kinds.iter().map(|kind| value(kind, is_patch, schemas)).collect();
            json!({"anyOf": kinds})
        }
        // Exactly one of several fields: such an object is replaced as a whole.
        FieldKind::Object(form) if !form.one_of.is_empty() => reference(form, false, schemas),
        FieldKind::Object(form) => reference(form, is_patch, schemas),
    }
}

/// A duration for people, in its largest unit.
fn duration(ms: u64) -> String {
    let units = [
        ("days", 86_400_000),
        ("hours", 3_600_000),
        ("min", 60_000),
        ("s", 1_000),
        ("ms", 1),
    ];
    let (unit, size) = units.into_iter().find(|(_, size)| ms >= *size).unwrap_or(("s", 1));
    format!("{} {unit}", ms / size)
}

/// The definition of a task in an answer. It has the fields that a request has.
pub(crate) fn definition(schemas: &mut SchemaGenerator) -> Schema {
    let schema = object(&DEFINITION, false, schemas);
    Schema::try_from(schema).expect("an object")
}

/// The schedule of a task in an answer.
pub(crate) fn schedule(schemas: &mut SchemaGenerator) -> Schema {
    Schema::try_from(reference(&SCHEDULE, false, schemas)).expect("an object")
}

/// The counts of the fires of a task by verdict.
pub(crate) fn counts(_: &mut SchemaGenerator) -> Schema {
    let counts = serde_json::to_value(xcron_core::task::Counts::default()).expect("plain structs always encode");
    let names: Vec<_> = counts.as_object().into_iter().flat_map(Map::keys).collect();
    let number = json!({"type": "integer", "minimum": 0});
    let properties: Map<_, _> = names.iter().map(|name| ((*name).clone(), number.clone())).collect();
    let schema = json!({"type": "object", "properties": properties, "required": names});
    Schema::try_from(schema).expect("an object")
}
