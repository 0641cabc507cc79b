//! Tasks whose periods are hours. `core/features/periods/tests/long/year.rs` simulates a year of them.

use hyper::Method;
use serde_json::{Value, json};

use super::says;
use crate::failures::Setup;
use crate::flows::call;
use crate::harness::eventually;
use crate::harness::node::Place;
use crate::harness::sink::Sink;

fn hourly(zone: &str) -> Value {
    json!({"schedule": {"cron": "0 * * * *", "timezone": zone}, "period": {"unit": "hour"}})
}

/// In Kolkata, the hours from 05:00 and 06:00 on 1 January have failed, and the receiver works again.
async fn with_failed_hours() -> Setup {
    let setup = Setup::new().await;
    setup.define("load", "/fail/", hourly("Asia/Kolkata")).await;
    setup.advance("100m");
    setup.define("load", "/ok/", hourly("Asia/Kolkata")).await;
    setup
}

#[tokio::test(flavor = "multi_thread")]
async fn a_day_starts_once_its_last_hour_is_closed() {
    let setup = Setup::new().await;
    setup.define("load", "/fail/", hourly("UTC")).await;
    let schedule = json!({"cron": "0 0 * * *", "timezone": "Atlantic/Cape_Verde"});
    let report = json!({"schedule": schedule, "needs": {"tasks": ["load"]}});
    setup.define("report", "/ok/", report).await;

    // In Cape Verde, 31 December ends at 01:00 UTC.
    setup.advance("90m");
    setup.types("task periods report", 0, "for task load, period 2027-01-01T00Z");
    setup.types("task resolve load --period 2027-01-01T00Z --note done", 0, "resolved");
    setup.advance("0s");
    assert_eq!(setup.days("report"), ["2026-12-31"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_hour_is_retried_by_its_local_time_and_offset() {
    let setup = with_failed_hours().await;
    setup.types("task retry load --period 2027-01-01T06:00", 2, "with Z or its offset");
    setup.types("task retry load --period 2027-01-01T06+05:30 --wait", 0, "delivered");
    assert_eq!(setup.states("load").await, ["succeeded", "failed"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backfill_runs_the_hours_that_begin_in_its_range() {
    let setup = with_failed_hours().await;
    setup.types(
        "task backfill load --from 2027-01-01T05:00+05:30 --to 2027-01-01T06:00+05:30",
        0,
        "",
    );
    setup.advance("0s");
    assert_eq!(setup.states("load").await, ["failed", "succeeded"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_list_from_a_date_begins_with_its_last_local_hour() {
    let setup = Setup::new().await;
    setup.define("load", "/ok/", hourly("Atlantic/Cape_Verde")).await;
    setup.advance("2h");
    let listed = setup.types("task periods load --until 2026-12-31 -o id", 0, "");
    assert_eq!(listed.trim(), "2027-01-01T00Z");
}

#[tokio::test(flavor = "multi_thread")]
async fn hours_that_came_due_since_the_export_are_in_doubt() {
    let (old, new) = (Setup::new().await, Setup::new().await);
    old.define("load", "/ok/", hourly("Europe/Berlin")).await;
    old.advance("90m");
    new.advance("150m");
    old.import_into(&new);
    new.advance("1h");
    assert_eq!(new.states("load").await, ["succeeded", "failed", "succeeded"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_renamed_task_must_begin_after_the_last_closed_hour() {
    let setup = Setup::new().await;
    let from = |first: &str| {
        let mut task = hourly("Europe/Berlin");
        task["period"]["first"] = json!(first);
        task
    };
    setup.applies(&[("old", from("2027-01-01T01+01:00"))], 0, "");
    setup.advance("150m");
    setup.types("task pause old", 0, "");

    setup.applies(
        &[("new", from("2027-01-01T02+01:00"))],
        2,
        "would repeat 2027-01-01T01Z",
    );
    setup.applies(&[("new", from("2027-01-01T03+01:00"))], 0, "");
}

#[tokio::test(flavor = "multi_thread")]
async fn hours_are_accepted_during_an_upgrade() {
    let place = Place::new();
    let node = place.node().argument("--allow-downgrade").start().await;
    let mut task = hourly("UTC");
    task["callback"] = json!({"url": "http://127.0.0.1:9/"});

    let reply = node
        .client()
        .request(Method::PUT, "/v1/tasks/t", task.to_string())
        .await;
    says(&reply.expect("a response").text(), r#""revision":1"#);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_day_hears_from_its_parent_during_an_upgrade() {
    let (place, sink) = (Place::new(), Sink::start().await);
    let node = place.node().argument("--allow-downgrade").start().await;
    let callback = json!({"url": sink.url("/ok/")});
    let mut task = json!({"schedule": {"every": "1s"}, "period": {"unit": "day"}, "callback": callback});
    call(&mut node.client(), Method::PUT, "/v1/tasks/parent", task.clone()).await;
    task["needs"] = json!({"tasks": ["parent"]});
    call(&mut node.client(), Method::PUT, "/v1/tasks/child", task).await;

    eventually("the child has run", async || sink.of("child").pop()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_task_page_lists_the_hours_of_a_day_in_local_time() {
    let page = with_failed_hours().await.get("/tasks/load").await;
    for part in ["month=2027-01-01#hours", "2026-12-31T23Z: Failed", "06:00</a>"] {
        says(&page, part);
    }
}
