//! What the strict parser accepts and how it words its errors, and what other deserializers make of the same types.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::json;

use super::*;
use crate::v1::{RetryPreset, RetryRule, TaskPatch, TaskSpec};

#[derive(Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
struct Request {
    name: String,
    enabled: bool,
    count: Option<u16>,
    size: Option<Bounded<1, 6>>,
    timeout: Option<Duration>,
    at: Option<Timestamp>,
    body: Option<RawJson>,
    tags: BTreeMap<String, String>,
    items: Vec<Item>,
    limit: Patch<u64>,
}

#[derive(Debug, PartialEq, Deserialize)]
struct Item {
    id: String,
}

fn message(request: &str) -> String {
    parse::<Request>(request.as_bytes()).expect_err(request).message
}

#[test]
fn a_message_begins_with_the_path_and_names_no_rust_type() {
    for (request, expected) in [
        (r#"{"name":1}"#, "`name` must be a string, not a number"),
        (r#"{"name":"\ud800"}"#, "`name` contains an invalid Unicode escape"),
        (r#"{"enabled":"yes"}"#, "`enabled` must be a boolean, not a string"),
        (r#"{"count":65536}"#, "`count` must be an integer from 0 to 65535"),
        (r#"{"count":1.0}"#, "`count` must be an integer from 0 to 65535"),
        (r#"{"limit":-1}"#, "`limit` must be a non-negative integer"),
        (r#"{"size":7}"#, "`size` must be an integer from 1 to 6"),
        (r#"{"size":"1"}"#, "`size` must be an integer from 1 to 6"),
        (
            r#"{"timeout":"soon"}"#,
            r#"`timeout` must be a duration, such as "90s" or "1h30m""#,
        ),
        (r#"{"tags":{"n":1}}"#, "`tags.n` must be a string, not a number"),
        (r#"{"tags":{"n":null}}"#, "`tags.n` must be a string, not null"),
        (
            r#"{"tags":{"a.`b":1}}"#,
            r#"`tags` entry "a.`b" must be a string, not a number"#,
        ),
        (r#"{"items":[{"id":"a"},{}]}"#, "`items[1].id` is required"),
        (r#"{"items":{}}"#, "`items` must be an array, not an object"),
    ] {
        assert_eq!(message(request), expected);
    }
}

#[test]
fn an_array_is_not_an_object() {
    assert_eq!(message("[]"), "the request body must be a JSON object, not an array");
    assert_eq!(
        message(r#"{"items":[["a"]]}"#),
        "`items[0]` must be an object, not an array"
    );
}

#[test]
fn a_syntax_error_has_its_position_and_comes_first() {
    let message = message("{\"name\":1,\n\"tags\":}");
    assert_eq!(
        message,
        "the request body is not valid JSON: expected value at line 2 column 8"
    );
}

#[test]
fn duplicate_fields_and_keys_are_rejected() {
    assert_eq!(message(r#"{"count":null,"c\u006funt":1}"#), "`count` is given twice");
    assert_eq!(message(r#"{"tags":{"a":"","b":"","a":""}}"#), "`tags.a` is given twice");
}

#[test]
fn an_unknown_field_is_rejected_with_the_one_that_was_meant() {
    let error = parse::<TaskSpec>(br#"{"retry":{"max_attempt":1}}"#).expect_err("misspelt");
    assert_eq!(
        (error.field(), error.meant()),
        (Some("retry.max_attempt"), Some("retry.max_attempts"))
    );
    assert_eq!(
        message(r#"{"items":[{"colour":1}]}"#),
        "`items[0].colour` is an unknown field; expected one of: id"
    );
    assert_eq!(
        message(r#"{"a.b":1}"#),
        r#"the request body has an unknown field "a.b""#
    );
}

#[test]
fn null_counts_as_absent_except_in_a_patch() {
    let request = br#"{"name":null,"enabled":null,"count":null,"body":null,"tags":null,"items":null,"limit":null}"#;
    let limit = Patch::Reset;
    assert_eq!(
        parse(request),
        Ok(Request {
            limit,
            ..Request::default()
        })
    );
}

#[test]
fn only_an_optional_body_may_be_empty() {
    assert_eq!(parse_optional(b""), Ok(Request::default()));
    assert!(message("").contains("not valid JSON"));
}

#[test]
fn an_entry_of_a_tasks_collection_is_reported_as_the_whole_field() {
    for (request, field) in [
        (r#"{"labels":{"n":1}}"#, "labels"),
        (r#"{"callback":{"success":[true]}}"#, "callback.success"),
        (r#"{"labels_":1}"#, "labels_"),
        (r#"{"schedule":{"any":[1]}}"#, "schedule.any[0]"),
    ] {
        assert_eq!(
            parse::<TaskSpec>(request.as_bytes()).expect_err(request).field(),
            Some(field)
        );
    }
}

#[test]
fn raw_json_keeps_its_bytes_in_both_directions() {
    let text = r#"{"id":"a","callback":{"url":"u","body":{ "n" : 1.50, "s":"\u00e9" }}}"#;
    let request: TaskSpec = parse(text.as_bytes()).expect("valid");
    assert_eq!(serde_json::to_string(&request).expect("it encodes"), text);
    let response: TaskSpec = serde_json::from_str(text).expect("valid");
    assert_eq!(serde_json::to_string(&response).expect("it encodes"), text);
}

#[test]
fn a_response_may_have_fields_of_a_newer_node() {
    let text = r#"{"id":"a","new":1,"schedule":{"new":1},"callback":{"new":1},"retry":{"max_attempts":2,"new":1}}"#;
    let definition: TaskSpec = serde_json::from_str(text).expect("tolerated");
    assert!(matches!(definition.retry, Some(RetryRule::Policy(policy)) if policy.max_attempts == Some(2)));
}

#[test]
fn a_patch_writes_only_what_it_changes() {
    let patch = TaskPatch {
        name: Patch::Reset,
        labels: Patch::Set([("a".to_owned(), None)].into()),
        retry: Patch::Set(RetryPreset::Quick.into()),
        ..TaskPatch::default()
    };
    let text = serde_json::to_string(&patch).expect("it encodes");
    assert_eq!(text, r#"{"name":null,"labels":{"a":null},"retry":"quick"}"#);
    assert_eq!(parse(text.as_bytes()), Ok(patch));
}

#[test]
fn the_schema_of_a_patch_allows_null_without_nested_unions() {
    let schema = schemars::schema_for!(TaskPatch);
    let fields = &schema.as_value()["properties"];
    assert_eq!(
        fields["labels"]["additionalProperties"]["type"],
        json!(["string", "null"])
    );
    let retry = json!([{"$ref": "#/$defs/RetryPreset"}, {"$ref": "#/$defs/RetryPatch"}, {"type": "null"}]);
    assert_eq!(fields["retry"]["anyOf"], retry);
    assert_eq!(schema.get("required"), None);
}

#[test]
fn each_variant_keeps_its_name() {
    use crate::health::FindingKind;

    for (name, kind) in FindingKind::ALL {
        assert_eq!(kind.name(), name);
    }
}
