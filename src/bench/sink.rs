//! The target of callbacks: stamps each, tells the ledger, answers 200 at once.
//!
//! Runs on a thread of its own, so that a busy load delays no stamp. Owns the callbacks' URL: `/cb/<task number>`, or `/cb/` for batches.
//! `/probe` takes the same path through the server and counts nowhere.

use std::net::SocketAddr;
use std::sync::Arc;
use std::thread::JoinHandle;

use anyhow::Context;
use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::{Method, Request, Response, StatusCode};
use serde::Deserialize;
use serde::de::IgnoredAny;
use tokio::net::TcpListener;
use tokio::sync::oneshot;

use crate::callback::{ReceivedCallback, instant_ms};
use crate::ledger::TaskLedger;
use crate::receiver::{Receive, serve};
use crate::wall::wall_us;
use xcron_runtime::socket::listen;
use xcron_types::limits::BATCHED_BYTES_MAX;
use xcron_types::webhook;

/// A running sink; it stops when dropped.
#[derive(Debug)]
pub struct Sink {
    address: SocketAddr,
    stop: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl Sink {
    /// Listens at `address` and records into `ledger`. Must be called inside a runtime; it then runs on its own.
    pub fn start(address: SocketAddr, ledger: Arc<TaskLedger>) -> anyhow::Result<Self> {
        let listener = listen(address).and_then(TcpListener::into_std);
        let listener = listener.with_context(|| format!("--sink: cannot listen at {address}"))?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let address = listener.local_addr()?;
        let (stop, stopped) = oneshot::channel();
        let run = move || {
            runtime.block_on(async {
                let listener = TcpListener::from_std(listener).expect("it came out of a tokio listener");
                tokio::select! {
                    () = serve(listener, ledger) => {}
                    _ = stopped => {}
                }
            });
        };
        let thread = std::thread::Builder::new().name("bench-sink".to_owned()).spawn(run)?;
        Ok(Self {
            address,
            stop: Some(stop),
            thread: Some(thread),
        })
    }

    /// Where it listens.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The URL of callbacks, up to the task's number.
    pub(crate) fn callback_base(&self) -> String {
        format!("http://{}/cb/", self.address)
    }
}

impl Drop for Sink {
    fn drop(&mut self) {
        drop(self.stop.take());
        if let Some(thread) = self.thread.take() {
            // A panic of the thread has been printed; there is nobody left to tell.
            drop(thread.join());
        }
    }
}

/// One run of a batch, read without a copy.
#[derive(Deserialize)]
struct Run<'a> {
    id: &'a str,
    task: &'a str,
    due: &'a str,
    attempt: u32,
    /// It begins with the number of the task.
    body: (u32, IgnoredAny),
}

impl TaskLedger {
    fn called_in_batch(&self, body: &[u8], arrival_us: u64) {
        let runs = serde_json::from_slice::<Vec<Run<'_>>>(body);
        let runs = runs.inspect_err(|error| self.strange(|| format!("a batch that cannot be read: {error}")));
        for run in runs.unwrap_or_default() {
            let callback = ReceivedCallback {
                task_id: Some(run.task.as_bytes()),
                fire_id: Some(run.id.as_bytes()),
                due_ms: instant_ms(run.due.as_bytes()),
                attempt: Some(run.attempt),
            };
            self.called(run.body.0, &callback, arrival_us);
        }
    }
}

impl Receive for TaskLedger {
    async fn receive(&self, request: Request<Incoming>) -> Result<Response<Full<Bytes>>, &'static str> {
        let arrival_us = wall_us();
        if request.headers().contains_key(webhook::BATCH) {
            let body = Limited::new(request.into_body(), BATCHED_BYTES_MAX).collect().await;
            let body = body.map_err(|_| "the body is truncated or too large")?.to_bytes();
            self.called_in_batch(&body, arrival_us);
            return Ok(Response::new(Full::default()));
        }
        let callback = ReceivedCallback::from_headers(request.headers());
        let path = request.uri().path();
        let known = match path.strip_prefix("/cb/").map(str::parse) {
            Some(Ok(index)) if request.method() == Method::POST => {
                self.called(index, &callback, arrival_us);
                true
            }
            _ if path == "/probe" => true,
            _ => {
                self.strange(|| format!("{} {path} at the sink", request.method()));
                false
            }
        };
        // Left unread, a body would cost the connection.
        let mut body = request.into_body();
        while let Some(Ok(_)) = body.frame().await {}
        let mut response = Response::new(Full::default());
        if !known {
            *response.status_mut() = StatusCode::NOT_FOUND;
        }
        Ok(response)
    }
}
