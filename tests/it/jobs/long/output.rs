//! The output of jobs: while they run, when they end without a report, and while their failure is open.

use hyper::Method;
use serde_json::{Value, json};

use crate::failures::Setup;
use crate::flows::call;
use crate::harness::eventually;
use crate::harness::node::Place;
use crate::harness::sink::Sink;
use crate::jobs::{job, report_path, task_with};

/// The task `t` on the test clock, whose first job the worker `a` has claimed.
struct Running {
    node: Setup,
    report_path: String,
}

impl Running {
    async fn start() -> Self {
        let node = Setup::new().await;
        let mut task = job(&node.sink.url("/accept/"));
        task["callback"]["headers"] = json!({"authorization": "Bearer hunter22"});
        node.put("tasks/t", task).await;
        node.advance("1s");

        let report_path = report_path(&node.sink.wait_for("t", 1).await[0]).to_owned();
        let running = Self { node, report_path };
        running.post("", json!({"status": "running", "claimant": "a"})).await;
        running
    }

    async fn post(&self, suffix: &str, body: Value) -> String {
        self.node
            .call(Method::POST, &format!("{}{suffix}", self.report_path), body)
            .await
    }

    async fn print(&self, output: &str) {
        let receipt = self.post("/output", json!({"output": output, "claimant": "a"})).await;
        assert_eq!(receipt.trim(), r#"{"kept":true}"#);
    }

    async fn read(&self, resource: &str, pointer: &str) -> String {
        let response: Value =
            serde_json::from_str(&self.node.get(&format!("/v1/tasks/t/{resource}")).await).expect("JSON");
        let text = response.pointer(pointer).and_then(Value::as_str);
        text.unwrap_or_else(|| panic!("{response}")).to_owned()
    }

    async fn live(&self) -> String {
        self.read("output", "/jobs/0/output").await
    }

    async fn stored(&self) -> String {
        self.read("fires", "/fires/0/log/0/report/output").await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn live_output_hides_secrets_that_are_coloured_or_half_written() {
    let job = Running::start().await;
    job.print(&format!("\x1b[31mhunt\x1b[mer22 {}\nkey hunte", job.report_path))
        .await;
    assert_eq!(job.live().await, "*** /v1/reports/***\nkey ***");
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_winning_claimant_writes_output() {
    let job = Running::start().await;
    job.print("mine\n").await;
    job.post("/output", json!({"output": "other\n", "claimant": "b"})).await;
    assert_eq!(job.live().await, "mine\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn long_output_is_cut_and_fails_no_report() {
    let job = Running::start().await;
    let output = "账目\n".repeat(50_000) + "end\n";

    job.post("", json!({"status": "running", "output": output})).await;
    let live = job.live().await;
    assert!(live.starts_with("[earlier output omitted]\n账目\n") && live.ends_with("end\n") && live.len() <= 16 << 10);

    job.post("", json!({"status": "succeeded", "output": output})).await;
    assert_eq!(job.stored().await, live);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_alert_for_a_timeout_quotes_the_last_live_line() {
    let job = Running::start().await;
    job.node.alert(json!({"failed": {}, "overdue": false})).await;
    job.print("waiting for the lock\n").await;
    job.node.advance("2h1m");
    assert_eq!(job.stored().await, "waiting for the lock\n");
    job.node.is_told("waiting for the lock").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cancelled_job_keeps_its_live_output() {
    let job = Running::start().await;
    job.print("batch 2\n").await;
    job.node.types("task cancel-run t", 0, "cancelled");
    assert_eq!(job.stored().await, "batch 2\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_final_report_without_output_keeps_the_live_output() {
    let job = Running::start().await;
    job.print("batch 2\n").await;
    job.post("", json!({"status": "failed", "claimant": "a"})).await;
    assert_eq!(job.stored().await, "batch 2\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_open_failure_outlives_the_history_with_its_output() {
    let node = Setup::new().await;
    let mut task = job(&node.sink.url("/accept/"));
    task["schedule"] = json!({"every": "1m"});
    task["misfire"] = json!({"policy": "all"});
    task["history"] = json!({"max_fires": 4});
    task["callback"]["capture"] = json!("always");
    node.put("tasks/t", task.clone()).await;
    node.advance("1m");

    let first = node.sink.wait_for("t", 1).await.remove(0);
    node.call(
        Method::POST,
        report_path(&first),
        json!({"status": "failed", "output": "trace"}),
    )
    .await;
    task["callback"]["url"] = json!(node.sink.url("/ok/"));
    node.put("tasks/t", task).await;
    node.advance("30m");

    assert!(!node.get("/v1/tasks/t/fires").await.contains(&first.fire));
    let failure = node
        .get(&format!("/v1/tasks/t/fires?open_failure={}", first.fire))
        .await;
    assert!(failure.contains(r#""output":"trace""#), "{failure}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_quota_drops_later_successes_before_an_open_failure() {
    let place = Place::new();
    let sink = Sink::start().await;
    let node = place
        .node()
        .set("groups", 1)
        .set("fire.output_bytes_max", 1 << 20)
        .start()
        .await;
    let client = &mut node.client();
    let output = "x".repeat(16_000);

    for number in 0..70 {
        let id = format!("t{number}");
        call(
            client,
            Method::PUT,
            &format!("/v1/tasks/{id}"),
            job(&sink.url("/accept/")),
        )
        .await;
        let arrival = sink.wait_for(&id, 1).await.remove(0);
        let status = if number == 0 { "failed" } else { "succeeded" };
        call(
            client,
            Method::POST,
            report_path(&arrival),
            json!({"status": status, "output": output}),
        )
        .await;
    }

    eventually("the oldest success loses its output", async || {
        let history = call(client, Method::GET, "/v1/tasks/t1/fires", json!({})).await;
        (!history.to_string().contains(&output)).then_some(())
    })
    .await;
    assert_eq!(
        task_with(client, "t0/fires", "/fires/0/log/0/report/output").await,
        output
    );
}
