//! What client generators need from the document. scripts/clients.sh runs two of them.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::operations;
use crate::openapi::document::api_document;

/// The value and all values in it.
fn all(value: &Value) -> Vec<&Value> {
    let members = value.as_object().into_iter().flat_map(|members| members.values());
    let inner = members.chain(value.as_array().into_iter().flatten()).flat_map(all);
    std::iter::once(value).chain(inner).collect()
}

fn schema(name: &str) -> &'static Value {
    &api_document()["components"]["schemas"][name]
}

fn names() -> impl Iterator<Item = &'static str> {
    let schemas = api_document()["components"]["schemas"].as_object().expect("an object");
    schemas.keys().map(String::as_str)
}

#[test]
fn the_references_are_exactly_the_named_schemas() {
    let references = all(api_document())
        .into_iter()
        .filter_map(|value| value["$ref"].as_str());
    let references = references.filter_map(|reference| reference.strip_prefix("#/components/schemas/"));
    assert_eq!(references.collect::<BTreeSet<_>>(), names().collect());
}

/// schemars numbers the second type with a name.
#[test]
fn no_two_types_share_a_name() {
    let numbered: Vec<_> = names()
        .filter(|name| name.ends_with(|c: char| c.is_ascii_digit()))
        .collect();
    assert_eq!(numbered, [""; 0]);
}

#[test]
fn schedule_filter_and_problem_are_plain_objects() {
    for name in ["Schedule", "Filter", "Problem"] {
        assert!(
            schema(name)["properties"]
                .as_object()
                .is_some_and(|fields| !fields.is_empty()),
            "{name}"
        );
        assert!(
            ["oneOf", "anyOf", "allOf"]
                .iter()
                .all(|union| schema(name)[union].is_null()),
            "{name}"
        );
    }
}

#[test]
fn a_patch_may_be_null_wherever_the_node_accepts_that() {
    let patch = json!({
        "name": null,
        "labels": {"team": null},
        "retry": {"max_attempts": null},
        "callback": {"timeout": null, "headers": {"x-a": null}, "on_result": {"when": null}},
    });
    assert_eq!(
        super::schema::wrong(api_document(), &[schema("DefinitionPatch")], &patch),
        None
    );
}

#[test]
fn a_patch_may_name_more_labels_than_a_task_can_have() {
    let is_limited = |name| {
        all(&schema(name)["properties"]["labels"])
            .iter()
            .any(|part| part["maxProperties"].is_u64())
    };
    assert!(is_limited("Definition") && !is_limited("DefinitionPatch"));
}

#[test]
fn all_successes_of_an_operation_on_one_task_have_one_type() {
    for (path, method, operation) in operations().filter(|(path, ..)| ["/v1/tasks", "/v1/tasks/{id}"].contains(path)) {
        let responses = operation["responses"].as_object().expect("an object").iter();
        let types = responses.filter(|(status, _)| status.starts_with('2'));
        let types = types.map(|(_, response)| response["content"]["application/json"]["schema"]["$ref"].as_str());
        let types: Vec<_> = types.collect::<BTreeSet<_>>().into_iter().collect();
        let [Some(reference)] = types[..] else {
            panic!("{method} {path}: {types:?}")
        };
        let named = api_document().pointer(&reference[1..]).expect("a schema");
        assert!(
            named["properties"].is_object() && named["anyOf"].is_null(),
            "{reference} is a union"
        );
    }
}

#[test]
fn every_success_has_a_media_type_that_generators_know() {
    for (path, method, operation) in operations() {
        for (status, response) in operation["responses"].as_object().expect("an object") {
            let mut types = response["content"]
                .as_object()
                .into_iter()
                .flat_map(|content| content.keys());
            let is_known =
                |kind: &String| kind.starts_with("text/") || kind.ends_with("/json") || kind.ends_with("/octet-stream");
            assert!(!status.starts_with('2') || types.any(is_known), "{method} {path}");
        }
    }
}
