//! The target of a release's callbacks and alerts after an outage has ended. It accepts paths for which the
//! harness's `Sink` has no response.

use std::sync::Arc;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::{HeaderMap, Request, Response, StatusCode};
use parking_lot::Mutex;
use serde_json::Value;
use tokio::net::TcpListener;
use xcron_cli::receiver::{Receive, serve};

use super::usage::RECEIVER;
use crate::harness::eventually;

#[derive(Clone, Debug)]
pub struct ReceivedRequest {
    pub path: String,
    pub path_and_query: String,
    headers: HeaderMap,
    pub body: Value,
    pub raw_body: Bytes,
}

impl ReceivedRequest {
    /// The header's value, or an empty string.
    pub fn header(&self, name: &str) -> &str {
        self.headers
            .get(name)
            .map_or("", |value| value.to_str().expect("ASCII"))
    }

    pub fn run_id(&self) -> &str {
        self.header("webhook-id")
    }
}

/// Records each run and each alert once, because a failover or a timeout may repeat a request.
pub struct Receiver {
    has_failures: bool,
    requests: Mutex<Vec<ReceivedRequest>>,
}

impl Receiver {
    /// Responds with 200 to every request.
    pub async fn start() -> Arc<Self> {
        Self::start_on(RECEIVER).await
    }

    /// Like [`Self::start`], on another address.
    pub async fn start_on(address: &str) -> Arc<Self> {
        Self::listen(address, false).await
    }

    /// Responds with 500 on `/fail`, where it records each attempt, and with 202 on `/job`.
    pub async fn start_with_failures() -> Arc<Self> {
        Self::listen(RECEIVER, true).await
    }

    async fn listen(address: &str, has_failures: bool) -> Arc<Self> {
        let listener = TcpListener::bind(address).await.expect("the test has its own network");
        let receiver = Arc::new(Self {
            has_failures,
            requests: Mutex::default(),
        });
        tokio::spawn(serve(listener, Arc::clone(&receiver)));
        receiver
    }

    pub fn runs_of(&self, task: &str) -> Vec<ReceivedRequest> {
        let mut requests = self.requests.lock().clone();
        requests.retain(|request| request.header("xcron-task-id") == task);
        requests
    }

    /// Waits until at least `count` runs of the task have arrived, and returns all of them.
    pub async fn wait_for(&self, task: &str, count: usize) -> Vec<ReceivedRequest> {
        eventually(&format!("{count} runs of {task}"), async || {
            let runs = self.runs_of(task);
            (runs.len() >= count).then_some(runs)
        })
        .await
    }

    /// The messages of the alert channel whose URL ends in `/notice/NAME`.
    pub fn notices(&self, name: &str) -> Vec<Value> {
        self.bodies_sent_to(&format!("/notice/{name}"))
    }

    pub fn bodies_sent_to(&self, path: &str) -> Vec<Value> {
        let requests = self.requests.lock();
        let to_path = requests.iter().filter(|request| request.path == path);
        to_path.map(|request| request.body.clone()).collect()
    }
}

impl Receive for Receiver {
    async fn receive(&self, request: Request<Incoming>) -> Result<Response<Full<Bytes>>, &'static str> {
        let (head, body) = request.into_parts();
        let body = body.collect().await.map_err(|_| "the body is cut off")?.to_bytes();
        let request = ReceivedRequest {
            path: head.uri.path().to_owned(),
            path_and_query: head.uri.path_and_query().expect("a path").to_string(),
            headers: head.headers,
            body: serde_json::from_slice(&body).unwrap_or_default(),
            raw_body: body,
        };

        let status = match request.path.as_str() {
            "/fail" if self.has_failures => StatusCode::INTERNAL_SERVER_ERROR,
            "/job" if self.has_failures => StatusCode::ACCEPTED,
            _ => StatusCode::OK,
        };

        // A chat's message has no id, so its body identifies it.
        let mut requests = self.requests.lock();
        let is_repeat = requests.iter().any(|earlier| {
            let is_same_run =
                earlier.path == request.path && earlier.run_id() == request.run_id() && earlier.body == request.body;
            is_same_run && (status.is_success() || earlier.header("xcron-attempt") == request.header("xcron-attempt"))
        });
        if !is_repeat {
            requests.push(request);
        }
        Ok(Response::builder()
            .status(status)
            .body(Full::default())
            .expect("a valid response"))
    }
}
