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
/// The made-up number of payments that a run of the `clearing` task reports.
const USUAL_PAYMENT_COUNT: u32 = 18_204;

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

        // The receivers behave alike. They have separate ports so that xcron gives each its own queue.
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

        // A query such as `?late=2027-03-02` names the day for which the bank's file is missing.
        let late_period = head.uri.query().and_then(|query| query.strip_prefix("late="));

        let (status, body) = match (head.uri.path(), JobHeaders::parse(&head.headers)) {
            ("/clear", Ok(job)) => {
                tokio::spawn(self.service.clone().simulate_payment_clearing(job, trigger.to_owned()));
                (202, r#"{"accepted": true}"#)
            }
            // `PERIOD` is the day that the run processes. Only the scheduled run for the late day fails, so that a
            // manual retry succeeds.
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

/// How the simulated work of a clearing job has ended.
#[derive(Clone, Copy, PartialEq, Eq)]
enum BatchesEnd {
    Completed,
    Cancelled,
}

impl Service {
    /// Simulates the demo's nightly job that clears a day's payments, and reports its outcome to xcron. Backfills and
    /// manual retries skip the slow part, so that their results appear quickly.
    async fn simulate_payment_clearing(self: Arc<Self>, job: JobHeaders, trigger: String) {
        let is_backfill = trigger == "backfill";
        let is_manual_retry = trigger == "redrive";
        if !is_backfill && !is_manual_retry {
            let end = self.simulate_batches_with_heartbeats(&job).await;
            if end == BatchesEnd::Cancelled {
                return;
            }
        }
        sleep(RUN_TIME_MIN).await;

        let (status, message) = if is_backfill {
            let day_number = self.backfilled_days.fetch_add(1, Ordering::Relaxed) + 1;
            backfill_outcome(day_number)
        } else {
            success_outcome(USUAL_PAYMENT_COUNT)
        };
        let report = ReportRequest {
            output: Some(format!("opening the ledger\nreading the day's payments\n{message}\n")),
            ..ReportRequest::new(status)
        };
        drop(self.reporter.send(&job.report_path, &report).await);

        // Keep one job running, so that the dashboard always has one to show. The runs of a backfill may end
        // together, and only one of them may start that job.
        self.start_next_job_if_idle(is_backfill).await;
    }

    /// Pretends to work through batches of payments, and sends a heartbeat for each. Stops early if xcron responds
    /// that the job is cancelled.
    async fn simulate_batches_with_heartbeats(&self, job: &JobHeaders) -> BatchesEnd {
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
                return BatchesEnd::Cancelled;
            }
            sleep(BATCH_TIME).await;
        }
        BatchesEnd::Completed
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

/// Makes up the status and message of a backfilled clearing run. `day_number` counts those runs from 1. One of them
/// fails, so that the demo's history shows a failure.
fn backfill_outcome(day_number: u32) -> (ReportStatus, String) {
    if day_number == FAILING_DAY {
        return (ReportStatus::Failed, "ledger is locked by job J-771".to_owned());
    }

    // These numbers are arbitrary. They only make the days look different.
    let extra_payments = day_number * 731 % 2_000;
    success_outcome(USUAL_PAYMENT_COUNT + extra_payments)
}

fn success_outcome(payment_count: u32) -> (ReportStatus, String) {
    (ReportStatus::Succeeded, format!("cleared {payment_count} payments"))
}
