//! Batch delivery, from real nodes to a real receiver.

use std::sync::Arc;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::{HeaderMap, Method, Request, Response};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use xcron_cli::receiver::{Receive, serve};
use xcron_types::instant::rfc3339_ms;
use xcron_types::signature::SigningSecret;
use xcron_types::webhook::BatchedRun;

use crate::harness::client::Client;
use crate::harness::command::ends;
use crate::harness::node::{Node, Place};
use crate::harness::{eventually, wall_ms};

#[derive(Clone)]
struct Received {
    path: String,
    headers: HeaderMap,
    body: Bytes,
    runs: Vec<BatchedRun>,
}

/// It reacts to first attempts as the path says, and accepts all later ones.
#[derive(Default)]
struct Receiver(Mutex<Vec<Received>>);

impl Receive for Receiver {
    async fn receive(&self, request: Request<Incoming>) -> Result<Response<Full<Bytes>>, &'static str> {
        let (head, body) = request.into_parts();
        let body = body.collect().await.map_err(|_| "no body")?.to_bytes();
        let runs: Vec<BatchedRun> = serde_json::from_slice(&body).unwrap_or_default();
        let first: Vec<&BatchedRun> = runs.iter().filter(|run| run.attempt == 1).collect();
        let odd: Vec<_> = first
            .iter()
            .filter(|run| run.task.ends_with(['1', '3']))
            .map(|run| &run.id)
            .collect();
        let (status, text) = match head.uri.path() {
            "/small" if body.len() > 4_000 => (413, String::new()),
            _ if first.is_empty() => (200, "OK".to_owned()),
            "/odd" => (200, json!({ "failed": odd }).to_string()),
            "/task-ids" => (200, json!({"failed": [first[0].task]}).to_string()),
            "/huge" => (200, " ".repeat(70_000)),
            "/gone" => (410, String::new()),
            _ => (204, String::new()),
        };
        let (path, headers) = (head.uri.path().to_owned(), head.headers);
        self.0.lock().push(Received {
            path,
            headers,
            body,
            runs,
        });
        let response = Response::builder().status(status).header("xcron-stop", "true");
        response.body(text.into()).map_err(|_| "no response")
    }
}

struct Setup {
    retry: Value,
    node: Node,
    client: Client,
    receiver: Arc<Receiver>,
    url: String,
    _place: Place,
}

impl Setup {
    async fn start() -> Self {
        let (place, receiver) = (Place::new(), Arc::<Receiver>::default());
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let url = format!("http://{}", listener.local_addr().expect("bound"));
        tokio::spawn(serve(listener, receiver.clone()));
        let node = place.node().start().await;
        let client = node.client();
        Self {
            retry: json!({"initial_delay": "50ms"}),
            node,
            client,
            receiver,
            url,
            _place: place,
        }
    }

    async fn call(&mut self, method: Method, path: &str, body: &Value) -> Value {
        let body = if body.is_null() {
            String::new()
        } else {
            body.to_string()
        };
        let reply = self.client.request(method, path, body).await.expect("a reply");
        assert!(
            reply.status.is_success() && !reply.text().contains("\"problem\""),
            "{}",
            reply.text()
        );
        serde_json::from_slice(&reply.body).expect("JSON")
    }

    /// Creates tasks with these callbacks. Their flow is paused until all of them are due, however slow the machine is.
    async fn run_together(&mut self, callbacks: impl Iterator<Item = Value>) {
        self.release_together(callbacks).await;
        let is_done = async || self.metrics().await.contains("\nxcron_tasks_pending 0\n").then_some(());
        eventually("all have ended", is_done).await;
    }

    async fn release_together(&mut self, callbacks: impl Iterator<Item = Value>) {
        self.call(Method::POST, "/v1/flows/prices/pause", &Value::Null).await;
        let retry = self.retry.clone();
        let task = |(n, callback)| json!({"id": format!("t{n}"), "flow": "prices", "schedule": {"after": "1ms"}, "callback": callback, "retry": retry});
        eventually("the pause", async || {
            self.metrics().await.contains("flow_waiting{").then_some(())
        })
        .await;
        let tasks: Vec<Value> = callbacks.enumerate().map(task).collect();
        for tasks in tasks.chunks(50) {
            self.call(Method::POST, "/v1/tasks:batch", &json!(tasks)).await;
        }
        let all = tasks.len() as u64;
        eventually("all are queued", async || {
            (self.client.count("xcron_fires_queued").await == all).then_some(())
        })
        .await;
        self.call(Method::POST, "/v1/flows/prices/resume", &Value::Null).await;
    }

    async fn metrics(&mut self) -> String {
        self.client
            .request(Method::GET, "/metrics", "")
            .await
            .expect("a reply")
            .text()
    }

    /// The path and the number of runs of each request, sorted.
    fn requests(&self) -> Vec<(String, usize)> {
        let mut all: Vec<_> = self
            .receiver
            .0
            .lock()
            .iter()
            .map(|one| (one.path.clone(), one.runs.len()))
            .collect();
        all.sort();
        all
    }

    /// The attempts of this task, in order.
    fn runs_of(&self, task: &str) -> Vec<BatchedRun> {
        let all = self.receiver.0.lock().clone();
        all.into_iter()
            .flat_map(|one| one.runs)
            .filter(|run| run.task == task)
            .collect()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn runs_that_are_due_together_share_one_signed_request() {
    let mut setup = Setup::start().await;
    let url = format!("{}/prices", setup.url);
    let callback = |n| json!({"url": url, "body": {"sku": n}, "batch": {}, "sign_with": "shop"});
    setup.run_together((0..100).map(callback)).await;
    assert_eq!(setup.requests(), [("/prices".to_owned(), 100)]);
    let Received {
        headers, body, runs, ..
    } = setup.receiver.0.lock()[0].clone();
    let header = |name: &str| headers.get(name).map_or("", |value| value.to_str().expect("text"));
    assert_eq!((header("xcron-batch"), header("xcron-task-id")), ("100", ""));
    let secret = ends(&format!("secret shop --api {}", setup.node.address()), 0, "whsec_");
    let secret = SigningSecret::parse(
        secret
            .split_whitespace()
            .find(|word| word.starts_with("whsec_"))
            .expect("a secret"),
    );
    let signed = [
        header("webhook-id"),
        header("webhook-timestamp"),
        header("webhook-signature"),
    ];
    assert!(secret.expect("valid").verify(signed[0], signed[1], &body, signed[2]));
    let (run, task) = (
        &setup.runs_of("t7")[0],
        setup.call(Method::GET, "/v1/tasks/t7", &Value::Null).await,
    );
    assert_eq!(
        (run.body.as_str(), &task["outcomes"][0]["fire_id"]),
        (r#"{"sku":7}"#, &json!(run.id))
    );
    assert!(runs.iter().all(|run| run.id != signed[0]));
}

#[tokio::test(flavor = "multi_thread")]
async fn only_equal_requests_are_joined_and_only_up_to_their_maximum() {
    let mut setup = Setup::start().await;
    let url = setup.url.clone();
    let callback = |n: usize| match n % 4 {
        0 => json!({"url": format!("{url}/a"), "batch": {}}),
        1 => json!({"url": format!("{url}/a"), "batch": {}, "headers": {"x-shop": "2"}}),
        2 => json!({"url": format!("{url}/b"), "batch": {"max": 2}}),
        _ => json!({"url": format!("{url}/c")}),
    };
    setup.run_together((0..24).map(callback)).await;
    let mut runs = std::collections::BTreeMap::<String, usize>::new();
    for Received {
        path,
        headers,
        runs: own,
        ..
    } in setup.receiver.0.lock().iter()
    {
        let kinds: Vec<usize> = own
            .iter()
            .map(|run| run.task[1..].parse::<usize>().expect("a number") % 4)
            .collect();
        let kind = [("/a", false), ("/a", true), ("/b", false)]
            .iter()
            .position(|of| *of == (path.as_str(), headers.contains_key("x-shop")));
        assert!(
            kinds.iter().all(|own| Some(*own) == kind) && (path != "/b" || kinds.len() <= 2),
            "{path}: {kinds:?}"
        );
        assert_eq!(headers.contains_key("xcron-batch"), path != "/c");
        *runs.entry(path.clone()).or_default() += own.len().max(1);
    }
    assert_eq!(runs.into_values().collect::<Vec<_>>(), [12, 6, 6]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_fits_into_the_mebibyte_that_nginx_allows() {
    let mut setup = Setup::start().await;
    let callback = json!({"url": format!("{}/large", setup.url), "body": "x".repeat(60_000), "batch": {}});
    setup.run_together(std::iter::repeat_n(callback, 80)).await;
    assert_eq!(
        setup.requests(),
        [12, 17, 17, 17, 17].map(|runs| ("/large".to_owned(), runs))
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_runs_that_are_listed_as_failed_are_retried() {
    let mut setup = Setup::start().await;
    let callback = json!({"url": format!("{}/odd", setup.url), "batch": {}});
    setup.run_together(std::iter::repeat_n(callback, 4)).await;
    let attempts = ["t0", "t1", "t2", "t3"].map(|task| setup.runs_of(task));
    assert_eq!(attempts.each_ref().map(Vec::len), [1, 2, 1, 2]);
    assert_eq!(attempts[1][0].id, attempts[1][1].id);
    ends(
        &format!("task --api {} history t1 --responses", setup.node.address()),
        0,
        "rejected (listed_as_failed)",
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_response_that_cannot_be_used_or_a_410_retries_every_run() {
    let mut setup = Setup::start().await;
    let (url, paths) = (setup.url.clone(), ["task-ids", "huge", "gone"]);
    setup
        .run_together((0..6).map(|n| json!({"url": format!("{url}/{}", paths[n % 3]), "batch": {}})))
        .await;
    for task in (0..6).map(|n| format!("t{n}")) {
        let shown = setup
            .call(Method::GET, &format!("/v1/tasks/{task}"), &Value::Null)
            .await;
        assert_eq!(
            (setup.runs_of(&task).len(), &shown["counts"]["delivered"]),
            (2, &json!(1)),
            "{task}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_response_to_a_batch_ends_a_recurring_task() {
    let setup = Setup::start().await;
    let (api, until) = (setup.node.address(), rfc3339_ms(wall_ms() + 3_600_000));
    ends(
        &format!(
            "task --api {api} create --id t --every 1s --until {until} --to {}/stop --batch 10",
            setup.url
        ),
        0,
        "t",
    );
    eventually("a second run", async || (setup.runs_of("t").len() > 1).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn runs_that_fail_together_are_retried_at_the_same_moment() {
    let mut setup = Setup::start().await;
    setup.retry = json!({"initial_delay": "5m"});
    let callback = json!({"url": format!("{}/gone", setup.url), "batch": {}});
    setup.release_together(std::iter::repeat_n(callback, 5)).await;
    let mut moments = Vec::new();
    for path in (0..5).map(|n| format!("/v1/tasks/t{n}")) {
        let retry_at = async || {
            let task = setup.call(Method::GET, &path, &Value::Null).await;
            task["retrying"][0]["retry_at"].as_str().map(str::to_owned)
        };
        moments.push(eventually("the retry", retry_at).await);
    }
    assert!(moments.iter().all(|at| *at == moments[0]), "{moments:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_that_is_too_large_is_halved_without_spending_an_attempt() {
    let mut setup = Setup::start().await;
    setup.retry = json!("none");
    let url = format!("{}/small", setup.url);
    setup
        .run_together((0..100).map(|n| json!({"url": url, "body": {"sku": n}, "batch": {}})))
        .await;
    let received = setup.receiver.0.lock().clone();
    let accepted = received
        .iter()
        .filter(|request| request.body.len() <= 4_000)
        .flat_map(|request| &request.runs);
    assert_eq!(accepted.map(|run| run.attempt).collect::<Vec<_>>(), [1; 100]);
    let flows = eventually("the flow is listed", async || {
        Some(setup.call(Method::GET, "/v1/flows?activity=true", &Value::Null).await["flows"][0].clone())
            .filter(Value::is_object)
    })
    .await;
    assert!(
        flows["learned"]["batch_bytes"].is_u64() && flows["learned"]["connect_limit"].is_u64(),
        "{flows}"
    );
}
