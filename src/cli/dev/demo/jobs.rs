//! The simulated work of the demo's long jobs, with their output and their reports. The numbers in them are arbitrary.
//!
//! Errors of reports are ignored, because the demo must go on when a node is killed.

use std::fmt::Write;
use std::time::Duration;

use tokio::time::sleep;

use xcron_client::Client;
use xcron_types::job_output::OutputUpdate;
use xcron_types::jobs::{ReportRequest, ReportStatus};
use xcron_types::json::Timestamp;

pub(super) const CLEARING: &str = "clearing";
const BATCHES: u32 = 120;
const BATCH_TIME: Duration = Duration::from_secs(3);
/// A live clearing job begins with this many batches done, so that the dashboard shows some progress at once.
const HEAD_START_BATCHES: u32 = 30;
/// The batch at which last night's clearing has failed.
const FAILED_BATCH: u32 = 47;
const FAILURE: &str = "ledger is locked by job J-771";
/// The poller's runs with this number, modulo `POLLS_PER_FAILURE`, fail.
const FAILING_POLL: u64 = 4;
const POLLS_PER_FAILURE: u64 = 25;

/// What a clearing job has done so far.
struct Clearing {
    /// Makes the numbers differ from day to day.
    seed: u32,
    batches: u32,
    payments: u32,
    output: String,
}

impl Clearing {
    fn after_batches(seed: u32, batches: u32) -> Self {
        let mut clearing = Self {
            seed,
            batches: 0,
            payments: 0,
            output: "opening the ledger\nreading the day's payments\n".to_owned(),
        };
        for _ in 0..batches {
            clearing.clear_batch();
        }
        clearing
    }

    fn clear_batch(&mut self) {
        self.batches += 1;
        let payments = 120 + self.seed % 29 + self.batches * 37 % 61;
        self.payments += payments;
        writeln!(self.output, "batch {} of {BATCHES}: {payments} payments", self.batches)
            .expect("a string takes any text");
    }

    fn heartbeat(&self) -> ReportRequest {
        let mut report = ReportRequest::new(ReportStatus::Running);
        report.progress = Some(f64::from(self.batches) / f64::from(BATCHES));
        report.message = Some(format!("clearing batch {} of {BATCHES}", self.batches));
        report
    }

    fn output_update(&self) -> OutputUpdate {
        let mut update = OutputUpdate::new(&self.output);
        update.lines = Some(self.output.lines().count() as u64);
        update
    }

    fn success(&self) -> ReportRequest {
        let message = format!("cleared {} payments", self.payments);
        final_report(ReportStatus::Succeeded, &self.output, &message)
    }
}

/// The report of a job that has printed `output`, and then `last_line`.
fn final_report(status: ReportStatus, output: &str, last_line: &str) -> ReportRequest {
    let mut report = ReportRequest::new(status);
    report.output = Some(format!("{output}{last_line}\n"));
    report
}

/// The duration in milliseconds and the report of the clearing job that was due at `due`. The duration stays below the
/// task's `heartbeat`, so the job needs none.
pub(super) fn past_clearing(due: Timestamp, fails: bool) -> (u64, ReportRequest) {
    let day = u32::try_from(due.as_millis() / 86_400_000).unwrap_or(0);
    let seed = day % 97 * 41;
    let batch_ms = 1_700 + u64::from(seed % 29) * 35;

    if fails {
        let output = Clearing::after_batches(seed, FAILED_BATCH).output;
        let report = final_report(ReportStatus::Failed, &output, FAILURE);
        return (batch_ms * u64::from(FAILED_BATCH), report);
    }
    (
        batch_ms * u64::from(BATCHES),
        Clearing::after_batches(seed, BATCHES).success(),
    )
}

/// Plays a clearing job with live output and heartbeats, and then starts the next, so that one is always running.
/// `token` is the last part of the job's report URL.
pub(super) async fn clear(client: Client, token: String, trigger: String) {
    // A retry or a backfill skips the slow part, so that its result appears quickly.
    if trigger == "redrive" || trigger == "backfill" {
        sleep(BATCH_TIME).await;
        drop(
            client
                .report_job(&token, &Clearing::after_batches(0, BATCHES).success())
                .await,
        );
        return;
    }

    let mut clearing = Clearing::after_batches(0, HEAD_START_BATCHES);
    while clearing.batches < BATCHES {
        let response = client.report_job(&token, &clearing.heartbeat()).await;
        if response.is_ok_and(|response| response.cancel) {
            return;
        }
        drop(client.send_job_output(&token, &clearing.output_update()).await);

        sleep(BATCH_TIME).await;
        clearing.clear_batch();
    }
    drop(client.report_job(&token, &clearing.success()).await);

    let task = client.tasks().get(CLEARING).await;
    if task.is_ok_and(|task| task.running.is_empty()) {
        drop(client.tasks().run(CLEARING).await);
    }
}

/// Plays the poller's run with this number, which takes longer the more events it finds.
pub(super) async fn poll(client: Client, token: String, run: u64) {
    let events = run % 11 * 7 % 11 % 6;
    sleep(Duration::from_millis(150 + events * 120)).await;

    let report = if run % POLLS_PER_FAILURE == FAILING_POLL {
        final_report(ReportStatus::Failed, "", "the payment provider responded with 503")
    } else {
        final_report(ReportStatus::Succeeded, "", &format!("new payment events: {events}"))
    };
    drop(client.report_job(&token, &report).await);
}
