//! The form of a task.

use serde_json::Value;

use super::*;
use crate::task_form;
use crate::visit::Visit;

/// The paths of the values of a schema, down to those that are not objects with named fields.
fn leaves(schemas: &Value, schema: &Value, path: &str, found: &mut Vec<String>) {
    if let Some(name) = schema["$ref"].as_str().and_then(|name| name.rsplit('/').next()) {
        leaves(schemas, &schemas[name], path, found);
    } else if let Some(fields) = schema["properties"].as_object() {
        for (name, field) in fields {
            leaves(schemas, field, format!("{path}.{name}").trim_start_matches('.'), found);
        }
    } else if let Some(kinds) = schema["anyOf"].as_array() {
        for kind in kinds.iter().filter(|kind| kind["type"] != "null") {
            leaves(schemas, kind, path, found);
        }
    } else {
        found.push(path.to_owned());
    }
}

#[tokio::test]
async fn the_form_has_a_field_for_every_value_of_a_definition() {
    let document: Value = serde_json::from_str(include_str!("../../../doc/openapi.json")).expect("JSON");
    let (schemas, mut wanted) = (&document["components"]["schemas"], Vec::new());
    leaves(schemas, &schemas["Definition"], "", &mut wanted);
    let v = Visit::new(Box::new(FakeHost::new(&[])), Request::default()).await;
    let mut paths = task_form::form(&v, &[], false).paths();
    paths.retain(|path| !path.is_empty());
    paths.sort_unstable();
    // An interval and a fixed delay each have a field for `schedule.every`.
    paths.dedup();
    wanted.sort_unstable();
    wanted.dedup();
    assert_eq!(paths, wanted);
}

const NO_LEADER: &str = r#"{"status":503,"code":"unavailable","detail":"no leader"}"#;

#[tokio::test]
async fn an_edit_keeps_its_input_without_a_leader() {
    let host = FakeHost::new(&[("/v1/tasks", 503, NO_LEADER)]);
    let (_, page) = host
        .page("POST", "/tasks/t/edit", "do=save&revision=3&name=typed")
        .await;
    assert!(page.contains(r#"name="name" value="typed""#), "{page}");
    assert!(page.contains(r#"name="revision" value="3""#), "{page}");
}

#[tokio::test]
async fn a_form_whose_page_cannot_be_loaded_can_be_sent_again() {
    let host = FakeHost::new(&[("/v1/tokens", 503, NO_LEADER)]);
    let (_, page) = host.page("POST", "/tokens", "name=typed&scope=read").await;
    assert!(
        page.contains(r#"name="name" value="typed""#) && page.contains("Try again"),
        "{page}"
    );
}

#[tokio::test]
async fn a_field_of_another_kind_of_schedule_is_not_sent() {
    let host = FakeHost::new(&[]);
    host.page(
        "POST",
        "/new",
        "do=create&kind=after&after=5s&cron=@daily&max_runs=3&max_attempts=2",
    )
    .await;
    assert_eq!(host.writes()[0], r#"/v1/tasks {"schedule":{"after":"5s"}}"#);
}
