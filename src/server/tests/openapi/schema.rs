//! Checks a value against the part of JSON Schema that the document uses. Stricter than the standard: a field that no schema of
//! the object names is wrong.

use std::collections::BTreeSet;

use serde_json::Value;

/// What is wrong with the value, which must fit all of the schemas. `None`: nothing.
pub(super) fn wrong(document: &Value, schemas: &[&Value], value: &Value) -> Option<String> {
    let all = expanded(document, schemas);
    let own = all.iter().find_map(|schema| wrong_for(document, schema, value));
    own.or_else(|| wrong_fields(document, &all, value))
}

/// The schemas with their references followed, and with those that they join.
fn expanded<'d>(document: &'d Value, schemas: &[&'d Value]) -> Vec<&'d Value> {
    let mut all = Vec::new();
    for schema in schemas {
        all.push(*schema);
        if let Some(reference) = schema["$ref"].as_str() {
            let found = document
                .pointer(reference.trim_start_matches('#'))
                .expect("a reference leads somewhere");
            all.extend(expanded(document, &[found]));
        }
        let joined: Vec<&Value> = schema["allOf"].as_array().into_iter().flatten().collect();
        all.extend(expanded(document, &joined));
    }
    all
}

fn wrong_for(document: &Value, schema: &Value, value: &Value) -> Option<String> {
    let kind = match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(number) if number.is_f64() => "number",
        Value::Number(_) => "integer",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    };
    let is_kind = |wanted: &Value| wanted == kind || (wanted == "number" && kind == "integer");
    let has_kind = match &schema["type"] {
        Value::Null => true,
        Value::Array(kinds) => kinds.iter().any(is_kind),
        one => is_kind(one),
    };
    if !has_kind {
        return Some(format!("{value} is not of the type {}", schema["type"]));
    }
    if schema["enum"].as_array().is_some_and(|values| !values.contains(value)) {
        return Some(format!("{value} is none of {}", schema["enum"]));
    }
    if let Some(kinds) = schema["anyOf"].as_array().or(schema["oneOf"].as_array()) {
        let all: Vec<String> = kinds.iter().map_while(|kind| wrong(document, &[kind], value)).collect();
        if all.len() == kinds.len() {
            return Some(all.join(", and "));
        }
    }
    let mut missing = schema["required"]
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(Value::as_str);
    if let Some(name) = missing.find(|name| value.get(name).is_none()) {
        return Some(format!("`{name}` is missing"));
    }
    let mut items = value.as_array().into_iter().flatten();
    let of_items = schema.get("items")?;
    items.find_map(|item| wrong(document, &[of_items], item))
}

fn wrong_fields(document: &Value, schemas: &[&Value], value: &Value) -> Option<String> {
    let mut known = BTreeSet::new();
    for (name, schema) in schemas
        .iter()
        .filter_map(|schema| schema["properties"].as_object())
        .flatten()
    {
        known.insert(name.as_str());
        let field = value.get(name);
        if let Some(wrong) = field.and_then(|field| wrong(document, &[schema], field)) {
            return Some(format!("{name}: {wrong}"));
        }
    }
    let of_others = schemas.iter().filter_map(|schema| schema.get("additionalProperties"));
    for schema in of_others.filter(|schema| schema.is_object()) {
        let mut others = value
            .as_object()
            .into_iter()
            .flatten()
            .filter(|(name, _)| !known.contains(name.as_str()));
        if let Some(wrong) =
            others.find_map(|(name, field)| Some(format!("{name}: {}", wrong(document, &[schema], field)?)))
        {
            return Some(wrong);
        }
    }
    let is_open = known.is_empty()
        || schemas
            .iter()
            .any(|schema| schema.get("additionalProperties").is_some_and(|more| *more != false));
    let mut unknown = value
        .as_object()
        .into_iter()
        .flat_map(|fields| fields.keys())
        .filter(|name| !known.contains(name.as_str()));
    unknown
        .next()
        .filter(|_| !is_open)
        .map(|name| format!("`{name}` is not described"))
}

#[test]
fn a_wrong_value_is_found() {
    let document = serde_json::json!({"a": {"type": "object", "properties": {"x": {"type": ["integer", "null"]}}, "required": ["x"]}});
    let schema = serde_json::json!({"allOf": [{"$ref": "#/a"}, {"properties": {"y": {"enum": ["b"]}, "z": {"items": {"type": "string"}}}}]});
    let wrong = |value: &str| wrong(&document, &[&schema], &serde_json::from_str(value).expect("JSON"));
    for right in [r#"{"x":1}"#, r#"{"x":null,"y":"b","z":["a"]}"#] {
        assert_eq!(wrong(right), None, "{right}");
    }
    for bad in [
        "{}",
        "[]",
        r#"{"x":"1"}"#,
        r#"{"x":1.5}"#,
        r#"{"x":1,"y":"c"}"#,
        r#"{"x":1,"z":[1]}"#,
        r#"{"x":1,"w":1}"#,
    ] {
        assert!(wrong(bad).is_some(), "{bad}");
    }
}
