//! The test clock, through the Rust SDK's fixture.

use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::{Request, Response};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use xcron_cli::receiver::{Receive, serve};
use xcron_client::{JobHeaders, Receiver, Reporter, TestNode};
use xcron_types::clock::{AdvanceRequest, ClockAttempt};
use xcron_types::flows::{FlowLimits, PauseFlow};
use xcron_types::signature::SigningSecret;
use xcron_types::v1::TaskSpec;

use crate::harness::client::Client;
use crate::harness::command::{captured, ends};
use crate::harness::node::Place;
use crate::harness::sink::Sink;
use crate::harness::{PATIENCE, eventually, wall_ms};

const HOUR: Duration = Duration::from_hours(1);
const NOBODY: &str = "http://127.0.0.1:9/";

/// The time at which the clock of [`start`] begins: midnight UTC on 1 January 2027.
pub const START_SECS: u64 = 1_798_761_600;

pub fn start() -> TestNode {
    let now = xcron_types::json::Timestamp::from_millis(START_SECS * 1_000);
    let mut xcron = Command::new(env!("CARGO_BIN_EXE_xcron"));
    xcron.stderr(captured());
    TestNode::start_with(xcron, now).expect("it starts")
}

pub fn client_of(node: &TestNode) -> Client {
    Client::new(node.url().trim_start_matches("http://").parse().expect("an address"))
}

async fn create(node: &TestNode, task: Value) {
    let request = node.client().tasks().create(&TaskSpec::default());
    request.json(task.to_string()).await.expect("valid");
}

#[tokio::test]
async fn a_file_is_applied_with_its_variables() {
    let (node, file) = (start(), tempfile::NamedTempFile::with_suffix(".yaml").expect("a file"));
    std::fs::write(
        &file,
        "tasks: [{id: a, schedule: {manual: true}, callback: {url: '${SHOP}'}}]",
    )
    .expect("room");
    assert!(
        node.apply(&file, &[])
            .is_err_and(|error| error.to_string().contains("SHOP"))
    );
    node.apply(&file, &[("SHOP", node.url())]).expect("it is valid");
    assert!(node.client().tasks().get("a").await.is_ok());
}

/// Such as `a 01T00:30:00`.
fn told(attempts: xcron_client::Result<Vec<ClockAttempt>>) -> Vec<String> {
    let attempts = attempts.expect("it advances").into_iter();
    attempts
        .map(|attempt| format!("{} {}", attempt.task, &attempt.at.to_string()[8..19]))
        .collect()
}

async fn reasons(node: &TestNode, id: &str) -> Vec<String> {
    let outcomes = node.client().tasks().get(id).await.expect("it exists").outcomes;
    outcomes
        .iter()
        .map(|outcome| json!(outcome)["reason"].as_str().unwrap_or_default().to_owned())
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn callbacks_and_retries_come_in_the_order_of_time() {
    let (node, sink) = (start(), Sink::start().await);
    let retry = json!({"max_attempts": 3, "initial_delay": "20m", "max_delay": "1h", "factor": 2, "jitter": "0%"});
    create(
        &node,
        json!({"id": "a", "schedule": {"every": "30m"}, "callback": {"url": sink.url("/ok/x")}}),
    )
    .await;
    create(
        &node,
        json!({"id": "b", "schedule": {"after": "5m"}, "callback": {"url": NOBODY}, "retry": retry}),
    )
    .await;
    assert_eq!(
        told(node.advance(HOUR).await),
        ["b 01T00:05:00", "b 01T00:25:00", "a 01T00:30:00", "a 01T01:00:00"]
    );
    assert_eq!(told(node.advance(HOUR / 4).await), ["b 01T01:05:00"]);
    assert_eq!(
        node.client().clock().await.expect("a reading").now.to_string(),
        "2027-01-01T01:15:00.000Z"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn neither_a_rate_nor_a_paused_flow_holds_the_clock() {
    let (node, sink) = (start(), Sink::start().await);
    let limits = FlowLimits {
        rate: Some("1/d".to_owned()),
        concurrency: None,
    };
    node.client().put_flow("slow", &limits).await.expect("valid");
    node.client()
        .pause_flow("held", &PauseFlow::default())
        .await
        .expect("valid");
    for flow in ["slow", "held"] {
        create(
            &node,
            json!({"id": flow, "flow": flow, "schedule": {"every": "1h"}, "callback": {"url": sink.url("/ok/x")}}),
        )
        .await;
    }
    assert_eq!(
        told(node.advance(2 * HOUR).await),
        ["slow 01T01:00:00", "slow 01T02:00:00"]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_test_node_ends_beside_a_hanging_handler() {
    let (node, sink) = (start(), Sink::start().await);
    let task = json!({"id": "t", "schedule": {"after": "9h"}, "callback": {"url": sink.url("/hang/")}});
    create(&node, task).await;
    ends(&format!("task run t --api {}", node.url()), 0, "");
    eventually("the request", async || sink.of("t").pop()).await;

    let ended = tokio::time::timeout(PATIENCE, tokio::task::spawn_blocking(|| drop(node))).await;
    assert!(ended.is_ok(), "the node waits for the handler");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_id_is_free_after_its_retention() {
    let node = start();
    let order = json!({"id": "order", "schedule": {"after": "30m"}, "callback": {"url": NOBODY}});
    create(&node, order.clone()).await;
    assert_eq!(
        json!(node.client().tasks().delete("order").await.expect("it exists").fired),
        "no"
    );
    assert_eq!(told(node.advance(25 * HOUR).await), [""; 0]);
    create(&node, order).await;
}

/// Verifies each callback by the real clock, and runs it as a long job unless its path is `/silent`.
struct Jobs(Receiver, Reporter);

impl Receive for Jobs {
    async fn receive(&self, request: Request<Incoming>) -> Result<Response<Full<Bytes>>, &'static str> {
        let (head, body) = request.into_parts();
        let (body, now) = (
            body.collect().await.map_err(|_| "no body")?.to_bytes(),
            SystemTime::UNIX_EPOCH + Duration::from_millis(wall_ms()),
        );
        let start = async |_| {
            let (job, reporter) = (JobHeaders::parse(&head.headers)?, self.1.clone());
            let delay = if head.uri.path() == "/stuck" {
                HOUR
            } else {
                Duration::from_millis(200)
            };
            let work = async move {
                tokio::time::sleep(delay).await;
                Ok::<_, String>("cleared".to_owned())
            };
            if head.uri.path() != "/silent" {
                tokio::spawn(async move { reporter.run(&job, work).await });
            }
            Ok::<_, xcron_client::Error>(())
        };
        let status = self.0.receive(&head.headers, body, now, start).await.status();
        Response::builder()
            .status(if status.is_success() { 202 } else { status.as_u16() })
            .body(Full::default())
            .map_err(|_| "no response")
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_signed_job_holds_the_clock_until_it_reports_or_the_wait_is_over() {
    let (node, listener) = (start(), TcpListener::bind("127.0.0.1:0").await.expect("a free port"));
    let secrets = node.client().get_secret("jobs").await.expect("a secret").secrets;
    let receiver = Receiver::new(secrets.iter().filter_map(|text| SigningSecret::parse(text)));
    let url = format!("http://{}", listener.local_addr().expect("bound"));
    tokio::spawn(serve(
        listener,
        Arc::new(Jobs(receiver, Reporter::new([node.url()]).expect("an origin"))),
    ));
    for (id, wait, reason) in [("reports", "2m", "job_succeeded"), ("silent", "0s", "job_timeout")] {
        let callback = json!({"url": format!("{url}/{id}"), "sign_with": "jobs", "completion": {"timeout": "10m"}});
        create(
            &node,
            json!({"id": id, "schedule": {"after": "5m"}, "callback": callback}),
        )
        .await;
        let advance = AdvanceRequest {
            by: Some(HOUR.into()),
            to: None,
            wait: wait.parse().ok(),
        };
        assert_eq!(
            node.advance_with(&advance).await.expect("it advances")[0].status,
            Some(202)
        );
        assert_eq!(reasons(&node, id).await, [reason]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_of_the_sdk_is_lost_after_a_minute_of_silence_unless_its_task_allows_more() {
    let (node, listener) = (start(), TcpListener::bind("127.0.0.1:0").await.expect("a free port"));
    let url = format!("http://{}/stuck", listener.local_addr().expect("bound"));
    let secrets = node.client().get_secret(&url).await.expect("a secret").secrets;
    let receiver = Receiver::new(secrets.iter().filter_map(|text| SigningSecret::parse(text)));
    let reporter = Reporter::new([node.url()]).expect("an origin");
    tokio::spawn(serve(listener, Arc::new(Jobs(receiver, reporter))));

    for (id, heartbeat) in [("declared", None), ("stated", Some("2h"))] {
        let callback = json!({"url": url, "completion": {"timeout": "3h", "heartbeat": heartbeat}});
        create(
            &node,
            json!({"id": id, "schedule": {"after": "0s"}, "callback": callback}),
        )
        .await;
        let has_reported = async || node.client().tasks().get(id).await.ok()?.running.first()?.heartbeat_at;
        eventually("the job reports", has_reported).await;
    }

    let advance = AdvanceRequest {
        by: Some(HOUR.into()),
        to: None,
        wait: "0s".parse().ok(),
    };
    node.advance_with(&advance).await.expect("it advances");
    assert_eq!(reasons(&node, "declared").await, ["heartbeat_lost"]);
    assert!(reasons(&node, "stated").await.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_test_clock_moves_and_only_forwards() {
    let (node, place) = (start(), Place::new());
    ends(
        &format!("clock advance --to 2026-01-01T00:00:00Z --api {}", node.url()),
        2,
        "never goes back",
    );
    let real = place.node().set("groups", 1).start().await;
    ends(
        &format!("clock advance --by 1h --api {}", real.address()),
        4,
        "xcron dev --clock",
    );
}
