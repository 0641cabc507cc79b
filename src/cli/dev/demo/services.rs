//! The callback receivers of the demo tasks. Each has its own port, so that xcron treats it as a separate target
//! (scheme, host and port) with its own queue.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use anyhow::Context;
use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::header::CONTENT_TYPE;
use hyper::{Request, Response};
use tokio::time::sleep;
use xcron_types::webhook::PERIOD;

use xcron_bench::receiver::{Receive, serve};
use xcron_client::{Client, JobHeaders, Reporter};
use xcron_server::node::listen;
use xcron_types::jobs::{ReportRequest, ReportStatus};
use xcron_types::limits::BATCHED_BYTES_MAX;
use xcron_types::webhook::TRIGGER;

/// Number of progress steps, of `BATCH_TIME` each, in a scheduled or manual run of the demo's `clearing` task. A run
/// starts with the first third of the steps already counted as done.
const BATCHES: u32 = 120;
const BATCH_TIME: Duration = Duration::from_secs(5);
/// How long the demo's `clearing` task takes for each past day that is backfilled. The backfilled run with the number
/// `FAILING_DAY`, counting from 1, fails.
const PAST_DAY_TIME: Duration = Duration::from_millis(300);
const FAILING_DAY: u32 = 6;

/// The base URLs of the demo's three receivers.
pub(super) struct Services {
    pub(super) ledger: String,
    pub(super) shop: String,
    pub(super) warehouse: String,
}

struct Service {
    reporter: Reporter,
    client: Client,
    days: AtomicU32,
    has_begun: AtomicBool,
}

impl Services {
    pub(super) fn start(apis: &[String], client: Client) -> anyhow::Result<Self> {
        let (days, has_begun) = Default::default();
        let service = Arc::new(Service {
            reporter: Reporter::new(apis)?,
            client,
            days,
            has_begun,
        });
        let start = || {
            let listener = listen((Ipv4Addr::LOCALHOST, 0).into()).context("cannot listen for callbacks")?;
            let origin = format!("http://{}", listener.local_addr()?);
            tokio::spawn(serve(listener, Arc::new(Endpoint(service.clone()))));
            anyhow::Ok(origin)
        };
        Ok(Self {
            ledger: start()?,
            shop: start()?,
            warehouse: start()?,
        })
    }
}

struct Endpoint(Arc<Service>);

impl Receive for Endpoint {
    async fn receive(&self, request: Request<Incoming>) -> Result<Response<Full<Bytes>>, &'static str> {
        let (head, body) = request.into_parts();
        drop(Limited::new(body, BATCHED_BYTES_MAX).collect().await);
        let header = |name| head.headers.get(name).and_then(|value| value.to_str().ok());
        let is_late = header(TRIGGER) == Some("schedule")
            && header(PERIOD) == head.uri.query().and_then(|query| query.strip_prefix("late="));
        let (status, body) = match (head.uri.path(), JobHeaders::parse(&head.headers)) {
            ("/clear", Ok(job)) => {
                tokio::spawn(
                    self.0
                        .clone()
                        .clear(job, header(TRIGGER).unwrap_or_default().to_owned()),
                );
                (202, r#"{"accepted": true}"#)
            }
            ("/bank-b", _) if is_late => (404, r#"{"error": "the bank has not uploaded this file yet"}"#),
            ("/sync", _) => (500, r#"{"error": "connection pool exhausted", "database": "stock-db"}"#),
            _ => (200, r#"{"ok": true}"#),
        };
        let response = Response::builder()
            .status(status)
            .header(CONTENT_TYPE, "application/json");
        Ok(response.body(body.into()).expect("a valid status"))
    }
}

impl Service {
    async fn clear(self: Arc<Self>, job: JobHeaders, trigger: String) {
        let is_past = ["backfill", "redrive"].contains(&trigger.as_str());
        for batch in (BATCHES / 3..BATCHES).filter(|_| !is_past) {
            let heartbeat = ReportRequest {
                progress: Some(f64::from(batch) / f64::from(BATCHES)),
                message: Some(format!("clearing batch {batch} of {BATCHES}")),
                ..ReportRequest::new(ReportStatus::Running)
            };
            if (self.reporter.send(&job.report_path, &heartbeat).await).is_ok_and(|response| response.cancel) {
                return;
            }
            sleep(BATCH_TIME).await;
        }
        sleep(PAST_DAY_TIME).await;
        let day = if trigger == "backfill" {
            self.days.fetch_add(1, Ordering::Relaxed) + 1
        } else {
            0
        };
        let (status, message) = match day {
            FAILING_DAY => (ReportStatus::Failed, "ledger is locked by job J-771".to_owned()),
            _ => (
                ReportStatus::Succeeded,
                format!("cleared {} payments", 18_204 + day * 731 % 2_000),
            ),
        };
        let report = ReportRequest {
            output: Some(format!("opening the ledger\nreading the day's payments\n{message}\n")),
            ..ReportRequest::new(status)
        };
        drop(self.reporter.send(&job.report_path, &report).await);
        self.keep_busy(trigger != "backfill").await;
    }

    /// Starts a clearing job once the backfill is done, and another after each, so that the demo always has a running
    /// job. `was_own` is false if the job that just ended belonged to the backfill.
    async fn keep_busy(&self, was_own: bool) {
        let Ok(task) = self.client.tasks().get("clearing").await else {
            return;
        };
        if task.queued.is_empty()
            && task.running.is_empty()
            && (!self.has_begun.swap(true, Ordering::Relaxed) || was_own)
        {
            drop(self.client.tasks().run("clearing").await);
        }
    }
}
