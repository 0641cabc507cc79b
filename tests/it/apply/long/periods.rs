//! Tests replacing, planning and renaming tasks that have `period`. The test clock starts on 1 January 2027.

use hyper::Method;
use serde_json::{Value, json};
use xcron_types::json::merge::merge;

use crate::apply::Setup;
use crate::harness::client::Client;
use crate::harness::sink::Sink;

const APPLY: &str = "apply --owner o --prune --yes";
const NOBODY: &str = "http://127.0.0.1:9/";

/// Builds a task that processes one day at 01:00 every night, and applies the JSON merge patch `patch` to it.
fn daily(id: &str, url: &str, patch: &Value) -> Value {
    let task = json!({"id": id, "schedule": {"cron": "0 1 * * *"}, "period": {"unit": "day"}, "retry": "none",
        "callback": {"url": url, "template": true}});
    serde_json::from_str(&merge(&task.to_string(), &patch.to_string())).expect("JSON")
}

fn file(tasks: &[Value]) -> String {
    json!({"tasks": tasks}).to_string()
}

/// Builds an apply file with the task `parent`, and a task `child` that depends on it.
fn family(parent: &str, url: &str) -> String {
    file(&[
        daily(parent, url, &json!({})),
        daily("child", url, &json!({"needs": {"tasks": [parent]}})),
    ])
}

impl Setup {
    fn with_family(url: &str) -> Self {
        let setup = Self::new();
        setup.ends(APPLY, &family("parent", url), 0, "2 created");
        setup
    }

    /// Returns whether the task `child` has `period`, and whether it has `needs`.
    async fn child_fields(&self) -> [bool; 2] {
        let child = self
            .node
            .client()
            .tasks()
            .get("child")
            .await
            .expect("it exists")
            .definition;
        [child.period.is_some(), child.needs.is_some()]
    }

    /// Replaces the task `child` with a `PUT` of the fields in `task`, plus a fixed schedule and callback. Returns the
    /// response's body.
    async fn replace_child(&self, mut task: Value) -> String {
        (task["schedule"], task["callback"]) = (json!({"cron": "0 2 * * *"}), json!({"url": NOBODY}));
        let address = self
            .node
            .url()
            .trim_start_matches("http://")
            .parse()
            .expect("an address");
        let mut client = Client::new(address);
        let response = client
            .request(Method::PUT, "/v1/tasks/child?namespace=default", task.to_string())
            .await;
        response.expect("a response").text()
    }
}

#[tokio::test]
async fn a_replace_removes_only_what_it_means_to() {
    let setup = Setup::new();
    for (fields, expected, has_note) in [
        (json!({}), [true, true], true),
        (json!({"needs": {"tasks": ["parent"]}}), [true, true], true),
        (json!({"needs": null}), [true, false], true),
        (json!({"period": {"unit": "day"}}), [true, false], false),
        (json!({"period": null}), [false, false], false),
        (json!({"overlap": "skip"}), [false, false], false),
    ] {
        setup.ends(APPLY, &family("parent", NOBODY), 0, "applied");
        let response = setup.replace_child(fields.clone()).await;
        assert_eq!(setup.child_fields().await, expected, "{fields}: {response}");
        assert_eq!(
            response.contains("keeps its `period`"),
            has_note,
            "{fields}: {response}"
        );
    }
}

#[tokio::test]
async fn the_rust_sdk_reads_and_replaces_without_a_loss() {
    let setup = Setup::with_family("http://127.0.0.1:9/{{period}}");
    let client = setup.node.client();
    let mut child = client.tasks().get("child").await.expect("it exists");
    child.definition.name = Some("edited".to_owned());
    client
        .tasks()
        .put("child", &child.definition)
        .if_match(child.revision)
        .await
        .expect("valid");
    assert_eq!(setup.child_fields().await, [true; 2]);
}

#[tokio::test]
async fn a_rust_replace_without_the_period_fields_removes_them() {
    let setup = Setup::with_family(NOBODY);
    let client = setup.node.client();
    let mut child = client.tasks().get("child").await.expect("it exists").definition;
    child.period = None;
    child.needs = None;
    client.tasks().put("child", &child).await.expect("valid");
    assert_eq!(setup.child_fields().await, [false; 2]);
}

#[tokio::test]
async fn a_file_without_period_removes_it() {
    let setup = Setup::with_family(NOBODY);
    setup.ends(
        APPLY,
        &file(&[daily("child", NOBODY, &json!({"period": null}))]),
        0,
        "1 updated",
    );
    assert_eq!(setup.child_fields().await, [false; 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rename_stops_until_it_repeats_no_period() {
    let (setup, sink) = (Setup::new(), Sink::start().await);
    let named = |id, patch| file(&[daily(id, &sink.url("/ok/?{{period}}"), &patch)]);
    let from = |first| json!({"period": {"first": first}});
    setup.ends(
        APPLY,
        &named("old", from("2026-12-30")),
        0,
        "waiting): 2026-12-30, 2026-12-31.",
    );
    setup.types("clock advance --by 2h", 0, "");
    let repeating = named("new", from("2026-12-30"));
    setup.ends("plan --owner o", &repeating, 0, "apply will stop");
    setup.ends(APPLY, &repeating, 2, "would repeat 2026-12-30, 2026-12-31.");
    let later_today = named("new", json!({"schedule": {"cron": "0 9 * * *"}}));
    setup.ends(APPLY, &later_today, 2, "would repeat 2026-12-31.");

    setup.types("task pause old", 0, "");
    setup.types("clock advance --by 1d", 0, "");
    setup.ends(APPLY, &named("new", from("2027-01-01")), 0, "begins with 2027-01-01");
    setup.types("clock advance --by 1d", 0, "");
    let days: Vec<_> = sink.arrivals().into_iter().map(|arrival| arrival.query).collect();
    assert_eq!(days, ["2026-12-30", "2026-12-31", "2027-01-01", "2027-01-02"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rename_stops_even_if_the_old_task_was_deleted_earlier() {
    let (setup, sink) = (Setup::new(), Sink::start().await);
    let from = |id, first| file(&[daily(id, &sink.url("/ok/"), &json!({"period": {"first": first}}))]);
    setup.ends(APPLY, &from("old", "2026-12-30"), 0, "");
    setup.types("clock advance --by 2h", 0, "");
    setup.types("task delete old", 0, "");
    setup.ends(
        APPLY,
        &from("new", "2026-12-30"),
        2,
        "would repeat 2026-12-30, 2026-12-31.",
    );
    setup.ends(APPLY, &from("new", "2027-01-01"), 0, "1 created");
}

#[test]
fn a_rename_that_hides_a_failed_period_from_a_child_must_be_forced() {
    let setup = Setup::with_family(NOBODY);
    setup.types("clock advance --by 2h", 0, "");
    let renamed = family("renamed", NOBODY);
    setup.ends(APPLY, &renamed, 2, "no longer wait for 2026-12-31");
    setup.ends(
        &format!("{APPLY} --force-rename"),
        &renamed,
        0,
        "leaves unfinished periods behind: 2026-12-31",
    );
}

#[test]
fn a_task_with_another_path_is_no_rename() {
    let setup = Setup::with_family(NOBODY);
    setup.types("clock advance --by 2h", 0, "");
    setup.ends(APPLY, &family("other", "http://127.0.0.1:9/elsewhere"), 0, "1 created");
}

#[test]
fn previews_of_an_hourly_task_list_one_run_for_each_day() {
    let setup = Setup::new();
    let hourly = file(&[daily("t", NOBODY, &json!({"schedule": {"cron": "30 * * * *"}}))]);
    setup.ends(APPLY, &hourly, 0, "runs that appear: 30\n");
    setup.types("clock advance --by 2h", 0, "");
    let explained = setup.types("task update t --name n --dry-run", 0, "2027-01-06");
    assert!(!explained.contains("02:30"), "{explained}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_task_is_corrected_after_its_last_due_time_for_the_period_that_it_still_owes() {
    let (setup, sink) = (Setup::new(), Sink::start().await);
    let ending = json!({"schedule": {"end_at": "2027-01-02T00:00:00Z"}});
    for (path, by) in [("/ok/first", "2h"), ("/ok/before-end", "1d"), ("/ok/after-end", "1h")] {
        setup.ends(APPLY, &file(&[daily("t", &sink.url(path), &ending)]), 0, "applied");
        setup.types(&format!("clock advance --by {by}"), 0, "");
    }
    setup.types("task periods t", 0, "missed");
    setup.types("task run t --period 2027-01-01 --wait", 0, "delivered");
    let paths: Vec<_> = sink.arrivals().into_iter().map(|arrival| arrival.path).collect();
    assert_eq!(paths, ["/ok/first", "/ok/after-end"]);
}

#[test]
fn a_file_whose_parent_is_gone_can_be_applied_again() {
    let setup = Setup::with_family(NOBODY);
    let orphan = file(&[daily("child", NOBODY, &json!({"needs": {"tasks": ["parent"]}}))]);
    setup.ends(APPLY, &orphan, 0, "1 deleted");
    setup.ends(APPLY, &orphan, 0, "no changes");
}

#[test]
fn a_plan_that_deletes_many_tasks_warns_of_a_child_of_the_last_one() {
    let setup = Setup::new();
    let without_period = json!({"period": null});
    let mut tasks: Vec<_> = (0..200)
        .map(|number| daily(&format!("a-{number}"), NOBODY, &without_period))
        .collect();
    tasks.push(daily("parent", NOBODY, &json!({})));
    setup.ends(APPLY, &file(&tasks), 0, "201 created");

    let child = daily("child", NOBODY, &json!({"needs": {"tasks": ["parent"]}}));
    setup.ends("apply --owner other --yes", &file(&[child]), 0, "1 created");

    let remaining = file(&[daily("new", NOBODY, &without_period)]);
    let (_, plan) = setup.with_key("plan --owner o --prune", &remaining, "");
    assert!(plan.contains("task child names the deleted task parent"), "{plan}");
}

#[test]
fn a_rename_leaves_neither_two_tasks_nor_a_gap() {
    let setup = Setup::new();
    let from = |id, first| file(&[daily(id, NOBODY, &json!({"period": {"first": first}}))]);
    setup.ends(APPLY, &from("old", "2026-12-31"), 0, "1 created");
    setup.ends("apply --owner o --yes", &from("new", "2026-12-31"), 2, "both would run");
    setup.ends(
        APPLY,
        &from("new", "2027-01-01"),
        2,
        "no task would run the periods from 2026-12-31",
    );
}

#[test]
fn a_plan_refuses_a_new_child_of_a_skipped_parent() {
    let tasks = [
        daily(
            "parent",
            NOBODY,
            &json!({"schedule": {"end_at": "2026-06-01T00:00:00Z"}}),
        ),
        daily("child", NOBODY, &json!({"needs": {"tasks": ["parent"]}})),
    ];
    Setup::new().ends("plan", &file(&tasks), 2, "needs parent, which has ended");
}

/// Builds an apply file with `tasks`, and the Monday-to-Friday calendar `bank`.
fn file_with_calendar(tasks: &[Value]) -> String {
    json!({"calendars": [{"name": "bank"}], "tasks": tasks}).to_string()
}

#[test]
fn a_plan_sees_that_a_parent_has_ended_before_its_calendar_exists() {
    let ended = json!({"schedule": {"end_at": "2026-06-01T00:00:00Z", "calendar": {"name": "bank"}}});
    let tasks = [
        daily("parent", NOBODY, &ended),
        daily("child", NOBODY, &json!({"needs": {"tasks": ["parent"]}})),
    ];
    Setup::new().ends("plan", &file_with_calendar(&tasks), 2, "needs parent, which has ended");
}

#[test]
fn a_task_that_its_calendar_never_lets_run_is_an_error() {
    let on_saturdays = json!({"schedule": {"cron": "0 1 * * SAT", "calendar": {"name": "bank"}}});
    let file = file_with_calendar(&[daily("clearing", NOBODY, &on_saturdays)]);
    let setup = Setup::new();

    // The first apply creates the calendar. From then on, the plan finds the mistake too.
    setup.ends(APPLY, &file, 2, "no future run on a business day");
    setup.ends("plan", &file, 2, "no future run on a business day");
}

#[test]
fn a_task_with_only_holidays_before_its_end_is_skipped() {
    let weekend = json!({"schedule": {"cron": "0 1 * * SAT", "end_at": "2027-01-03T00:00:00Z",
        "calendar": {"name": "bank"}}});
    let file = file_with_calendar(&[daily("clearing", NOBODY, &weekend)]);
    Setup::new().ends(APPLY, &file, 0, "skipped: its time has passed");
}
