//! Pages against a host whose API gives prepared responses.

use std::sync::{Arc, Mutex};

use axum::body::{Body, Bytes, to_bytes};
use axum::extract::Request;
use axum::http::StatusCode;
use axum::response::Response;
use futures_util::future::BoxFuture;
use http_body_util::{BodyExt, Full};
use tower_service::Service as _;

use crate::Host;
use xcron_client::{Client, Transport, TransportError};
use xcron_types::cluster::{ClusterProblem, ClusterStatus};
use xcron_types::health::{FindingKind, HealthFinding, HealthReport};

mod counts;
mod forms;
mod runs;
mod task_page;

const WHOAMI: (&str, u16, &str) = ("/v1/whoami", 200, r#"{"name":"a","scope":"admin","namespace":"shop"}"#);

/// Responds with the first entry whose text is part of the request's URI, or else with 404.
#[derive(Clone, Default)]
struct FakeHost {
    responses: Vec<(&'static str, u16, String)>,
    is_out_of_memory: bool,
    requests: Arc<Mutex<Vec<Request<Bytes>>>>,
}

impl FakeHost {
    fn new(responses: &[(&'static str, u16, &str)]) -> Self {
        let all = responses.iter().chain([&WHOAMI]);
        Self {
            responses: all.map(|&(part, status, body)| (part, status, body.into())).collect(),
            ..Self::default()
        }
    }

    async fn page(&self, method: &str, path: &str, form: &str) -> (StatusCode, String) {
        let request = Request::builder()
            .method(method)
            .uri(path)
            .body(Body::from(form.to_owned()));
        let (request, host) = (request.expect("valid"), self.clone());
        let response = match path {
            "/" => crate::home(host, request).await,
            _ => (crate::routes(move |_| host.clone()).call(request).await).expect("infallible"),
        };
        let status = response.status();
        let body = to_bytes(response.into_body(), usize::MAX).await.expect("in memory");
        (status, String::from_utf8(body.into()).expect("UTF-8"))
    }

    /// The URI and the body of each request that is not a `GET`.
    fn writes(&self) -> Vec<String> {
        let requests = self.requests.lock().expect("not poisoned");
        let writes = requests.iter().filter(|request| request.method() != "GET");
        let text = |write: &Request<Bytes>| format!("{} {}", write.uri(), String::from_utf8_lossy(write.body()));
        writes.map(text).collect()
    }
}

impl Transport for FakeHost {
    fn send(&self, request: Request<Bytes>) -> BoxFuture<'_, Result<Response<xcron_client::Body>, TransportError>> {
        let uri = request.uri().to_string();
        self.requests.lock().expect("not poisoned").push(request);
        let found = self.responses.iter().find(|(part, ..)| uri.contains(part));
        let (_, status, body) = found.cloned().unwrap_or(("", 404, String::new()));
        let body = Full::from(body).map_err(Into::into).boxed_unsync();
        Box::pin(async move { Ok(Response::builder().status(status).body(body).expect("valid")) })
    }
}

impl Host for FakeHost {
    fn client(&self) -> Client {
        Client::with_transport(self.clone())
    }

    fn request_id(&self) -> String {
        "request".into()
    }

    fn is_secure(&self) -> bool {
        false
    }

    fn check_token(&self, _: &str) -> Result<(), Box<xcron_types::problem::Problem>> {
        Ok(())
    }

    fn now_ms(&self) -> u64 {
        0
    }

    fn read_body(&self, request: Request) -> BoxFuture<'_, Result<Bytes, String>> {
        Box::pin(async { Ok(to_bytes(request.into_body(), usize::MAX).await.expect("in memory")) })
    }

    fn reserve(&self, page: Response) -> BoxFuture<'_, Result<Response, String>> {
        Box::pin(async { (!self.is_out_of_memory).then_some(page).ok_or("no memory".into()) })
    }
}

const NO_TASKS: (&str, u16, &str) = ("/v1/tasks", 200, r#"{"tasks":[],"next_page_token":null}"#);

fn failed_page(runs: usize, next_page_token: &str) -> String {
    let run = r#"{"task":"t","namespace":"shop","target":"http://h","fire_id":"f","due_at":"2030-01-01T00:00:00Z","trigger":"schedule","dues":1,
        "verdict":"failed","reason":"http_500","attempts":1,"sent":true,"at":"2030-01-01T00:00:00Z","revision":1}"#;
    let runs = vec![run; runs].join(",");
    format!(r#"{{"fires":[{runs}],"next_page_token":{next_page_token}}}"#)
}

#[tokio::test]
async fn a_write_with_an_unknown_outcome_says_so() {
    let problem = r#"{"type":"/problems/unknown","title":"t","status":504,"code":"unknown","detail":"no quorum",
        "certainty":"unknown","retry":"same_request"}"#;
    let host = FakeHost::new(&[("/run", 504, problem)]);
    let (status, page) = host.page("POST", "/tasks/t", "do=run").await;
    assert_eq!(status, StatusCode::GATEWAY_TIMEOUT);
    assert!(page.contains("is unknown") && page.contains("no quorum"), "{page}");
}

async fn overview_with(findings: &[&str]) -> String {
    let findings = findings.join(",");
    let report = format!(r#"{{"status":"warning","overdue":0,"open_failures":0,"findings":[{findings}]}}"#);
    FakeHost::new(&[NO_TASKS, ("/v1/health", 200, &report)])
        .page("GET", "/", "")
        .await
        .1
}

#[tokio::test]
async fn the_overview_says_why_the_node_is_not_ready() {
    let page =
        overview_with(&[r#"{"kind":"node","severity":"critical","message":"This node is not ready: clock jump"}"#])
            .await;
    assert!(page.contains("This node is not ready: clock jump"), "{page}");
}

#[tokio::test]
async fn the_overview_shows_each_problem_of_the_cluster_once() {
    let problems: Vec<_> = (0..8)
        .map(|number| ClusterProblem::StoreBehind {
            node: format!("node{number}"),
        })
        .collect();

    let status = r#"{"cluster":"c","problems":[],"copies_wanted":0,"nodes":[],"groups":[]}"#;
    let mut status: ClusterStatus = serde_json::from_str(status).expect("a status");
    let mut findings = Vec::new();
    for problem in problems {
        status.push_problem(problem.clone());
        findings.push(HealthFinding::of_problem(FindingKind::Cluster, problem));
    }
    let report = HealthReport::new(None, findings);

    let host = FakeHost::new(&[
        NO_TASKS,
        ("/v1/whoami", 200, r#"{"name":"a","scope":"admin","namespace":null}"#),
        ("/v1/cluster", 200, &serde_json::to_string(&status).expect("JSON")),
        ("/v1/health", 200, &serde_json::to_string(&report).expect("JSON")),
    ]);
    let (_, page) = host.page("GET", "/", "").await;

    for number in 0..8 {
        assert_eq!(page.matches(&format!("node{number}")).count(), 1, "{page}");
    }
}

#[tokio::test]
async fn the_overview_counts_failed_timers_in_one_row() {
    let named = r#"{"kind":"open_failures","severity":"unfinished","message":"","namespace":"shop","task":"t","count":1,
        "since":"2030-01-01T00:00:00Z","cause":"failed","reason":"http_500"}"#;
    let others = r#"{"kind":"open_failures","severity":"unfinished","message":"","namespace":"shop","count":31,
        "cause":"failed","reason":"http_500"}"#;
    let page = overview_with(&[named, others]).await;
    assert!(
        page.contains(">A run of t failed: HTTP 500 (and 31 more of other tasks)"),
        "{page}"
    );
}

#[tokio::test]
async fn the_overview_counts_unnamed_timers_under_their_own_reason() {
    let paused = r#"{"kind":"overdue","severity":"unfinished","message":"","namespace":"shop","task":"p","count":1,
        "since":"2030-01-01T00:00:00Z","cause":"paused"}"#;
    let retrying = r#"{"kind":"overdue","severity":"unfinished","message":"","namespace":"shop","task":"r","count":1,
        "since":"2030-01-01T00:01:00Z","cause":"retrying","reason":"http_500"}"#;
    let others = r#"{"kind":"overdue","severity":"unfinished","message":"","namespace":"shop","count":31,
        "cause":"retrying","reason":"http_500"}"#;

    let page = overview_with(&[paused, retrying, others]).await;
    assert!(page.contains("HTTP 500 (and 31 more of other tasks)"), "{page}");
}

#[tokio::test]
async fn a_list_continues_after_an_empty_page() {
    let host = FakeHost::new(&[
        ("page_token=second", 200, &failed_page(1, r#""third""#)),
        ("/v1/fires", 200, &failed_page(0, r#""second""#)),
    ]);
    let (_, page) = host.page("GET", "/failed", "").await;
    assert!(page.contains("HTTP 500") && page.contains("page_token=third"), "{page}");
}

#[tokio::test]
async fn a_page_that_exceeds_the_memory_share_is_not_sent() {
    let host = FakeHost {
        is_out_of_memory: true,
        ..FakeHost::new(&[("/v1/fires", 200, &failed_page(1, "null"))])
    };
    let (status, page) = host.page("GET", "/failed", "").await;
    assert_eq!(status, StatusCode::TOO_MANY_REQUESTS);
    assert!(!page.contains("HTTP 500"), "{page}");
}

#[tokio::test]
async fn the_body_of_a_new_task_is_sent_byte_for_byte() {
    let (host, form) = (FakeHost::new(&[]), r#"do=create&value=5s&body={"z": 1.10,"a":null}"#);
    host.page("POST", "/new", form).await;
    let writes = host.writes();
    assert!(writes[0].contains(r#""body":{"z": 1.10,"a":null}"#), "{writes:?}");
}

#[tokio::test]
async fn the_overview_is_not_green_while_it_cannot_see() {
    let (_, page) = FakeHost::new(&[NO_TASKS]).page("GET", "/", "").await;
    assert!(
        page.contains("Some data could not be loaded") && !page.contains("Nothing needs attention"),
        "{page}"
    );
}

#[tokio::test]
async fn a_selected_group_leaves_out_the_runs_that_failed_later() {
    for (shown, writes) in [("2030-01-01T00:00:00Z", 1), ("2029-12-31T23:59:59Z", 0)] {
        let host = FakeHost::new(&[("/v1/fires", 200, &failed_page(1, "null"))]);
        host.page("POST", "/failed", &format!("group=http://h+http_500&shown={shown}"))
            .await;
        assert_eq!(host.writes().len(), writes, "{shown}");
    }
}

#[tokio::test]
async fn a_bulk_action_with_a_repeated_filter_is_rejected() {
    let host = FakeHost::new(&[NO_TASKS]);
    let (status, _) = host
        .page("POST", "/selection", "scope=matching&action=pause&flow=a&flow=b")
        .await;
    assert_eq!((status, host.writes()), (StatusCode::BAD_REQUEST, vec![]));
}

#[tokio::test]
async fn the_namespace_of_the_page_does_not_restrict_a_new_token() {
    let host = FakeHost::new(&[]);
    host.page("POST", "/tokens?namespace=a", "name=n&scope=read").await;
    host.page("POST", "/tokens?namespace=a", "name=n&scope=read&only=b")
        .await;
    let writes = host.writes();
    assert!(
        !writes[0].contains(r#""a""#) && writes[1].contains(r#""namespace":"b""#),
        "{writes:?}"
    );
}
