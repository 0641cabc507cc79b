//! `capture`, `success_if`, `completion` and `batch`: their checks, patches and stored bytes.

use serde_json::{Value, json};

use super::*;
use crate::stored::{decode_task, encode_task};
use crate::task::testing::task;

fn read(mut callback: Value) -> Result<Definition, Invalid> {
    callback["url"] = "http://h/".into();
    let task = json!({"schedule": {"every": "1h"}, "callback": callback});
    whole(task.to_string().as_bytes(), "default", NOW)
}

fn shown(definition: &Definition) -> Value {
    json!(show::public_spec(definition, |url| url.into()).expect("JSON").callback)
}

fn all() -> Value {
    json!({
        "url": "http://h/", "body": {},
        "capture": "never",
        "success_if": {"pointer": "/a", "in": [0, "x", null]},
        "completion": {"timeout": "2s", "heartbeat": "1s", "rerun": true},
    })
}

#[test]
fn the_fields_are_shown_as_written_and_stored_in_frozen_bytes() {
    let definition = read(all()).expect("valid");
    assert_eq!(shown(&definition), all());
    let task = task("t", definition);
    let bytes = encode_task(&task);
    let sections = b"\x17\x01\x02\x18\x0f\x02/a\x03\x010\x03\"x\"\x04null\x19\x06\xd0\x0f\x01\xe8\x07\x01";
    assert!(bytes.ends_with(sections), "{bytes:x?}");
    assert_eq!(decode_task(&bytes).ok(), Some(task));
}

#[test]
fn a_patch_merges_into_the_fields_and_null_removes_them() {
    let change = |callback: Value| {
        let patch = json!({ "callback": callback }).to_string();
        patched(&read(all()).expect("valid"), &patch, NOW).expect("valid").0
    };
    let changed = shown(&change(
        json!({"success_if": {"in": [true]}, "completion": {"heartbeat": null}}),
    ));
    assert_eq!(changed["success_if"], json!({"pointer": "/a", "in": [true]}));
    assert_eq!(changed["completion"], json!({"timeout": "2s", "rerun": true}));
    assert_eq!(changed["capture"], "never");
    let removed = change(json!({"success_if": null, "completion": null, "capture": null}));
    assert_eq!(removed, read(json!({})).expect("valid"));
}

#[test]
fn a_wrong_value_is_refused_with_its_field() {
    let condition = |pointer: &str, values: Value| json!({"success_if": {"pointer": pointer, "in": values}});
    let job = |timeout: &str, heartbeat: &str| json!({"completion": {"timeout": timeout, "heartbeat": heartbeat}});
    for (callback, field) in [
        (json!({"capture": "all"}), "capture"),
        (json!({"success_if": {"in": [0]}}), "success_if.pointer"),
        (condition("code", json!([0])), "success_if.pointer"),
        (condition("/a~2", json!([0])), "success_if.pointer"),
        (condition("/a~", json!([0])), "success_if.pointer"),
        (condition(&"/".repeat(257), json!([0])), "success_if.pointer"),
        (condition("/a", json!([])), "success_if.in"),
        (condition("/a", json!(vec![0; 33])), "success_if.in"),
        (condition("/a", json!([0, {}])), "success_if.in[1]"),
        (condition("/a", json!(["x".repeat(255)])), "success_if.in[0]"),
        (
            json!({"method": "HEAD", "success_if": all()["success_if"]}),
            "success_if",
        ),
        (json!({"completion": {}}), "completion.timeout"),
        (job("7d1ms", "1s"), "completion.timeout"),
        (job("999ms", "1s"), "completion.timeout"),
        (job("1h", "999ms"), "completion.heartbeat"),
        (job("1h", "1h1ms"), "completion.heartbeat"),
    ] {
        let error = read(callback).expect_err(field).to_string();
        assert!(error.starts_with(&format!("`callback.{field}`")), "{field}: {error}");
    }
    for callback in [
        job("7d", "7d"),
        condition("", json!(vec![0; 32])),
        condition("/~0~1", json!([0])),
    ] {
        read(callback).expect("valid");
    }
}

#[test]
fn a_long_job_cannot_be_at_most_once() {
    let error = patched(&read(all()).expect("valid"), r#"{"delivery":"at_most_once"}"#, NOW).expect_err("a job");
    assert_eq!(error.field(), Some("callback.completion"));
}

#[test]
fn a_batch_is_shown_with_its_maximum_and_stored_in_frozen_bytes() {
    let definition = read(json!({"batch": {}})).expect("valid");
    assert_eq!(shown(&definition)["batch"], json!({"max": 1_000}));
    let task = task("t", definition);
    let bytes = encode_task(&task);
    assert!(bytes.ends_with(b"\x1a\x02\xe8\x07"), "{bytes:x?}");
    assert_eq!(decode_task(&bytes).ok(), Some(task));
}

#[test]
fn a_batch_refuses_what_cannot_share_a_request() {
    let batch = read(json!({"batch": {"max": 2}})).expect("valid");
    for (patch, cause) in [
        (json!({"delivery": "at_most_once"}), "at_most_once"),
        (json!({"callback": {"completion": all()["completion"]}}), "completion"),
        (json!({"callback": {"success_if": all()["success_if"]}}), "success_if"),
        (json!({"callback": {"body_text": "1"}}), "not JSON"),
        (json!({"callback": {"method": "DELETE"}}), "without a body"),
        (json!({"callback": {"batch": {"max": 0}}}), "max"),
        (json!({"callback": {"batch": {"max": 1_001}}}), "max"),
    ] {
        let error = patched(&batch, &patch.to_string(), NOW).expect_err(cause).to_string();
        assert!(error.starts_with("`callback.batch") && error.contains(cause), "{error}");
    }
}
