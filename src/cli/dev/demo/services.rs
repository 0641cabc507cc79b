//! The callback receivers of the demo tasks. Each has its own port, so that xcron treats it as a separate target
//! (scheme, host and port) with its own queue.

use std::net::Ipv4Addr;
use std::sync::{Arc, OnceLock};

use anyhow::Context;
use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::header::CONTENT_TYPE;
use hyper::http::request::Parts;
use hyper::{Request, Response};
use parking_lot::Mutex;

use crate::dev::demo::jobs;
use xcron_bench::receiver::{Receive, serve};
use xcron_client::{Client, JobHeaders};
use xcron_server::node::listen;
use xcron_types::json::Timestamp;
use xcron_types::limits::BATCHED_BYTES_MAX;
use xcron_types::webhook::{DUE, PERIOD, RUN, TRIGGER};

const MINUTE_MS: u64 = 60_000;

/// The demo's three receivers, with their base URLs.
pub(super) struct Services {
    pub(super) ledger: String,
    pub(super) shop: String,
    pub(super) warehouse: String,
    state: Arc<State>,
}

struct State {
    started_ms: u64,
    /// The client through which jobs report. It is unset while the past is being recorded.
    live_client: OnceLock<Client>,
    /// The report token of a job in the past, which waits for the test clock to advance.
    waiting_job: Mutex<Option<String>>,
}

impl Services {
    /// Starts the demo's three receivers, each on a free loopback port.
    pub(super) fn start(now_ms: u64) -> anyhow::Result<Self> {
        let state = Arc::new(State {
            started_ms: now_ms,
            live_client: OnceLock::new(),
            waiting_job: Mutex::default(),
        });

        // The receivers serve the same paths, so that a visitor can move tasks from the broken one to another.
        let start_endpoint = |has_outages| {
            let listener = listen((Ipv4Addr::LOCALHOST, 0).into()).context("cannot listen for callbacks")?;
            let origin = format!("http://{}", listener.local_addr()?);
            let state = state.clone();
            tokio::spawn(serve(listener, Arc::new(Endpoint { state, has_outages })));
            anyhow::Ok(origin)
        };

        Ok(Self {
            ledger: start_endpoint(false)?,
            shop: start_endpoint(false)?,
            warehouse: start_endpoint(true)?,
            state,
        })
    }

    /// From now on, jobs work in real time, and report through `client`.
    pub(super) fn run_jobs_live(&self, client: Client) {
        self.state.live_client.get_or_init(|| client);
    }

    /// Returns the report token of the job that has been accepted last, before [`Self::run_jobs_live`].
    pub(super) fn take_waiting_job(&self) -> Option<String> {
        self.state.waiting_job.lock().take()
    }
}

struct Endpoint {
    state: Arc<State>,
    has_outages: bool,
}

fn header<'h>(head: &'h Parts, name: &str) -> &'h str {
    let value = head.headers.get(name).and_then(|value| value.to_str().ok());
    value.unwrap_or_default()
}

impl Endpoint {
    /// Chooses the status and the body of the response to a callback, and starts its job if it has one.
    fn respond(&self, head: &Parts) -> (u16, &'static str) {
        if let Some(response) = self.outage(head) {
            return response;
        }

        if let Ok(job) = JobHeaders::parse(&head.headers) {
            self.start_job(head, &job);
            return (202, r#"{"accepted": true}"#);
        }

        // A query such as `?late=2027-03-02` names the day for which the bank's file is missing. Only the scheduled run
        // for that day fails, so that a retry succeeds.
        let late_period = head.uri.query().and_then(|query| query.strip_prefix("late="));
        let is_late = late_period == Some(header(head, PERIOD)) && header(head, TRIGGER) == "schedule";
        if is_late && head.uri.path() == "/bank-b" {
            return (404, r#"{"error": "the bank has not uploaded this file yet"}"#);
        }
        (200, r#"{"ok": true}"#)
    }

    /// The error for a run that is due during one of two outages: one ended hours ago, and the other still lasts.
    fn outage(&self, head: &Parts) -> Option<(u16, &'static str)> {
        if !self.has_outages {
            return None;
        }

        let due: Timestamp = header(head, DUE).parse().ok()?;
        let minutes_before_start = self.state.started_ms.saturating_sub(due.as_millis()) / MINUTE_MS;
        match minutes_before_start {
            0..60 => Some((500, r#"{"error": "connection pool exhausted", "database": "stock-db"}"#)),
            540..600 => Some((502, r#"{"error": "no healthy upstream"}"#)),
            _ => None,
        }
    }

    fn start_job(&self, head: &Parts, job: &JobHeaders) {
        let token = job.report_path.rsplit('/').next().unwrap_or_default().to_owned();
        let Some(client) = self.state.live_client.get().cloned() else {
            *self.state.waiting_job.lock() = Some(token);
            return;
        };

        if head.uri.path() == "/clear" {
            tokio::spawn(jobs::clear(client, token, header(head, TRIGGER).to_owned()));
        } else {
            tokio::spawn(jobs::poll(client, token, header(head, RUN).parse().unwrap_or(0)));
        }
    }
}

impl Receive for Endpoint {
    async fn receive(&self, request: Request<Incoming>) -> Result<Response<Full<Bytes>>, &'static str> {
        let (head, body) = request.into_parts();
        // The body is not needed, but reading it lets the connection be reused.
        drop(Limited::new(body, BATCHED_BYTES_MAX).collect().await);

        let (status, body) = self.respond(&head);
        let response = Response::builder()
            .status(status)
            .header(CONTENT_TYPE, "application/json");
        Ok(response.body(body.into()).expect("a valid status"))
    }
}
