//! The persistent retry policy in the API, and the fields that a replace keeps for clients that do not know them.

use hyper::Method;
use serde_json::{Value, json};
use xcron_client::{Client, Request};
use xcron_types::json::merge::merge;
use xcron_types::v1::{Retry, RetryPreset, TaskRevision, TaskSpec};

use crate::apply::Setup;

const APPLY: &str = "apply --yes";

/// A one-shot, changed by the merge patch `fields`.
fn task(fields: &Value) -> String {
    let task = json!({"schedule": {"at": "2100-01-01T08:00:00Z"}, "callback": {"url": "http://127.0.0.1:9/"}});
    merge(&task.to_string(), &fields.to_string())
}

fn file(fields: &Value) -> String {
    format!(r#"{{"tasks":[{}]}}"#, merge(&task(fields), r#"{"id":"t"}"#))
}

fn later_fields() -> Value {
    json!({"overdue_after": "10s", "retry": "persistent"})
}

/// A `PUT` that does not say which fields its client knows.
fn put(client: &Client, fields: &Value) -> Request<TaskRevision> {
    client.request(Method::PUT, "/v1/tasks/t").json(task(fields))
}

fn patch_retry(client: &Client, retry: &Value) -> Request<TaskRevision> {
    client
        .request(Method::PATCH, "/v1/tasks/t")
        .json(json!({"retry": retry}).to_string())
}

async fn stored(client: &Client) -> TaskSpec {
    client.tasks().get("t").await.expect("it exists").definition
}

async fn with_later_fields() -> (Setup, Client) {
    let setup = Setup::new();
    let client = setup.node.client().clone();
    put(&client, &later_fields()).await.expect("valid");
    (setup, client)
}

#[tokio::test]
async fn a_response_spells_out_the_persistent_policy() {
    let (_setup, client) = with_later_fields().await;
    let shown: Value = client.tasks().get("t").decode_as().await.expect("it exists");

    let wanted = json!({"persistent": true, "initial_delay": "1s", "factor": 2.0, "max_delay": "6h", "jitter": "20%", "max_age": "3d"});
    assert_eq!(shown["retry"], wanted);
    assert_eq!(json!(Retry::persistent()), wanted);
}

#[tokio::test]
async fn contradictory_retry_fields_are_refused_with_a_valid_example() {
    let (_setup, client) = with_later_fields().await;
    for (mut retry, field) in [
        (json!({"max_attempts": 3}), "max_attempts"),
        (json!({"initial_delay": "1h", "max_age": "1m"}), "max_age"),
        (json!({"initial_delay": "1h", "max_delay": "1m"}), "initial_delay"),
        (json!({"max_delay": "2s"}), "max_delay"),
        (json!({"factor": 1}), "factor"),
    ] {
        put(&client, &json!({"retry": retry}))
            .header("xcron-known-fields", "*")
            .await
            .expect("valid unless it is persistent");

        retry["persistent"] = true.into();
        let error = put(&client, &json!({"retry": retry})).await.expect_err(field);
        let detail = &error.problem().expect("a refusal").detail;
        assert!(detail.starts_with(&format!("`retry.{field}`")), "{detail}");

        let example: Value = serde_json::from_str(&detail[detail.find('{').expect("an example")..]).expect("JSON");
        put(&client, &json!({"retry": example}))
            .await
            .expect("the example is valid");
    }
}

#[tokio::test]
async fn a_patch_switches_to_the_defaults_of_the_other_policy() {
    let (_setup, client) = with_later_fields().await;
    for (patch, wanted) in [
        (json!({"max_age": "1d"}), json!([true, null, "1s", "1d"])),
        (json!({"max_age": null}), json!([true, null, "1s", "3d"])),
        (json!({"max_attempts": 4}), json!([null, 4, "5s", null])),
        (json!({"persistent": true}), json!([true, null, "1s", "3d"])),
        (json!({"persistent": false}), json!([null, 6, "5s", null])),
        (json!("persistent"), json!([true, null, "1s", "3d"])),
        (json!("quick"), json!([null, 3, "1s", null])),
    ] {
        patch_retry(&client, &patch).await.expect("valid");

        let retry = json!(stored(&client).await.retry);
        let found = ["persistent", "max_attempts", "initial_delay", "max_age"].map(|name| &retry[name]);
        assert_eq!(json!(found), wanted, "{patch}");
    }
}

#[tokio::test]
async fn a_replace_keeps_and_names_the_fields_that_its_client_does_not_know() {
    let (_setup, client) = with_later_fields().await;
    let written_back = json!({"delivery": "at_least_once", "retry": {"max_age": "1d"}});
    for (known, wanted) in [
        (None, [true, true]),
        (Some("period, overdue_after"), [false, true]),
        (Some("*"), [false, false]),
    ] {
        put(&client, &later_fields()).await.expect("valid");

        let mut request = put(&client, &written_back);
        if let Some(known) = known {
            request = request.header("xcron-known-fields", known);
        }
        let mut notes = request.await.expect("valid").notes;
        notes.retain(|note| note.starts_with("The task keeps"));
        let notes = notes.concat();

        let task = stored(&client).await;
        assert_eq!(
            [task.overdue_after.is_some(), json!(task.retry)["persistent"] == true],
            wanted,
            "{known:?}"
        );
        assert_eq!(
            ["overdue_after", "retry.persistent"].map(|field| notes.contains(field)),
            wanted,
            "{notes}"
        );
    }
}

#[tokio::test]
async fn a_replace_that_names_another_policy_leaves_the_persistent_one() {
    let (_setup, client) = with_later_fields().await;
    for retry in [json!({"max_attempts": 3}), json!("quick")] {
        put(&client, &later_fields()).await.expect("valid");
        put(&client, &json!({"delivery": "at_least_once", "retry": retry}))
            .await
            .expect("valid");
        assert_eq!(json!(stored(&client).await.retry)["max_attempts"], 3);
    }
}

#[tokio::test]
async fn apply_removes_the_fields_that_its_file_omits() {
    let (setup, client) = with_later_fields().await;
    setup.ends(
        APPLY,
        &file(&json!({"delivery": "at_least_once", "retry": {"max_age": "1d"}})),
        0,
        "1 updated",
    );

    let task = stored(&client).await;
    assert_eq!(task.overdue_after, None);
    assert_eq!(json!(task.retry)["max_attempts"], 6);
}

#[test]
fn a_second_apply_of_a_persistent_task_plans_nothing() {
    let setup = Setup::new();
    for retry in [
        json!(RetryPreset::Persistent),
        json!({"persistent": true, "max_age": "1d"}),
    ] {
        let file = file(&json!({"retry": retry}));
        setup.ends(APPLY, &file, 0, "applied");
        setup.ends("plan --exit-code", &file, 0, "no changes");
    }
}

#[tokio::test]
async fn an_import_restores_the_policy_that_a_flag_has_set() {
    let source = Setup::new();
    source.types(
        "task create --id t --at 2100-01-01T08:00:00Z --to http://127.0.0.1:9/ --retry persistent",
        0,
        "t",
    );
    let lines = source.node.client().export(false).raw().await.expect("exported").body;
    let path = source.place.path("tasks.ndjson");
    std::fs::write(&path, lines).expect("writable");

    let target = Setup::new();
    target.types(&format!("import {}", path.display()), 0, "1");
    assert_eq!(
        stored(target.node.client()).await.retry,
        Some(Retry::persistent().into())
    );
}
