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
/// The least time that a run of the demo's `clearing` task takes. A backfill or a retry takes only this long.
const RUN_TIME_MIN: Duration = Duration::from_millis(300);
/// The number of the backfilled run that fails, counting from 1.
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
    backfilled_days: AtomicU32,
    has_started_job: AtomicBool,
}

impl Services {
    /// Starts the demo's three receivers, each on a free loopback port. `apis` has the nodes' URLs, for job reports.
    pub(super) fn start(apis: &[String], client: Client) -> anyhow::Result<Self> {
        let service = Arc::new(Service {
            reporter: Reporter::new(apis)?,
            client,
            backfilled_days: AtomicU32::new(0),
            has_started_job: AtomicBool::new(false),
        });

        let start_endpoint = || {
            let listener = listen((Ipv4Addr::LOCALHOST, 0).into()).context("cannot listen for callbacks")?;
            let origin = format!("http://{}", listener.local_addr()?);
            let service = service.clone();
            tokio::spawn(serve(listener, Arc::new(Endpoint { service })));
            anyhow::Ok(origin)
        };

        Ok(Self {
            ledger: start_endpoint()?,
            shop: start_endpoint()?,
            warehouse: start_endpoint()?,
        })
    }
}

struct Endpoint {
    service: Arc<Service>,
}

impl Receive for Endpoint {
    /// Responds to a demo callback by its path: one starts a long job, two simulate failures, and the rest succeed.
    async fn receive(&self, request: Request<Incoming>) -> Result<Response<Full<Bytes>>, &'static str> {
        let (head, body) = request.into_parts();
        // The body is not needed, but reading it lets the connection be reused.
        drop(Limited::new(body, BATCHED_BYTES_MAX).collect().await);

        let header = |name| head.headers.get(name).and_then(|value| value.to_str().ok());
        let trigger = header(TRIGGER).unwrap_or_default();

        // The URL of `/bank-b` names a day whose file is late, as in `?late=2027-03-02`. Only that day's scheduled run
        // fails, so that a manual retry succeeds.
        let late_period = head.uri.query().and_then(|query| query.strip_prefix("late="));

        let (status, body) = match (head.uri.path(), JobHeaders::parse(&head.headers)) {
            ("/clear", Ok(job)) => {
                tokio::spawn(self.service.clone().simulate_payment_clearing(job, trigger.to_owned()));
                (202, r#"{"accepted": true}"#)
            }
            ("/bank-b", _) if trigger == "schedule" && header(PERIOD) == late_period => {
                (404, r#"{"error": "the bank has not uploaded this file yet"}"#)
            }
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
    /// Simulates the demo's nightly job that clears a day's payments, and reports its outcome. A run for a past day
    /// finishes quickly, so that the demo soon has a history.
    async fn simulate_payment_clearing(self: Arc<Self>, job: JobHeaders, trigger: String) {
        let is_backfill = trigger == "backfill";
        let is_manual_retry = trigger == "redrive";
        if !is_backfill && !is_manual_retry {
            let was_cancelled = !self.simulate_batches_with_heartbeats(&job).await;
            if was_cancelled {
                return;
            }
        }
        sleep(RUN_TIME_MIN).await;

        // Backfilled days count from 1, and one of them fails for show. Any other run gets 0, and succeeds.
        let day = if is_backfill {
            self.backfilled_days.fetch_add(1, Ordering::Relaxed) + 1
        } else {
            0
        };
        let (status, message) = if day == FAILING_DAY {
            (ReportStatus::Failed, "ledger is locked by job J-771".to_owned())
        } else {
            let invented_count = 18_204 + day * 731 % 2_000;
            (ReportStatus::Succeeded, format!("cleared {invented_count} payments"))
        };

        let report = ReportRequest {
            output: Some(format!("opening the ledger\nreading the day's payments\n{message}\n")),
            ..ReportRequest::new(status)
        };
        drop(self.reporter.send(&job.report_path, &report).await);

        // Keep one job running for the dashboard to show. Of all the backfilled runs, only one may start it.
        self.start_next_job_if_idle(is_backfill).await;
    }

    /// Pretends to work through batches of payments, with a heartbeat for each. Returns `false` if xcron has cancelled
    /// the job.
    async fn simulate_batches_with_heartbeats(&self, job: &JobHeaders) -> bool {
        // Start a third of the way through, so that the demo's dashboard shows some progress at once.
        let first_batch = BATCHES / 3;
        for batch in first_batch..BATCHES {
            let heartbeat = ReportRequest {
                progress: Some(f64::from(batch) / f64::from(BATCHES)),
                message: Some(format!("clearing batch {batch} of {BATCHES}")),
                ..ReportRequest::new(ReportStatus::Running)
            };

            let response = self.reporter.send(&job.report_path, &heartbeat).await;
            if response.is_ok_and(|response| response.cancel) {
                return false;
            }
            sleep(BATCH_TIME).await;
        }
        true
    }

    /// Starts a clearing job once the backfill is done, and another after each, so that the demo always has a running job.
    async fn start_next_job_if_idle(&self, after_backfill: bool) {
        let Ok(task) = self.client.tasks().get("clearing").await else {
            return;
        };
        if !task.queued.is_empty() || !task.running.is_empty() {
            return;
        }

        // Several runs of the backfill may find the task idle, but only one of them may start a job.
        let is_first_job = !self.has_started_job.swap(true, Ordering::Relaxed);
        if is_first_job || !after_backfill {
            drop(self.client.tasks().run("clearing").await);
        }
    }
}
