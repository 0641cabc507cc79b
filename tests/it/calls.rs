//! The calls of `/v1` that work with the fires of tasks, on three nodes: each call goes to another node than the one before.

mod releases;

use std::cell::Cell;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::future::select_all;
use hyper::{Method, StatusCode};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

use crate::harness::cluster::Cluster;
use crate::harness::eventually;
use crate::harness::sink::Sink;

/// A cluster whose nodes take turns.
struct Api {
    cluster: Cluster,
    calls: Cell<usize>,
}

impl Api {
    async fn call(&self, method: Method, path: &str, body: &str) -> (StatusCode, Value) {
        self.calls.set(self.calls.get() + 1);
        let mut client = self.cluster.client(self.calls.get() % self.cluster.len());
        let reply = client.request(method, path, body.to_owned()).await.expect("it answers");
        (reply.status, serde_json::from_slice(&reply.body).unwrap_or_default())
    }

    async fn post(&self, path: &str, body: Value) -> Value {
        let (status, answer) = self.call(Method::POST, path, &body.to_string()).await;
        assert!(status.is_success(), "{path} {body}: {status} {answer}");
        answer
    }

    async fn get(&self, path: &str) -> Value {
        let (status, answer) = self.call(Method::GET, path, "").await;
        assert_eq!(status, StatusCode::OK, "{path}: {answer}");
        answer
    }

    /// Reads until `is_there`.
    async fn until(&self, path: &str, is_there: impl Fn(&Value) -> bool) -> Value {
        eventually(path, async || {
            let answer = self.get(path).await;
            is_there(&answer).then_some(answer)
        })
        .await
    }
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn every_node_takes_the_calls_on_fires() {
        let sink = Sink::start().await;
        let api = Api {
            cluster: Cluster::start(3).await,
            calls: Cell::new(0),
        };
        failed_fires(&api, &sink).await;
        the_past_and_the_next_due(&api, &sink).await;
        many_at_once(&api, &sink).await;
        plans(&api, &sink).await;
        results_and_flows(&api, &sink).await;
        a_repeated_create_and_its_event(&api, &sink).await;
        api.cluster.terminate().await;
    }
}

/// `GET /v1/fires`, `POST /v1/fires:redrive`, `/fires` and `/explain`.
async fn failed_fires(api: &Api, sink: &Sink) {
    let callback = json!({"url": sink.url("/fail/once")});
    api.post(
        "/v1/tasks",
        json!({"id": "broken", "labels": {"team": "a"}, "schedule": {"after": "0s"}, "retry": "none", "callback": callback}),
    )
    .await;
    let failed = api
        .until("/v1/fires?verdict=failed&label=team=a", |page| {
            page["fires"][0]["task"] == "broken"
        })
        .await;
    let fire = failed["fires"][0]["fire_id"].clone();
    let order = json!({"fires": [{"task": "broken", "fire_id": fire}]});
    let sent = api.post("/v1/fires:redrive", order).await;
    assert_eq!(sent["redriven"], 1, "{sent}");
    let arrivals = sink.wait_for("broken", 2).await;
    assert_eq!(json!([arrivals[0].fire, arrivals[1].fire]), json!([fire, fire]));
    let history = api
        .until("/v1/tasks/broken/fires", |page| page["fires"][1].is_object())
        .await;
    assert_eq!(
        (
            &history["fires"][0]["trigger"],
            &history["fires"][1]["log"][0]["reason"]
        ),
        (&json!("redrive"), &json!("http_500"))
    );
    let [newer, older] = [0, 1].map(|at| {
        history["fires"][at]["log"][0]["log_index"]
            .as_u64()
            .expect("a position")
    });
    assert!(0 < older && older < newer, "{history}");
    let due = history["fires"][1]["due_at"].as_str().expect("an instant");
    let told = api.get(&format!("/v1/tasks/broken/explain?due={due}")).await;
    assert!(
        told["text"].to_string().contains(&format!("at log position {older}.")),
        "{told}"
    );
    let told = api.get("/v1/tasks/broken/explain").await;
    assert!(told["text"].to_string().contains("failed at"), "{told}");
}

/// `/backfill` and `/skip-next`.
async fn the_past_and_the_next_due(api: &Api, sink: &Sink) {
    let task = json!({"id": "daily", "schedule": {"cron": "0 1 * * *"}, "callback": {"url": sink.url("/ok/daily")}});
    api.post("/v1/tasks", task).await;
    let span = json!({"from": "2026-01-01T00:00:00Z", "to": "2026-01-04T00:00:00Z"});
    let answer = api.post("/v1/tasks/daily/backfill", span).await;
    assert_eq!(answer["fires"], 3, "{answer}");
    let arrivals = sink.wait_for("daily", 3).await;
    assert!(
        arrivals
            .iter()
            .all(|arrival| arrival.headers["xcron-trigger"] == "backfill")
    );
    let before = api.get("/v1/tasks/daily").await["next_due_at"].clone();
    api.post("/v1/tasks/daily/skip-next", json!({})).await;
    let after = api.get("/v1/tasks/daily").await["next_due_at"].clone();
    assert!(after.as_str() > before.as_str(), "{before} {after}");
    let told = api
        .get(&format!(
            "/v1/tasks/daily/explain?due={}",
            before.as_str().expect("an instant")
        ))
        .await;
    assert!(told["text"][0].to_string().contains("at a client's request"), "{told}");
}

/// `POST /v1/tasks:batch` and `/v1/tasks:bulk` with its operation.
async fn many_at_once(api: &Api, sink: &Sink) {
    let far = |number: usize| json!({"id": format!("far-{number}"), "schedule": {"after": "1d"}, "callback": {"url": sink.url("/ok/far")}});
    let all: Vec<Value> = (0..20).map(far).collect();
    let created = api.post("/v1/tasks:batch", json!(all)).await;
    assert_eq!(created["results"].as_array().map(Vec::len), Some(20), "{created}");
    let filter = json!({"id_prefix": "far-"});
    let preview = api
        .post(
            "/v1/tasks:bulk",
            json!({"filter": filter, "action": "pause", "dry_run": true}),
        )
        .await;
    assert_eq!(preview["count"], 20, "{preview}");
    let order = json!({"filter": filter, "action": "pause", "note": "audit", "confirm": preview["confirm"]});
    let mut client = api.cluster.client(0);
    let begun = client
        .request(Method::POST, "/v1/tasks:bulk", order.to_string())
        .await
        .expect("it answers");
    let begun: Value = serde_json::from_slice(&begun.body).expect("JSON");
    let path = format!("/v1/operations/{}", begun["id"].as_str().expect("an id"));
    eventually("the end of the operation", async || {
        let reply = api
            .cluster
            .client(1)
            .request(Method::GET, &path, "")
            .await
            .expect("it answers");
        let operation: Value = serde_json::from_slice(&reply.body).expect("JSON");
        (operation["status"] == "done" && operation["done"] == 20).then_some(())
    })
    .await;

    // Another node finds the operation, and starts no second one.
    let repeated = crate::flows::call(&mut api.cluster.client(2), Method::POST, "/v1/tasks:bulk", order).await;
    assert_eq!((&repeated["id"], &repeated["done"]), (&begun["id"], &json!(20)));

    let paused = api.get("/v1/tasks?status=paused&page_size=100").await;
    assert_eq!(paused["tasks"].as_array().map(Vec::len), Some(20));
    assert_eq!(paused["tasks"][0]["paused"]["note"], "audit", "{paused}");
}

/// `POST /v1/schedules:preview`, `?dry_run=true` and `GET /v1/forecast`.
async fn plans(api: &Api, sink: &Sink) {
    let preview = api
        .post(
            "/v1/schedules:preview",
            json!({"schedule": {"cron": "0 8 * * MON"}, "count": 2}),
        )
        .await;
    assert_eq!(preview["next"].as_array().map(Vec::len), Some(2), "{preview}");
    let task = json!({"id": "never", "schedule": {"every": "1h"}, "callback": {"url": sink.url("/ok/never")}});
    api.post("/v1/tasks?dry_run=true", task).await;
    assert_eq!(
        api.call(Method::GET, "/v1/tasks/never", "").await.0,
        StatusCode::NOT_FOUND
    );
    let hourly = json!({"id": "hourly", "schedule": {"every": "1h"}, "callback": {"url": sink.url("/ok/hourly")}});
    api.post("/v1/tasks", hourly).await;
    let forecast = api.get("/v1/forecast").await;
    assert!(forecast["fires"].as_u64() >= Some(23), "{}", forecast["fires"]);
}

/// `callback.on_result`, `flow`, and an answer that ends the task.
async fn results_and_flows(api: &Api, sink: &Sink) {
    let callback =
        json!({"url": sink.url("/ok/paid"), "on_result": {"url": sink.url("/ok/told"), "when": ["delivered"]}});
    let task = json!({"id": "paid", "flow": "bank", "schedule": {"after": "0s"}, "callback": callback});
    api.post("/v1/tasks", task).await;
    let arrivals = sink.wait_for("paid", 2).await;
    let told = arrivals
        .iter()
        .find(|arrival| arrival.path == "/ok/told")
        .expect("it is told");
    let told: Value = serde_json::from_slice(&told.body).expect("JSON");
    assert_eq!((&told["task"], &told["verdict"]), (&json!("paid"), &json!("delivered")));
    let listed = api
        .until("/v1/tasks?flow=bank", |page| page["tasks"][0].is_object())
        .await;
    assert_eq!(listed["tasks"][0]["id"], "paid");
}

/// Sends a request with an idempotency key. Returns the status line, and the rest of the answer.
async fn send(node: SocketAddr, call: &str, body: &str) -> (String, BufReader<TcpStream>) {
    let mut stream = BufReader::new(TcpStream::connect(node).await.expect("it listens"));
    let head = format!("host: {node}\r\nidempotency-key: k\r\ncontent-length: {}", body.len());
    let request = format!("{call} HTTP/1.1\r\n{head}\r\n\r\n{body}");
    stream.write_all(request.as_bytes()).await.expect("it reads");
    let mut status = String::new();
    stream.read_line(&mut status).await.expect("it answers");
    (status, stream)
}

/// `Idempotency-Key` and `GET /v1/events`.
async fn a_repeated_create_and_its_event(api: &Api, sink: &Sink) {
    let task = json!({"labels": {"team": "keyed"}, "schedule": {"after": "1d"}, "callback": {"url": sink.url("/ok")}});
    let mut listeners = Vec::new();
    for (node, wanted) in api.cluster.apis().into_iter().zip([" 201 ", " 200 ", " 200 "]) {
        let (status, _) = send(node, "POST /v1/tasks", &task.to_string()).await;
        assert!(status.contains(wanted), "{status}");
        let mut lines = send(node, "GET /v1/events?type=fire&label=team=keyed", "")
            .await
            .1
            .lines();
        listeners.push(Box::pin(async move {
            loop {
                let line = lines.next_line().await.expect("readable").expect("it goes on");
                if let Some(data) = line.strip_prefix("data: ") {
                    break serde_json::from_str::<Value>(data).expect("JSON");
                }
            }
        }));
    }
    let found = api
        .until("/v1/tasks?label=team=keyed", |page| page["tasks"][0].is_object())
        .await;
    let id = found["tasks"][0]["id"].as_str().expect("an id");
    api.post(&format!("/v1/tasks/{id}/run"), json!({})).await;
    let told = tokio::time::timeout(Duration::from_mins(2), select_all(listeners)).await;
    let (event, ..) = told.expect("the leader tells of the fire");
    assert_eq!(json!([event["task"], event["verdict"]]), json!([id, "delivered"]));
}
