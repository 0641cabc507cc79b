//! Tasks with a fixed delay, mostly on the test clock, which starts at midnight on 1 January 2027.

use hyper::Method;
use serde_json::{Value, json};

use crate::failures::Setup;
use crate::flows::call;
use crate::harness::command::ends;
use crate::harness::node::{Launch, Place};
use crate::harness::sink::Sink;
use crate::jobs::{job, report, report_path, task_with};

fn delayed_job(url: &str, delay: &str) -> Value {
    let mut task = job(url);
    task["schedule"] = json!({"every": delay, "fixed_delay": true});
    task["overdue_after"] = json!("1h");
    task
}

/// The task `t` with a delay of five minutes, at 00:42. Its first job has been running since 00:05.
async fn with_running_job() -> Setup {
    let node = Setup::new().await;
    node.put("tasks/t", delayed_job(&node.sink.url("/accept/"), "5m")).await;
    node.advance("42m");
    node
}

async fn finish_job(node: &Setup) {
    let arrival = node.sink.of("t").pop().expect("a job");
    node.call(Method::POST, report_path(&arrival), json!({"status": "succeeded"}))
        .await;
}

async fn task(node: &Setup) -> Value {
    serde_json::from_str(&node.get("/v1/tasks/t").await).expect("JSON")
}

#[tokio::test(flavor = "multi_thread")]
async fn the_next_job_starts_one_delay_after_the_final_report() {
    let node = with_running_job().await;
    finish_job(&node).await;
    node.advance("299s");
    assert_eq!(node.sink.of("t").len(), 1);
    node.advance("1s");
    assert_eq!(node.sink.of("t").len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_next_due_time_is_never_past_while_a_job_runs() {
    let node = with_running_job().await;
    assert_eq!(task(&node).await["next_due_at"], "2027-01-01T00:47:00.000Z");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_poller_keeps_its_pace_during_an_outage() {
    let node = Setup::new().await;
    node.put("tasks/t", delayed_job(&node.sink.url("/fail/"), "10s")).await;
    node.advance("4m");

    let requests = node.sink.of("t");
    assert!(requests.len() >= 23, "{}", requests.len());
    assert!(requests.iter().all(|request| request.fire == requests[0].fire));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_does_not_know_the_field_keeps_it() {
    let node = with_running_job().await;
    let mut written_back = job(&node.sink.url("/accept/"));
    written_back["schedule"] = json!({"every": "7m"});
    node.put("tasks/t", written_back).await;
    assert_eq!(
        task(&node).await["schedule"],
        json!({"every": "7m", "fixed_delay": true})
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_continues_from_the_exported_due_time() {
    let old = with_running_job().await;
    finish_job(&old).await;
    let new = Setup::new().await;
    new.advance("44m");
    old.import_into(&new);

    let imported = task(&new).await;
    assert_eq!(imported["schedule"], json!({"every": "5m", "fixed_delay": true}));
    assert_eq!(imported["next_due_at"], "2027-01-01T00:47:00.000Z");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_undelete_doubts_only_the_run_that_was_sent() {
    let node = with_running_job().await;
    let place = Place::new();
    std::fs::write(place.path("export"), node.types("export --all", 0, "")).expect("writable");
    node.call(Method::DELETE, "/v1/tasks/t", Value::Null).await;
    node.types(
        &format!(
            "import --undelete {} --include-deleted-by-id",
            place.path("export").display()
        ),
        0,
        "revived",
    );

    assert_eq!(task(&node).await["open_failures"], 1);
    node.advance("5m");
    assert_eq!(node.sink.of("t").len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_chain_continues_in_a_restored_cluster() {
    let place = Place::new();
    let sink = Sink::start().await;
    let node = place.node().start().await;
    call(
        &mut node.client(),
        Method::PUT,
        "/v1/tasks/t",
        delayed_job(&sink.url("/accept/"), "1s"),
    )
    .await;
    task_with(&mut node.client(), "t", "/running/0").await;

    let backup = place.path("backup");
    let data = place.path("restored");
    ends(
        &format!("backup create {} --api {}", backup.display(), node.address()),
        0,
        "",
    );
    node.kill();
    ends(
        &format!("backup restore {} --data {}", backup.display(), data.display()),
        0,
        "",
    );
    std::fs::copy(place.data().join("secret"), data.join("secret")).expect("the secret is copied");

    let node = Launch::new(&data, &place.path("restored.log")).start().await;
    call(&mut node.client(), Method::POST, "/v1/cluster/resume-firing", json!({})).await;
    report(&mut node.client(), &sink.of("t")[0], "succeeded").await;
    let runs = sink.wait_for("t", 2).await;
    assert_ne!(runs[0].fire, runs[1].fire);
}
