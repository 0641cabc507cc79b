//! Runs one execution of a long job, which passes through these states:
//!
//! 1. Claiming: the first heartbeat asks xcron for the sole right to run the job. If the claim loses, nothing runs.
//! 2. Running: the handler works while heartbeats and its log are sent in the background.
//! 3. Stopping, only after a cancellation: the handler is dropped, and heartbeats continue until every clone of its
//!    `Claim` is dropped too.
//! 4. Reporting: the result is retried until a node accepts it.
//!
//! For example, if two receivers get the same callback, both send a claim, and only the winner calls its handler.

use std::fmt::Display;
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use futures_util::FutureExt;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::error::Result;
use crate::instance;
use crate::job_log::JobLog;
use crate::output_sender::OutputSender;
use crate::reporter::{Execution, JobHeaders, Reporter, Shutdown, locked};
use xcron_types::jobs::{ClaimResponse, ClaimedReport, REPORTS_PATH, ReportRequest, ReportResponse, ReportStatus};
use xcron_types::limits::JOB_MESSAGE_BYTES_MAX;
use xcron_types::webhook::TEST_ID_PREFIX;

const HEARTBEAT_INTERVAL_MIN: Duration = Duration::from_millis(300);
/// The longest interval between heartbeats.
///
/// Heartbeats are sent even if the task does not require them: their responses carry cancellations, and xcron treats a
/// cancelled job as stopped after 30 seconds without a heartbeat.
const HEARTBEAT_INTERVAL_MAX: Duration = Duration::from_secs(10);
const REPEAT_INTERVAL: Duration = Duration::from_secs(1);
/// Minimum time for which a report is retried, so that even a job with a short timeout survives a leader election.
const REPEAT_FOR_MIN: Duration = Duration::from_mins(1);
/// How long to wait for cancelled work to stop. xcron itself stops waiting after this time.
const STOPPING_MAX: Duration = Duration::from_mins(10);
/// Time limit for each of two shutdown steps: waiting for cancelled work to stop, and sending its final report.
const SHUTDOWN_STEP_MAX: Duration = Duration::from_secs(5);

/// Proof that xcron has chosen this execution to run a long job.
///
/// A cancelled job counts as stopping until every clone is dropped, so give a clone to each thread or task that the
/// handler starts.
#[derive(Clone, Debug)]
pub struct Claim {
    pub(crate) period: Option<String>,
    fence: Option<u64>,
    is_cancelled: watch::Receiver<bool>,
    run_id: String,
    log: Arc<Mutex<JobLog>>,
}

impl Claim {
    pub(crate) fn of_test_call(run_id: String) -> Self {
        Self {
            fence: None,
            period: None,
            is_cancelled: watch::channel(false).1,
            run_id,
            log: Arc::default(),
        }
    }

    /// Returns the fencing token, a number that increases with each claim of the task. Your database can use it to
    /// reject writes from earlier executions. `None` in a test call, or if the cluster has not been upgraded to support
    /// claims.
    pub fn fence(&self) -> Option<u64> {
        self.fence
    }

    /// Returns the label of the period (day, week or month) that the run processes, such as `2027-03-02`. Only
    /// [`Receiver::receive_job`](crate::Receiver::receive_job) sets the label, from a header that is not signed.
    pub fn period(&self) -> Option<&str> {
        self.period.as_deref()
    }

    /// Adds a line to the job's output, of which xcron shows the last 16 KiB during and after the run. Also emits the
    /// line as a `tracing` event at the level `INFO`. Never waits for xcron.
    pub fn log(&self, text: impl Display) {
        let line = text.to_string();
        locked(&self.log).push(&line);
        tracing::info!(run = self.run_id, "{line}");
    }

    /// Whether xcron has told the job to stop.
    pub fn is_cancelled(&self) -> bool {
        *self.is_cancelled.borrow()
    }
}

impl Reporter {
    /// Shuts down gracefully; call this before the process exits. Refuses new jobs, and waits up to `grace` for running
    /// jobs. Any that remain are cancelled and reported as failed.
    ///
    /// Returns `false` if a job did not stop in time after its cancellation.
    pub async fn close(&self, grace: Duration) -> bool {
        for (phase, limit) in [
            (Shutdown::Grace, grace),
            (Shutdown::Cancelling, SHUTDOWN_STEP_MAX),
            (Shutdown::Abandoning, SHUTDOWN_STEP_MAX),
        ] {
            self.phase.send_modify(|current| *current = phase.max(*current));
            if timeout(limit, self.phase.closed()).await.is_ok() {
                return phase != Shutdown::Abandoning;
            }
        }
        false
    }

    pub(crate) fn is_closing(&self) -> bool {
        *self.phase.borrow() != Shutdown::NotBegun
    }

    /// Like [`run_claimed`](Self::run_claimed), for work that needs no [`Claim`]. `work` must do nothing until it is
    /// polled, because xcron may give the job to another execution, and `work` is then dropped without being polled.
    pub async fn run<E: Display>(
        &self,
        job: &JobHeaders,
        work: impl Future<Output = Result<String, E>>,
    ) -> Result<Option<ReportResponse>> {
        self.run_claimed(job, |_| work).await
    }

    /// Claims a long job (asks xcron for the sole right to run it) and runs it. Sends heartbeats meanwhile, then
    /// reports the job's output or error, retrying until a node accepts the report.
    ///
    /// Returns `None` without starting the work if another execution has the job, or if this is a test call. If the job
    /// is cancelled, drops the work and returns `None`. Fails if the claim or the result cannot be reported within the
    /// job's timeout, or within a minute if that is longer.
    pub async fn run_claimed<E: Display, F: Future<Output = Result<String, E>>>(
        &self,
        job: &JobHeaders,
        start: impl FnOnce(Claim) -> F,
    ) -> Result<Option<ReportResponse>> {
        // The token in a report URL starts with the run's id, followed by a dot.
        let token = job.report_path.trim_start_matches(REPORTS_PATH);
        let run_id = token.split('.').next().unwrap_or_default();
        if run_id.starts_with(TEST_ID_PREFIX) {
            return Ok(None);
        }

        // If xcron repeats the callback of a job that is already running here, do not start the work a second time.
        let running = locked(&self.executions).get(run_id).and_then(Weak::upgrade);
        if let Some(execution) = running {
            self.switch_to_new_report_url(job, &execution).await?;
            return Ok(None);
        }

        // `close` waits until this channel has no subscriber left, so subscribe before claiming the job.
        let mut shutdown_phase = self.phase.subscribe();

        // The first heartbeat is the claim. All reports, including the last, get the same type of response.
        let execution = Arc::new(Execution::new(job));
        let ClaimResponse {
            cancel: is_refused,
            fence: fencing_token,
            ..
        } = self.deliver(job, &job.report_path, &execution.heartbeat()).await?;
        if is_refused {
            return Ok(None);
        }
        self.register(run_id, &execution);

        let (cancel_sender, is_cancelled) = watch::channel(false);
        let log = Arc::new(Mutex::new(JobLog::default()));
        let work = start(Claim {
            // `Receiver::receive_job` sets the period, from a header of the callback.
            period: None,
            fence: fencing_token,
            is_cancelled,
            run_id: run_id.to_owned(),
            log: log.clone(),
        });

        // A shutdown first asks the work to stop, and later gives up waiting for it. The result is then in doubt.
        let shut_down = async {
            drop(shutdown_phase.wait_for(|phase| *phase >= Shutdown::Cancelling).await);
            cancel_sender.send_replace(true);
            drop(shutdown_phase.wait_for(|phase| *phase == Shutdown::Abandoning).await);
        };
        let (work_report, is_abandoned) = tokio::select! {
            biased;
            () = shut_down => (None, true),
            work_report = until_cancelled(work, &cancel_sender) => (work_report, false),
            never = self.send_heartbeats(job, &execution, &cancel_sender) => match never {},
            never = Box::pin(self.send_log(&execution, &log)) => match never {},
        };

        let was_cancelled = work_report.is_none();
        let reason = if self.is_closing() {
            "the receiver shut down while the job was running"
        } else {
            "stopped at xcron's request"
        };
        let mut report = execution.report(work_report.unwrap_or_else(|| failure(reason)));
        report.output = report
            .output
            .map(|final_output| locked(&log).followed_by(&final_output));
        if is_abandoned {
            report.in_doubt = Some(true);
        }

        // Keep the result, so that a repeated callback can send it to its own report URL.
        *locked(&execution.result) = Some(report.clone());
        let delivered = self.deliver(job, &execution.newest_report_path(), &report).await;
        if was_cancelled {
            return Ok(None);
        }
        delivered.map(|ClaimResponse { cancel, late, .. }| Some(ReportResponse { cancel, late }))
    }

    /// Remembers a running job for repeated callbacks, and forgets the jobs that have ended.
    fn register(&self, id: &str, execution: &Arc<Execution>) {
        let mut executions = locked(&self.executions);
        executions.retain(|_, known| known.strong_count() > 0);
        executions.insert(id.to_owned(), Arc::downgrade(execution));
    }

    /// Handles a repeated callback for a running job: switches the execution to the callback's new report URL, and
    /// resends any result. If xcron has given the job to another execution under the new URL, the next heartbeat
    /// cancels this one.
    async fn switch_to_new_report_url(&self, job: &JobHeaders, execution: &Execution) -> Result<()> {
        // The callback's signature does not cover the URL, so switch only after a node has accepted a report there.
        self.deliver(job, &job.report_path, &execution.heartbeat()).await?;
        locked(&execution.path).clone_from(&job.report_path);

        let result = locked(&execution.result).clone();
        if let Some(report) = result {
            self.deliver(job, &job.report_path, &report).await?;
        }
        Ok(())
    }

    /// Tells xcron periodically that the job is still running, until the future is dropped. Cancels the job when a
    /// response asks the job to stop.
    async fn send_heartbeats(
        &self,
        job: &JobHeaders,
        execution: &Execution,
        cancel_sender: &watch::Sender<bool>,
    ) -> std::convert::Infallible {
        // Send three heartbeats within the task's limit, so that a lost one does not fail the run.
        let interval = match job.heartbeat {
            Some(limit) => (limit / 3).clamp(HEARTBEAT_INTERVAL_MIN, HEARTBEAT_INTERVAL_MAX),
            None => HEARTBEAT_INTERVAL_MAX,
        };
        sleep(interval).await;

        loop {
            // Start both timers before the request, so that a slow response does not stretch the interval.
            let next_heartbeat = sleep(interval);
            let next_retry = sleep(interval.min(REPEAT_INTERVAL));

            let path = execution.newest_report_path();
            let Ok(response) = self.send_claimed(&path, &execution.heartbeat()).await else {
                next_retry.await;
                continue;
            };

            // A cancellation is out of date if a repeated callback has brought another report URL meanwhile.
            if response.cancel && path == execution.newest_report_path() {
                cancel_sender.send_replace(true);
            }
            next_heartbeat.await;
        }
    }

    async fn send_log(&self, execution: &Execution, log: &Mutex<JobLog>) -> std::convert::Infallible {
        let mut sender = OutputSender::default();
        loop {
            let mut update = locked(log).update();
            update.claimant = Some(execution.claimant.clone());
            sender
                .send_and_wait(self, &execution.newest_report_path(), update)
                .await;
        }
    }

    /// Sends a report, retrying until a node accepts it, the error is permanent, or the job's timeout has passed.
    async fn deliver(&self, job: &JobHeaders, path: &str, report: &ClaimedReport) -> Result<ClaimResponse> {
        let deadline = sleep(job.timeout.unwrap_or_default().max(REPEAT_FOR_MIN)).deadline();
        loop {
            let pause = sleep(REPEAT_INTERVAL);
            match self.send_claimed(path, report).await {
                Err(error) if !Self::is_permanent(&error) && pause.deadline() < deadline => pause.await,
                result => return result,
            }
        }
    }
}

/// Runs `work` and returns its final report. After a cancellation, drops `work`, waits up to `STOPPING_MAX` for all
/// clones of the job's `Claim` to be dropped, and returns `None`.
async fn until_cancelled<E: Display>(
    work: impl Future<Output = Result<String, E>>,
    cancel_sender: &watch::Sender<bool>,
) -> Option<ReportRequest> {
    // Check for cancellation first: a handler that noticed it may return `Ok` early, which must not count as success.
    tokio::select! {
        biased;
        () = async { drop(cancel_sender.subscribe().wait_for(|is_cancelled| *is_cancelled).await) } => {}
        result = AssertUnwindSafe(work).catch_unwind() => return Some(match result {
            Ok(Ok(output)) => success(output),
            // The alternate format `{:#}` makes error types such as those of anyhow and eyre include their causes.
            Ok(Err(error)) => failure(&format!("{error:#}")),
            Err(_) => failure("the handler panicked"),
        }),
    }

    // Each clone of the `Claim` holds a receiver of this channel, which closes when the last one is dropped.
    drop(timeout(STOPPING_MAX, cancel_sender.closed()).await);
    None
}

fn success(output: String) -> ReportRequest {
    ReportRequest {
        output: Some(output),
        ..ReportRequest::new(ReportStatus::Succeeded)
    }
}

fn failure(message: &str) -> ReportRequest {
    ReportRequest {
        output: Some(instance::describe()),
        message: Some(message[..message.floor_char_boundary(JOB_MESSAGE_BYTES_MAX)].to_owned()),
        ..ReportRequest::new(ReportStatus::Failed)
    }
}
