//! `xcron task retry` with selectors, and the warning of `task run` about a waiting run.

use std::collections::{BTreeMap, BTreeSet};

use hyper::Method;
use serde_json::{Value, json};
use xcron_types::json::merge::merge;

use crate::failures::{Setup, daily};
use crate::harness::cluster::Cluster;
use crate::harness::command::{ends, xcron};
use crate::harness::eventually;
use crate::harness::node::Place;
use crate::harness::sink::Sink;

/// A timer with the label `sale=spring`, changed by `patch`. Its first attempt fails, and its second is hours later.
fn timer(sink: &Sink, patch: &Value) -> Value {
    let task = json!({
        "labels": {"sale": "spring"},
        "schedule": {"after": "1s"},
        "callback": {"url": sink.url("/flaky/")},
        "retry": {"max_attempts": 5, "initial_delay": "9h", "max_delay": "9h"},
    });
    serde_json::from_str(&merge(&task.to_string(), &patch.to_string())).expect("JSON")
}

async fn add(setup: &Setup, id: &str, patch: Value) {
    setup.put(&format!("tasks/{id}"), timer(&setup.sink, &patch)).await;
    setup.advance("1m");
}

async fn with_waiting_and_failed_run() -> Setup {
    let setup = Setup::new().await;
    add(&setup, "waiting", json!({})).await;
    add(&setup, "failed", json!({"retry": "none"})).await;
    setup
}

/// Runs the command, checks that it prints `text`, and returns the tasks of the runs that it lists.
#[track_caller]
fn retry(setup: &Setup, flags: &str, text: &str) -> Vec<String> {
    let output = setup.types(&format!("task retry {flags} -o json"), 0, text);
    setup.advance("0s");

    let runs = output
        .lines()
        .map(|line| serde_json::from_str::<Value>(line).expect("JSON"));
    runs.map(|run| run["task"].as_str().expect("an id").to_owned())
        .collect()
}

/// How often the receiver has seen each `webhook-id`.
fn attempts(sink: &Sink) -> Vec<usize> {
    let mut counts = BTreeMap::new();
    for arrival in sink.arrivals() {
        *counts.entry(arrival.fire).or_default() += 1;
    }
    counts.into_values().collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_runs_and_open_failures_are_sent_once_under_their_ids() {
    let setup = with_waiting_and_failed_run().await;
    // A redrive counts its attempts from 1, so the flaky receiver would refuse it.
    setup.types(&format!("task update failed --to {}", setup.sink.url("/ok/")), 0, "");

    retry(&setup, "--label sale=spring", "retrying 2 runs: 1 waiting, 1 failed");
    assert_eq!(attempts(&setup.sink), [2, 2]);

    setup.types("task retry --all", 0, "no failed runs");
    setup.advance("2d");
    assert_eq!(attempts(&setup.sink), [2, 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dry_run_sends_nothing() {
    let setup = with_waiting_and_failed_run().await;

    assert_eq!(retry(&setup, "--all --dry-run", "would retry"), ["failed", "waiting"]);
    assert_eq!(attempts(&setup.sink), [1, 1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn each_selector_narrows_both_kinds_of_run() {
    let setup = with_waiting_and_failed_run().await;
    let other = Sink::start().await;
    let mut patch = json!({"labels": {"sale": "autumn"}, "callback": {"url": other.url("/fail/")}});
    add(&setup, "later-waiting", patch.clone()).await;
    patch["retry"] = json!("none");
    add(&setup, "later-failed", patch).await;

    let select = |flags: &str, text| retry(&setup, &format!("{flags} --dry-run"), text);
    let later = ["later-failed", "later-waiting"];
    assert_eq!(select("--label sale=autumn", ""), later);
    assert_eq!(select(&format!("--target {}", other.url("")), ""), later);
    assert_eq!(
        select("--since 2027-01-01T00:02:00Z", "last failed before --since"),
        later
    );
    assert_eq!(select("--until 2027-01-01T00:02:00Z", ""), ["failed", "waiting"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn many_pages_send_each_run_once_although_the_receiver_still_fails() {
    const EACH: usize = 300;
    let setup = Setup::new().await;
    let task = timer(
        &setup.sink,
        &json!({"callback": {"url": setup.sink.url("/fail/")}, "retry": {"max_attempts": 2}}),
    );

    // The first batch uses up both attempts. Once redriven, its runs fail again, and wait like those of the second.
    for age in ["1d", "1m"] {
        setup
            .call(Method::POST, "/v1/tasks:batch", json!(vec![&task; EACH]))
            .await;
        setup.advance(age);
    }
    assert_eq!(setup.sink.count(), 3 * EACH);

    let tasks = retry(&setup, "--all", "300 waiting, 300 failed");
    assert_eq!(BTreeSet::from_iter(tasks).len(), 2 * EACH);
    assert_eq!(setup.sink.count(), 5 * EACH);
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_and_waiting_periods_are_retried() {
    let setup = Setup::new().await;
    for (id, max_attempts) in [("failed", 1), ("waiting", 5)] {
        let mut task = timer(&setup.sink, &json!({"retry": {"max_attempts": max_attempts}}));
        task["schedule"] = daily();
        task["period"] = json!({"unit": "day"});
        setup.put(&format!("tasks/{id}"), task).await;
    }
    setup.advance("2h");

    assert_eq!(
        retry(&setup, "--all", r#""period":"2026-12-31""#),
        ["failed", "waiting"]
    );
    assert_eq!(attempts(&setup.sink), [2, 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_run_that_a_pause_holds_is_named_and_not_sent() {
    let setup = Setup::new().await;
    add(&setup, "t", json!({})).await;
    setup.types("task pause t", 0, "");

    assert_eq!(setup.types("task retry --all", 4, "1 run of t: held by a pause"), "");
    setup.advance("1m");
    assert_eq!(attempts(&setup.sink), [1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn work_in_doubt_is_retried_only_on_request() {
    let setup = Setup::new().await;
    for (id, rerun) in [("failed", false), ("waiting", true)] {
        let completion = json!({"timeout": "1h", "heartbeat": "1m", "rerun": rerun});
        let callback = json!({"url": setup.sink.url("/accept/"), "completion": completion});
        setup
            .put(
                &format!("tasks/{id}"),
                timer(&setup.sink, &json!({"callback": callback})),
            )
            .await;
    }
    setup
        .call(Method::POST, "/v1/clock/advance", json!({"by": "1s", "wait": "1ms"}))
        .await;
    eventually("both jobs are in doubt", async || {
        setup
            .call(Method::POST, "/v1/clock/advance", json!({"by": "1m", "wait": "1ms"}))
            .await;
        let tasks = [
            setup.get("/v1/tasks/failed").await,
            setup.get("/v1/tasks/waiting").await,
        ];
        tasks.iter().all(|task| task.contains("heartbeat_lost")).then_some(())
    })
    .await;

    assert_eq!(
        setup.types("task retry --all", 4, "2 runs of failed, waiting: in doubt"),
        ""
    );
    setup.types("task retry --all --in-doubt", 0, "1 waiting, 1 failed");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_teams_token_retries_only_its_own_namespace() {
    let place = Place::new();
    let node = place.node().set("groups", 2).start().await;
    let sink = Sink::start().await;
    let api = node.address().to_string();
    for name in ["shop", "bank"] {
        let path = format!("/v1/tasks/{name}-order?namespace={name}");
        let task = timer(&sink, &json!({})).to_string();
        node.client()
            .request(Method::PUT, &path, task)
            .await
            .expect("a response");

        let dry_run = format!("task retry --all --dry-run --namespace {name} --api {api}");
        eventually("a waiting run", async || {
            ends(&dry_run, 0, "").contains(name).then_some(())
        })
        .await;
    }

    let retry_as = |scope: &str| {
        let token = ends(
            &format!("token create {scope} --scope {scope} --namespace shop --api {api}"),
            0,
            "",
        );
        xcron(
            &format!("task retry --all --api {api}"),
            &[("XCRON_TOKEN", token.trim())],
        )
    };
    assert_eq!(retry_as("read").0, 6);
    let (code, output, errors) = retry_as("write");
    assert!(
        code == 0 && output.contains("shop-order") && !output.contains("bank"),
        "{output}{errors}"
    );
    sink.wait_for_count(3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_a_majority_does_not_report_that_nothing_is_unfinished() {
    let mut cluster = Cluster::start(3).await;
    cluster.at_rest().await;
    let api = cluster.apis()[0];
    cluster.kill(1);
    cluster.kill(2);

    assert_eq!(
        ends(&format!("task retry --all --api {api}"), 5, "groups did not respond"),
        ""
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_redrive_by_filter_still_leaves_waiting_runs_alone() {
    let setup = with_waiting_and_failed_run().await;

    let selection = json!({"since": "2027-01-01T00:00:00Z"});
    let response = setup.call(Method::POST, "/v1/fires:redrive", selection).await;
    assert!(response.contains(r#""task":"failed""#), "{response}");
    setup.advance("1m");
    assert_eq!(["failed", "waiting"].map(|id| setup.sink.of(id).len()), [2, 1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_or_contradictory_selection_is_refused() {
    let setup = Setup::new().await;

    setup.types("task retry", 2, "--all");
    setup.types("task retry t --all", 2, "cannot be used with");
    setup.types("task retry --label a=b --wait", 2, "cannot be used with");
    setup.types("task retry --since 1h --until 2h", 2, "`since` must be before `until`");
    let response = setup.call(Method::POST, "/v1/fires:retry", json!({})).await;
    assert!(response.contains("select runs with"), "{response}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_manual_run_warns_only_beside_a_waiting_run() {
    let setup = with_waiting_and_failed_run().await;

    let response = setup.call(Method::POST, "/v1/tasks/failed/run", json!({})).await;
    assert_eq!(response.trim(), r#"{"id":"failed","revision":1}"#);

    setup.types(&format!("task update waiting --to {}", setup.sink.url("/ok/")), 0, "");
    for tasks in ["waiting", "waiting --wait", "--prefix waiting --yes"] {
        setup.types(&format!("task run {tasks}"), 0, "a second run");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_health_report_and_alerts_suggest_one_command_for_many_runs() {
    const COMMAND: &str = "xcron task retry --all --dry-run";
    let setup = Setup::new().await;
    setup.alert(Value::Null).await;
    let task = timer(&setup.sink, &json!({"overdue_after": "10s"}));
    setup.call(Method::POST, "/v1/tasks:batch", json!(vec![task; 25])).await;
    setup.advance("5m");

    let report = setup.get("/v1/health").await;
    assert!(report.contains(COMMAND), "{report}");
    setup.is_told(COMMAND).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retry_names_the_paused_flow_that_holds_its_runs() {
    let setup = Setup::new().await;
    add(&setup, "waiting", json!({"flow": "shop"})).await;
    setup.types("flow pause shop", 0, "");

    for command in ["task retry --all --dry-run", "task retry waiting"] {
        setup.types(command, 0, "xcron flow resume shop");
    }
}
