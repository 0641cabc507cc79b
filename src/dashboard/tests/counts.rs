//! Which entries the pages count, and which filters they leave to the API.

use serde_json::json;

use super::runs::{AT, task};
use super::*;

#[tokio::test]
async fn the_api_filters_open_failures_by_task() {
    let host = FakeHost::new(&[
        ("task=t", 200, &failed_page(1, "null")),
        ("/v1/fires", 200, &failed_page(0, "null")),
    ]);
    let (_, page) = host.page("GET", "/failed?task=t", "").await;
    assert!(page.contains(r#"value="t f""#), "{page}");
}

#[tokio::test]
async fn a_failure_stays_open_while_it_is_being_retried() {
    let failures = failed_page(1, "null").replace(r#""sent""#, r#""redriving":true,"sent""#);
    let (_, page) = FakeHost::new(&[("/v1/fires", 200, &failures)])
        .page("GET", "/failed", "")
        .await;
    assert!(
        page.contains("Being retried") && !page.contains(r#"name="fire""#),
        "{page}"
    );
}

#[tokio::test]
async fn the_upcoming_runs_include_a_schedule_that_is_running() {
    let running = json!({"tasks": [task()], "next_page_token": null}).to_string();
    let (_, page) = FakeHost::new(&[("health=running", 200, &running), NO_TASKS])
        .page("GET", "/", "")
        .await;

    let (_, upcoming) = page.split_once("Upcoming").expect("a heading");
    assert!(upcoming.contains(r#"href="/tasks/t""#), "{upcoming}");
}

/// During an outage, such a list reads every retrying timer.
#[tokio::test]
async fn the_overview_does_not_search_the_retrying_tasks() {
    let host = FakeHost::new(&[NO_TASKS]);
    host.page("GET", "/", "").await;

    let requests = host.requests.lock().expect("not poisoned");
    let uris: Vec<_> = requests.iter().map(|request| request.uri().to_string()).collect();
    assert!(uris.iter().any(|uri| uri.contains("health=running")), "{uris:?}");
    assert!(uris.iter().all(|uri| !uri.contains("health=retrying")), "{uris:?}");
}

#[tokio::test]
async fn a_target_counts_retrying_runs_among_its_errors() {
    let run = json!({
        "task": "t", "namespace": "shop", "status": "retrying", "reason": "http_503", "fire_id": "f",
        "trigger": "schedule", "dues": 1, "attempts": 2, "due_at": AT,
    });
    let mut other = run.clone();
    other["fire_id"] = "g".into();
    let host = FakeHost::new(&[
        ("/v1/flows/", 200, r#"{"name":"http://h"}"#),
        ("status=retrying", 200, &json!({"runs": [run, other]}).to_string()),
        ("/v1/runs", 200, r#"{"runs":[]}"#),
    ]);

    let (_, page) = host.page("GET", "/flows/target?target=http://h", "").await;
    for part in ["<b>2</b> retrying", r#"<rect class="warn""#, "HTTP 503"] {
        assert!(page.contains(part), "{part}: {page}");
    }
}

#[tokio::test]
async fn a_search_that_has_stopped_early_says_so() {
    let stopped = r#"{"tasks":[],"next_page_token":"rest"}"#;
    let host = FakeHost::new(&[("kind=periodic", 200, stopped), NO_TASKS]);
    let (_, page) = host.page("GET", "/search?q=two+words", "").await;
    assert!(
        page.contains("page_token=rest") && !page.contains("No matching tasks"),
        "{page}"
    );
}
