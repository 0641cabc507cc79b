//! Runs one execution of a long job, which passes through these states:
//!
//! 1. Claiming: the first heartbeat asks xcron for the sole right to run the job. If the claim loses, nothing runs.
//! 2. Running: the handler works while heartbeats and its log are sent in the background.
//! 3. Stopping, only after a cancellation: the handler is dropped, and heartbeats continue until every clone of its
//!    `Claim` is dropped too.
//! 4. Reporting: the result is retried until a node accepts it.
//!
//! For example, if two receivers get the same callback, both send a claim, and only the winner calls its handler.

use std::any::Any;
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
use xcron_types::jobs::{REPORTS_PATH, ReportRequest, ReportResponse, ReportStatus};
use xcron_types::limits::{DECLARED_HEARTBEAT_MS, JOB_MESSAGE_BYTES_MAX};
use xcron_types::webhook::TEST_ID_PREFIX;

const HEARTBEAT_INTERVAL_MIN: Duration = Duration::from_millis(300);
/// The longest interval between heartbeats.
///
/// Heartbeats are sent even if the task does not require them: their responses carry cancellations, and xcron treats a
/// cancelled job as stopped after 30 seconds without a heartbeat.
const HEARTBEAT_INTERVAL_MAX: Duration = Duration::from_secs(10);
const DECLARED_HEARTBEAT: Option<Duration> = Some(Duration::from_millis(DECLARED_HEARTBEAT_MS));
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Minimum time for which a report is retried, so that even a job with a short timeout survives a leader election.
const RETRY_FOR_MIN: Duration = Duration::from_mins(1);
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
    /// reject writes from earlier executions. `None` in a test call.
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

/// Tells a job's work to stop, and notices when it has stopped.
///
/// Every [`Claim`] of the job holds a receiver of the channel, whose value says whether the job is cancelled.
struct Cancellation {
    sender: watch::Sender<bool>,
}

impl Cancellation {
    fn new() -> Self {
        Self {
            sender: watch::Sender::new(false),
        }
    }

    fn cancel(&self) {
        self.sender.send_replace(true);
    }

    /// Waits until [`Self::cancel`] has been called.
    async fn cancelled(&self) {
        let mut receiver = self.sender.subscribe();
        drop(receiver.wait_for(|is_cancelled| *is_cancelled).await);
    }

    /// Waits until the job's [`Claim`] and all its clones have been dropped, which closes the channel.
    async fn all_claims_dropped(&self) {
        self.sender.closed().await;
    }
}

/// A job that this execution has won the claim for, with the state that its work shares with the reporter.
struct ClaimedJob<'a> {
    headers: &'a JobHeaders,
    execution: &'a Execution,
    cancellation: Cancellation,
    log: Arc<Mutex<JobLog>>,
}

impl<'a> ClaimedJob<'a> {
    fn new(headers: &'a JobHeaders, execution: &'a Execution) -> Self {
        Self {
            headers,
            execution,
            cancellation: Cancellation::new(),
            log: Arc::default(),
        }
    }

    /// Creates the [`Claim`] that the job's handler receives. `fence` is the fencing token that xcron has granted.
    fn claim_for_handler(&self, run_id: &str, fence: Option<u64>) -> Claim {
        Claim {
            // The period comes from a header of the callback, so only `Receiver::receive_job` can fill it in.
            period: None,
            fence,
            is_cancelled: self.cancellation.sender.subscribe(),
            run_id: run_id.to_owned(),
            log: self.log.clone(),
        }
    }
}

/// How the work of a long job has ended.
enum WorkEnd {
    /// The handler has returned or panicked.
    Finished(ReportRequest),
    /// xcron or a shutdown has cancelled the work.
    Cancelled,
    /// A shutdown has given up waiting for cancelled work to stop.
    Abandoned,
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
            self.shutdown_phase
                .send_modify(|current| *current = phase.max(*current));
            if timeout(limit, self.shutdown_phase.closed()).await.is_ok() {
                return phase != Shutdown::Abandoning;
            }
        }
        false
    }

    pub(crate) fn is_closing(&self) -> bool {
        *self.shutdown_phase.borrow() != Shutdown::NotBegun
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
    /// Returns `None` without starting the work if the job is already claimed, here or by another receiver, or if the
    /// callback is only a test. If the job is cancelled, drops the work and returns `None`.
    ///
    /// Fails if the claim or the result cannot be reported. Each is retried for the job's timeout, but for at least a
    /// minute, unless the error is permanent.
    pub async fn run_claimed<E: Display, F: Future<Output = Result<String, E>>>(
        &self,
        job: &JobHeaders,
        start: impl FnOnce(Claim) -> F,
    ) -> Result<Option<ReportResponse>> {
        let run_id = run_id_of(&job.report_path);
        if run_id.starts_with(TEST_ID_PREFIX) {
            return Ok(None);
        }

        // If xcron repeats the callback of a job that is already running here, do not start the work a second time.
        // Each attempt has its own report URL, so the running job must report to the new one.
        if let Some(execution) = self.running_execution(run_id) {
            self.switch_to_new_report_url(job, &execution).await?;
            return Ok(None);
        }

        // A graceful shutdown waits for this job for as long as this subscription exists.
        let mut shutdown_phase = self.shutdown_phase.subscribe();

        let execution = Arc::new(Execution::new(job));
        let claim_response = self.request_claim(job, &execution).await?;
        let is_claim_refused = claim_response.cancel;
        if is_claim_refused {
            return Ok(None);
        }
        self.register(run_id, &execution);

        let claimed_job = ClaimedJob::new(job, &execution);
        let work = start(claimed_job.claim_for_handler(run_id, claim_response.fence));
        let end = self.supervise(&claimed_job, work, &mut shutdown_phase).await;
        self.report_end(&claimed_job, end).await
    }

    /// Asks xcron for the sole right to run the job. The execution's first heartbeat serves as that request.
    async fn request_claim(&self, job: &JobHeaders, execution: &Execution) -> Result<ReportResponse> {
        self.send_with_retries(job, &job.report_path, &execution.heartbeat())
            .await
    }

    /// Runs the job's `work` until it ends, or until a shutdown gives up on it. Meanwhile, sends heartbeats and the
    /// job's log to xcron.
    async fn supervise<E: Display>(
        &self,
        job: &ClaimedJob<'_>,
        work: impl Future<Output = Result<String, E>>,
        shutdown_phase: &mut watch::Receiver<Shutdown>,
    ) -> WorkEnd {
        tokio::select! {
            biased;
            () = cancel_on_shutdown(shutdown_phase, &job.cancellation) => WorkEnd::Abandoned,
            end = run_until_cancelled(work, &job.cancellation) => end,
            // The heartbeat and log loops never finish. They are dropped when a branch above completes.
            never = self.send_heartbeats(job.headers, job.execution, &job.cancellation) => match never {},
            never = Box::pin(self.send_log(job.execution, &job.log)) => match never {},
        }
    }

    /// Tells xcron how the job has ended, and returns xcron's response. For a cancelled job, returns `None`.
    async fn report_end(&self, job: &ClaimedJob<'_>, end: WorkEnd) -> Result<Option<ReportResponse>> {
        let has_finished = matches!(end, WorkEnd::Finished(_));
        let report = self.final_report(end, job.execution, &job.log);
        let response = self.send_final_report(job.headers, job.execution, &report).await;

        if has_finished {
            response.map(Some)
        } else {
            // A cancelled job has no result that could be lost, so ignore whether its report has arrived.
            Ok(None)
        }
    }

    /// Builds the report that tells xcron how a job has ended. The job's log precedes its final output.
    fn final_report(&self, end: WorkEnd, execution: &Execution, log: &Mutex<JobLog>) -> ReportRequest {
        // `Abandoned` means that a shutdown has given up waiting for the cancelled work to stop.
        let may_still_be_running = matches!(end, WorkEnd::Abandoned);
        let result = match end {
            WorkEnd::Finished(result) => result,
            WorkEnd::Cancelled | WorkEnd::Abandoned => failure(self.cancellation_reason()),
        };

        let mut report = execution.report(result);
        let final_output = report.output.take().unwrap_or_default();
        report.output = Some(locked(log).followed_by(&final_output));
        if may_still_be_running {
            // xcron does not automatically rerun a job that is in doubt, because its work may have been done.
            report.in_doubt = Some(true);
        }
        report
    }

    /// Says who has cancelled a job: a shutdown of this receiver, or else xcron.
    fn cancellation_reason(&self) -> &'static str {
        if self.is_closing() {
            "the receiver shut down while the job was running"
        } else {
            "stopped at xcron's request"
        }
    }

    /// Sends a job's final report, with retries. Also stores it in `execution`, so that it can be sent again if xcron
    /// repeats the callback with a new report URL.
    async fn send_final_report(
        &self,
        job: &JobHeaders,
        execution: &Execution,
        report: &ReportRequest,
    ) -> Result<ReportResponse> {
        *locked(&execution.result) = Some(report.clone());

        let path = execution.newest_report_path();
        self.send_with_retries(job, &path, report).await
    }

    /// Returns the execution of the run `run_id`, if this reporter is still running it.
    fn running_execution(&self, run_id: &str) -> Option<Arc<Execution>> {
        locked(&self.executions).get(run_id).and_then(Weak::upgrade)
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
        self.send_with_retries(job, &job.report_path, &execution.heartbeat())
            .await?;
        locked(&execution.path).clone_from(&job.report_path);

        let result = locked(&execution.result).clone();
        if let Some(report) = result {
            self.send_with_retries(job, &job.report_path, &report).await?;
        }
        Ok(())
    }

    /// Tells xcron periodically that the job is still running, until the future is dropped. Cancels the job when a
    /// response asks the job to stop.
    async fn send_heartbeats(
        &self,
        job: &JobHeaders,
        execution: &Execution,
        cancellation: &Cancellation,
    ) -> std::convert::Infallible {
        // `job.heartbeat` is the longest silence that the task allows. Send three heartbeats in that time, so that a
        // lost one does not fail the run.
        let interval = match job.heartbeat {
            Some(limit) => (limit / 3).clamp(HEARTBEAT_INTERVAL_MIN, HEARTBEAT_INTERVAL_MAX),
            None => HEARTBEAT_INTERVAL_MAX,
        };
        sleep(interval).await;

        loop {
            // Start both timers before the request, so that a slow response does not stretch the interval.
            let next_heartbeat = sleep(interval);
            let next_retry = sleep(interval.min(RETRY_INTERVAL));

            let path = execution.newest_report_path();
            let Ok(response) = self
                .send_with_heartbeat(&path, &execution.heartbeat(), DECLARED_HEARTBEAT)
                .await
            else {
                next_retry.await;
                continue;
            };

            // Each attempt of a run has its own report URL. If a new attempt has taken over this job during the
            // request, the response cancels only the old attempt, and the job must go on.
            if response.cancel && path == execution.newest_report_path() {
                cancellation.cancel();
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
    async fn send_with_retries(&self, job: &JobHeaders, path: &str, report: &ReportRequest) -> Result<ReportResponse> {
        let deadline = sleep(job.timeout.unwrap_or_default().max(RETRY_FOR_MIN)).deadline();
        loop {
            let pause = sleep(RETRY_INTERVAL);
            match self.send_with_heartbeat(path, report, DECLARED_HEARTBEAT).await {
                Err(error) if !Self::is_permanent(&error) && pause.deadline() < deadline => pause.await,
                result => return result,
            }
        }
    }
}

/// Extracts the run's id from a report path, whose last segment is the id, a dot, and the rest of a token.
fn run_id_of(report_path: &str) -> &str {
    let token = report_path.trim_start_matches(REPORTS_PATH);
    token.split('.').next().unwrap_or_default()
}

/// Cancels a job when the reporter's shutdown asks for that. Returns when the shutdown gives up waiting for the job.
async fn cancel_on_shutdown(phase: &mut watch::Receiver<Shutdown>, cancellation: &Cancellation) {
    // `wait_for` returns a lock guard, which is not needed.
    drop(phase.wait_for(|phase| *phase >= Shutdown::Cancelling).await);
    cancellation.cancel();
    drop(phase.wait_for(|phase| *phase == Shutdown::Abandoning).await);
}

/// Runs `work` until it finishes or is cancelled. After a cancellation, drops `work`, and waits up to `STOPPING_MAX`
/// for any threads or tasks that it has started to stop.
async fn run_until_cancelled<E: Display>(
    work: impl Future<Output = Result<String, E>>,
    cancellation: &Cancellation,
) -> WorkEnd {
    // Check for cancellation first: a handler that noticed it may return `Ok` early, which must not count as success.
    tokio::select! {
        biased;
        () = cancellation.cancelled() => {}
        result = AssertUnwindSafe(work).catch_unwind() => return WorkEnd::Finished(report_of(result)),
    }

    // A handler gives a clone of its `Claim` to each thread or task that it starts. So they have all stopped once the
    // last clone is dropped. The job counts as cancelled even if this wait times out.
    drop(timeout(STOPPING_MAX, cancellation.all_claims_dropped()).await);
    WorkEnd::Cancelled
}

/// Converts a handler's output, error or panic into the report for xcron.
fn report_of<E: Display>(result: Result<Result<String, E>, Box<dyn Any + Send>>) -> ReportRequest {
    match result {
        Ok(Ok(output)) => success(output),
        // The alternate format `{:#}` makes error types such as those of anyhow and eyre include their causes.
        Ok(Err(error)) => failure(&format!("{error:#}")),
        Err(_panic) => failure("the handler panicked"),
    }
}

fn success(output: String) -> ReportRequest {
    let mut report = ReportRequest::new(ReportStatus::Succeeded);
    report.output = Some(output);
    report
}

fn failure(message: &str) -> ReportRequest {
    let mut report = ReportRequest::new(ReportStatus::Failed);
    report.output = Some(instance::describe());
    report.message = Some(message[..message.floor_char_boundary(JOB_MESSAGE_BYTES_MAX)].to_owned());
    report
}
