//! A backlog of transactional timers goes out in batches while its receiver offers to take them.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use axum::body::Bytes;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use hyper::{HeaderMap, Method, StatusCode};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::sync::watch;

use crate::flows::call;
use crate::harness::eventually;
use crate::harness::node::Place;

const TIMERS: usize = 200;
const FLOW: &str = "timers-0123456789abcdef";
const OFFER: [(&str, &str); 2] = [("xcron-handler-ms", "1"), ("xcron-batch-max", "16")];

/// Makes the response to a batch from its runs and from the number of earlier batches.
type RespondToBatch = fn(&[Value], usize) -> Response;

#[derive(Default)]
struct Received {
    /// The tasks of each batch.
    batches: Vec<Vec<String>>,
    /// The tasks of the single callbacks.
    singles: Vec<String>,
}

struct Shop {
    offers: bool,
    respond_to_batch: RespondToBatch,
    /// Responses wait for this, so that the timers form a backlog.
    is_open: watch::Receiver<bool>,
    received: Mutex<Received>,
}

async fn receive(State(shop): State<Arc<Shop>>, headers: HeaderMap, body: Bytes) -> Response {
    let mut is_open = shop.is_open.clone();
    is_open.wait_for(|is_open| *is_open).await.expect("the test runs");
    let mut received = shop.received.lock().expect("not poisoned");

    if let Some(task) = headers.get("xcron-task-id") {
        received.singles.push(task.to_str().expect("text").to_owned());
        return if shop.offers {
            OFFER.into_response()
        } else {
            [OFFER[0]].into_response()
        };
    }

    let runs: Vec<Value> = serde_json::from_slice(&body).expect("a batch");
    let response = (shop.respond_to_batch)(&runs, received.batches.len());
    let tasks = runs.iter().map(|run| run["task"].as_str().expect("a task").to_owned());
    received.batches.push(tasks.collect());
    response
}

fn accept(_: &[Value], _: usize) -> Response {
    OFFER.into_response()
}

struct Backlog {
    offers: bool,
    respond_to_batch: RespondToBatch,
    retry: Value,
    limits: Option<Value>,
}

impl Default for Backlog {
    fn default() -> Self {
        Self {
            offers: true,
            respond_to_batch: accept,
            retry: json!("persistent"),
            limits: None,
        }
    }
}

impl Backlog {
    /// Runs the timers, and checks that each was delivered with one attempt.
    async fn drain(self) -> Received {
        let (open, is_open) = watch::channel(false);
        let shop = Arc::new(Shop {
            offers: self.offers,
            respond_to_batch: self.respond_to_batch,
            is_open,
            received: Mutex::default(),
        });
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let url = format!("http://{}/", listener.local_addr().expect("an address"));
        let routes = axum::Router::new().fallback(receive).with_state(shop.clone());
        tokio::spawn(axum::serve(listener, routes).into_future());

        let place = Place::new();
        let node = place.node().start().await;
        let client = &mut node.client();
        if let Some(limits) = self.limits {
            call(client, Method::PUT, &format!("/v1/flows/{FLOW}"), limits).await;
        }

        let timer = |number| {
            json!({
                "id": format!("timer-{number}"), "flow": format!("{FLOW}:release"), "retry": self.retry,
                "schedule": {"after": "1ms"}, "callback": {"url": url, "body": {"key": number}, "timeout": "5m"},
            })
        };
        call(
            client,
            Method::POST,
            "/v1/tasks:batch",
            (0..TIMERS).map(timer).collect(),
        )
        .await;
        eventually("the timers wait", async || {
            let flows = call(client, Method::GET, "/v1/flows?activity=true", json!({})).await;
            let is_backlog = |flow: &Value| flow["activity"]["waiting"].as_u64() > Some(50);
            flows["flows"].as_array()?.iter().any(is_backlog).then_some(())
        })
        .await;
        open.send_replace(true);

        let finished = eventually("all timers finish", async || {
            let page = call(
                client,
                Method::GET,
                "/v1/tasks?status=finished&page_size=1000",
                json!({}),
            )
            .await;
            let tasks = page["tasks"].as_array()?.clone();
            (tasks.len() == TIMERS).then_some(tasks)
        })
        .await;
        assert!(finished.iter().all(|task| task["counts"]["delivered"] == 1));
        assert_eq!(client.count("xcron_retries_scheduled_total").await, 0);

        std::mem::take(&mut *shop.received.lock().expect("not poisoned"))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backlog_is_sent_once_in_batches_of_the_offered_size() {
    let received = Backlog::default().drain().await;

    assert_eq!(received.batches.iter().map(Vec::len).max(), Some(16));
    let sent = [received.batches.concat(), received.singles].concat();
    assert_eq!(sent.len(), TIMERS);
    assert_eq!(BTreeSet::from_iter(sent).len(), TIMERS);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_run_that_a_batch_lists_as_failed_is_sent_again_alone() {
    let backlog = Backlog {
        respond_to_batch: |runs, _| (OFFER, json!({"failed": [runs[0]["id"]]}).to_string()).into_response(),
        ..Backlog::default()
    };
    let received = backlog.drain().await;

    assert!(!received.batches.is_empty());
    for batch in &received.batches {
        assert!(received.singles.contains(&batch[0]));
        assert!(batch[1..].iter().all(|task| !received.singles.contains(task)));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_batch_uses_up_no_attempt() {
    let backlog = Backlog {
        respond_to_batch: |_, _| StatusCode::FORBIDDEN.into_response(),
        ..Backlog::default()
    };
    let received = backlog.drain().await;

    assert!(!received.batches.is_empty());
    assert_eq!(received.singles.len(), TIMERS);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_success_that_no_sdk_has_sent_delivers_nothing() {
    let backlog = Backlog {
        respond_to_batch: |_, _| StatusCode::OK.into_response(),
        ..Backlog::default()
    };
    let received = backlog.drain().await;

    assert!(!received.batches.is_empty());
    assert_eq!(received.singles.len(), TIMERS);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_runs_of_a_busy_batch_are_sent_again() {
    let backlog = Backlog {
        respond_to_batch: |runs, earlier| match earlier {
            0 => StatusCode::TOO_MANY_REQUESTS.into_response(),
            _ => accept(runs, earlier),
        },
        ..Backlog::default()
    };
    let received = backlog.drain().await;

    let served = [received.batches[1..].concat(), received.singles].concat();
    assert_eq!(served.len(), TIMERS);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_receiver_that_offers_nothing_gets_no_batch() {
    let backlog = Backlog {
        offers: false,
        ..Backlog::default()
    };
    assert_eq!(backlog.drain().await.batches.len(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn timers_with_their_own_retry_policy_join_no_batch() {
    let backlog = Backlog {
        retry: json!("none"),
        ..Backlog::default()
    };
    assert_eq!(backlog.drain().await.batches.len(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flow_with_a_limit_gets_no_batch() {
    let backlog = Backlog {
        limits: Some(json!({"concurrency": 4})),
        ..Backlog::default()
    };
    assert_eq!(backlog.drain().await.batches.len(), 0);
}
