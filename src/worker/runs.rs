//! Drives each run in the worker through three stages:
//!
//! 1. Claim: ask xcron for the sole right to execute the run. If the claim is lost or refused, forget the run.
//! 2. Run: execute the command and send heartbeats and output, until it exits, times out or is cancelled.
//! 3. Report: send the result until a node accepts it, or until retrying is pointless.
//!
//! A restarted worker resumes from the stored state. For example, after a crash in stage 2, it waits for the guard
//! process to terminate the command, and then reports how the command ended.

use std::io;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot, watch};
use tokio::task::block_in_place;
use tokio::time::sleep;
use tracing::{debug, error, info, warn};

use crate::capture::Cleaner;
use crate::command::{self, failure};
use crate::config::{Job, WorkerConfig};
use crate::logs;
use crate::output::{message_with_log, read_progress};
use crate::report_results::{OverallResult, describe_errors, is_accepted, is_cancelled, overall_result};
use crate::request::RunRequest;
use crate::run_store::{Ending, Record, RunStore};
use crate::timing::{self, Backoff, HeartbeatSchedule, TimeLimit};
use xcron_client::{Error, OutputSender, Reporter};
use xcron_runtime::clock::Clock;
use xcron_types::job_output::OutputUpdate;
use xcron_types::jobs::{ReportRequest, ReportResponse, ReportStatus};
use xcron_types::json;
use xcron_types::limits::WORKER_REMEMBERED_MS;

/// Minimum time for which the worker retries a claim (its request for the sole right to execute a run), even if the
/// task's timeout is shorter, so that the retries outlast a leader election in the xcron cluster.
const CLAIM_TIMEOUT_MIN: Duration = Duration::from_mins(1);
const PRUNE_INTERVAL: Duration = Duration::from_mins(1);
/// The resolution of `webhook-timestamp`.
const TIMESTAMP_STEP: Duration = Duration::from_secs(1);

/// The result of sending a report to one of a run's report URLs.
type ReportResult = Result<ReportResponse, Error>;

/// The result of asking xcron for the sole right to execute a run. `Won` is saved to disk first, so that a repeated
/// request or a restart cannot contradict the response "started".
#[derive(Clone)]
pub(crate) enum ClaimResult {
    Won {
        fence: Option<u64>,
    },
    /// xcron granted the claim, but the worker could not save that, so the run fails without starting. Holds the error.
    WonButDiskWriteFailed(String),
    Lost,
    /// Every node rejected the claim with a permanent error. Holds the error messages.
    Refused(String),
}

pub(crate) struct Worker {
    config: Mutex<Arc<WorkerConfig>>,
    run_store: Mutex<RunStore>,
    pub(crate) clock: Arc<dyn Clock>,
    is_stopping: AtomicBool,
    must_terminate: watch::Sender<bool>,
}

impl Worker {
    /// Creates the worker, and resumes the runs that the previous worker process left unfinished or unreported.
    pub(crate) fn start(config: WorkerConfig, run_store: RunStore, clock: Arc<dyn Clock>) -> Arc<Self> {
        let unreported_ids: Vec<String> = run_store.unreported_ids().map(str::to_owned).collect();
        let worker = Arc::new(Self {
            config: Mutex::new(Arc::new(config)),
            run_store: Mutex::new(run_store),
            clock,
            is_stopping: AtomicBool::new(false),
            must_terminate: watch::Sender::new(false),
        });

        for id in unreported_ids {
            let worker = worker.clone();
            tokio::spawn(async move { Run { worker, id }.resume().await });
        }

        tokio::spawn(worker.clone().prune_logs());
        worker
    }

    pub(crate) fn config(&self) -> Arc<WorkerConfig> {
        self.config.lock().clone()
    }

    /// Uses `config` from now on. Commands that are already running keep their old job definition.
    pub(crate) fn replace_config(&self, config: WorkerConfig) {
        *self.config.lock() = Arc::new(config);
    }

    pub(crate) fn refuse_new_runs(&self) {
        self.is_stopping.store(true, Ordering::SeqCst);
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::SeqCst)
    }

    pub(crate) fn terminate_commands(&self) {
        self.must_terminate.send_replace(true);
    }

    pub(crate) async fn wait_until(&self, condition: impl Fn(&RunStore) -> bool) {
        while !self.with_run_store(|run_store| condition(run_store)) {
            sleep(Duration::from_millis(50)).await;
        }
    }

    /// Calls `work` with the run store locked. Uses `block_in_place`, because the lock is held during disk syncs.
    pub(crate) fn with_run_store<T>(&self, work: impl FnOnce(&mut RunStore) -> T) -> T {
        block_in_place(|| work(&mut self.run_store.lock()))
    }

    /// Saves a new run, and spawns a Tokio task that asks the xcron server for the sole right to execute it and then
    /// does so. The returned channel gets the server's decision.
    pub(crate) fn start_run(
        self: &Arc<Self>,
        run_store: &mut RunStore,
        job: &Job,
        request: RunRequest,
    ) -> io::Result<oneshot::Receiver<ClaimResult>> {
        let heartbeat_interval = timing::heartbeat_interval(request.headers.heartbeat);
        let record = self.unclaimed_record(&request, heartbeat_interval);
        run_store.begin(&request.id, record)?;

        let run = Run {
            worker: self.clone(),
            id: request.id.clone(),
        };
        let job = job.clone();
        let (claim_sender, claim_receiver) = oneshot::channel();
        tokio::spawn(async move { run.execute(&job, request, claim_sender).await });

        Ok(claim_receiver)
    }

    /// Builds the stored state of a new run, whose claim xcron has yet to confirm.
    fn unclaimed_record(&self, request: &RunRequest, heartbeat_interval: Duration) -> Record {
        Record {
            job: request.job.clone(),
            sent_secs: request.sent_secs,
            reports: vec![request.headers.report_path.clone()],
            heartbeat_ms: json::Duration::from(heartbeat_interval).as_millis(),
            ended: None,
            unreported: None,
            claimant: Some(Reporter::new_claimant()),
            is_unconfirmed: true,
            log: Some(logs::location(&self.log_path(request))),
        }
    }

    pub(crate) fn log_path(&self, request: &RunRequest) -> PathBuf {
        logs::path(&self.config().state_directory, request.sent_secs, &request.id)
    }

    async fn prune_logs(self: Arc<Self>) {
        loop {
            let unreported: Vec<_> =
                self.with_run_store(|run_store| run_store.unreported_ids().map(str::to_owned).collect());
            block_in_place(|| logs::prune(&self.config().state_directory, self.clock.wall_ms(), &unreported));
            sleep(PRUNE_INTERVAL).await;
        }
    }
}

/// Drives a run that is unfinished or whose result is not reported yet. Each such run has exactly one `Run`.
struct Run {
    worker: Arc<Worker>,
    id: String,
}

impl Run {
    /// Returns a copy of the run's stored state. A repeated request can change that state at any time.
    fn load_record(&self) -> Record {
        let record = self.worker.with_run_store(|run_store| run_store.get(&self.id).cloned());
        record.expect("an unsettled run is never forgotten")
    }

    fn path(&self, extension: &str) -> PathBuf {
        self.worker
            .with_run_store(|run_store| run_store.path(&self.id, extension))
    }

    /// The file that stays locked while the run's command is running, and afterwards says how it ended.
    fn command_lock_path(&self) -> PathBuf {
        self.path("guard")
    }

    /// Claims the run, executes its command and reports the result. A claim asks xcron for the sole right to execute
    /// the run, and `claim_sender` gets xcron's decision.
    async fn execute(&self, job: &Job, request: RunRequest, claim_sender: oneshot::Sender<ClaimResult>) {
        // A failure is reported one second from now at the earliest, because xcron may retry as soon as it gets the
        // report. A retry within the same second would have this request's `webhook-timestamp`, and this worker would
        // refuse it as a replay.
        let one_second_timer = sleep(TIMESTAMP_STEP);

        let report = match self.claim_unless_stopped(request.headers.timeout).await {
            Ok(claim_result) => {
                // Ignore errors: the request handler may have stopped waiting for the claim.
                drop(claim_sender.send(claim_result.clone()));
                match claim_result {
                    // `fence` is a rising number with which the command's database can reject earlier executions.
                    ClaimResult::Won { fence } => self.run_with_heartbeats(job, request, fence).await,
                    ClaimResult::WonButDiskWriteFailed(reason) => {
                        failure(format!("the command has not started, because {reason}"))
                    }
                    // The run does not belong to this worker, so there is no result to report.
                    ClaimResult::Lost | ClaimResult::Refused(_) => return,
                }
            }
            // xcron may have granted the claim although no response arrived. It would then wait for a result.
            Err(reason) => failure(format!(
                "{reason}; the command has not started, because no node confirmed its claim"
            )),
        };

        let has_failed = report.status == ReportStatus::Failed;
        self.save_result(report);
        if has_failed {
            one_second_timer.await;
        }
        self.send_saved_result().await;
    }

    /// Claims the run from xcron. If the time runs out or the worker stops first, returns that reason as the error.
    async fn claim_unless_stopped(&self, task_timeout: Option<Duration>) -> Result<ClaimResult, String> {
        let time_limit = TimeLimit::new(task_timeout.unwrap_or_default().max(CLAIM_TIMEOUT_MIN));
        // Cancellations arrive in responses to heartbeats, which have not begun yet. So nothing signals this.
        let never_cancelled = Notify::new();
        tokio::select! {
            claim_result = self.claim() => Ok(claim_result),
            reason = self.wait_for_stop_reason(time_limit, &never_cancelled) => Err(reason),
        }
    }

    /// Asks xcron for the sole right to execute this run, retrying until xcron decides. Saves a granted claim, and
    /// deletes the run's record otherwise.
    async fn claim(&self) -> ClaimResult {
        // A claim is an ordinary report that the run is running.
        let mut claim = ReportRequest::new(ReportStatus::Running);
        claim.message = Some("started".to_owned());

        let mut backoff = Backoff::new();
        loop {
            // Start the timer first, so that the time spent sending counts towards the delay.
            let next_try = backoff.start_timer();
            let results = self.send_to_all_urls(&self.load_record(), claim.clone()).await;

            match overall_result(&results) {
                // xcron responds with `cancel` if another worker has the run, or if the run has ended.
                OverallResult::Accepted(response) if response.cancel => {
                    self.forget_unclaimed();
                    return ClaimResult::Lost;
                }
                OverallResult::Accepted(response) => return self.save_won_claim(response.fence),
                OverallResult::FailedPermanently => {
                    self.forget_unclaimed();
                    return ClaimResult::Refused(describe_errors(&results));
                }
                OverallResult::FailedTemporarily => {}
            }

            if backoff.is_first_try() {
                warn!(
                    id = self.id,
                    "the claim is not confirmed yet; retrying: {}",
                    describe_errors(&results)
                );
            }
            next_try.await;
            backoff.increase();
        }
    }

    /// Deletes the record of a run that xcron has not allowed this worker to execute.
    fn forget_unclaimed(&self) {
        info!(id = self.id, "job not started: its claim has lost or was refused");
        self.worker.with_run_store(|run_store| run_store.forget(&self.id));
    }

    fn save_won_claim(&self, fence: Option<u64>) -> ClaimResult {
        match self.worker.with_run_store(|run_store| run_store.confirm(&self.id)) {
            Ok(()) => ClaimResult::Won { fence },
            Err(cause) => ClaimResult::WonButDiskWriteFailed(format!("the worker cannot save its state: {cause}")),
        }
    }

    /// Runs the command while sending heartbeats, and returns the final report. `fence` is xcron's fencing token, with
    /// which the command's database can reject writes from earlier executions.
    async fn run_with_heartbeats(&self, job: &Job, mut request: RunRequest, fence: Option<u64>) -> ReportRequest {
        let time_limit = TimeLimit::shorter_of(job.timeout, request.headers.timeout);

        request.set_variable("XCRON_PROGRESS_FILE", self.path("progress").display());
        if let Some(fence) = fence {
            request.set_variable("XCRON_FENCE", fence);
        }

        // xcron cancels a run in its response to a heartbeat. The heartbeat loop then signals `cancelled`, which
        // completes `stop`, which terminates the command.
        let cancelled = Notify::new();
        let stop = self.wait_for_stop_reason(time_limit, &cancelled);
        let command = Box::pin(self.run_command(job, request, stop));

        // The cleaner redacts the job's secrets from the progress messages in heartbeats.
        let cleaner = Cleaner::new(&job.environment);
        self.with_heartbeats(command, &cancelled, Some(cleaner)).await
    }

    /// Runs the command while streaming its output to the xcron server, and returns the final report. If `stop`
    /// completes, the run ends early, and the text from `stop` is reported as the reason.
    ///
    /// First waits for any command of the same job that a crashed worker has left running. The server cannot prevent
    /// that overlap, because it gives up on a run whose heartbeats have stopped.
    async fn run_command(&self, job: &Job, request: RunRequest, stop: impl Future<Output = String>) -> ReportRequest {
        let mut stop = pin!(stop);
        let has_leftover = |run_store: &RunStore| run_store.has_run_from_before_restart(&request.job);
        if self.worker.with_run_store(|run_store| has_leftover(run_store)) {
            info!(
                job = request.job,
                id = self.id,
                "job waits for its command from before the restart"
            );
            tokio::select! {
                () = self.worker.wait_until(|run_store| !has_leftover(run_store)) => {}
                reason = &mut stop => {
                    return failure(format!("{reason}; the command has not started, because an earlier one was stopping"));
                }
            }
        }

        info!(job = request.job, id = self.id, "job started");
        let lock_path = self.command_lock_path();
        let log_path = self.worker.log_path(&request);
        // The command writes to `live_output`, and `send_output` forwards that to the server. `send_output` never
        // returns, so the `select!` ends when the command does.
        let live_output = watch::Sender::default();
        tokio::select! {
            report = command::run(job, request, &lock_path, log_path, &live_output, stop) => report,
            never = self.send_output(&live_output) => match never {},
        }
    }

    /// Sends the command's latest output to the run's newest report URL, until the future is dropped.
    async fn send_output(&self, live: &watch::Sender<OutputUpdate>) -> std::convert::Infallible {
        drop(live.subscribe().wait_for(|update| !update.output.is_empty()).await);

        let mut sender = OutputSender::default();
        loop {
            let record = self.load_record();
            let path = record.reports.last().expect("an unsettled run has a report URL");
            let mut update = live.borrow().clone();
            update.claimant = record.claimant;
            sender.send_and_wait(&self.worker.config().reporter, path, update).await;
        }
    }

    /// Finishes and reports a run that the previous worker process has left behind.
    async fn resume(&self) {
        let record = self.load_record();
        if record.ended.is_none() {
            // A command starts only after xcron has confirmed this worker's sole right to execute the run.
            let report = if record.is_unconfirmed {
                failure("the worker or its machine crashed before the command started".to_owned())
            } else {
                self.recover_result().await
            };
            self.save_result(report);
        }

        self.send_saved_result().await;
    }

    /// Waits for a command from before the worker's restart to end, and returns its final report. Sends heartbeats
    /// meanwhile.
    async fn recover_result(&self) -> ReportRequest {
        let lock_path = self.command_lock_path();
        // The command's supervising process began to terminate it when the worker died, so a cancellation adds nothing.
        let ignored_cancellation = Notify::new();
        // Send no progress, because the secrets to redact from it are no longer known.
        let progress_cleaner = None;
        self.with_heartbeats(command::recover(&lock_path), &ignored_cancellation, progress_cleaner)
            .await
    }

    /// Waits until the run times out, xcron cancels it or the worker stops, and returns that reason as text.
    async fn wait_for_stop_reason(&self, limit: TimeLimit, cancelled: &Notify) -> String {
        let mut must_terminate = self.worker.must_terminate.subscribe();
        tokio::select! {
            () = sleep(limit.enforced) => format!("timed out after {}", json::Duration::from(limit.configured)),
            () = cancelled.notified() => "terminated at xcron's request".to_owned(),
            _ = must_terminate.wait_for(|must| *must) => "terminated because the worker stopped".to_owned(),
        }
    }

    /// Sends heartbeats during `work`. They carry no progress without a `cleaner`: a restarted worker does not know
    /// which secrets an inherited command was given.
    async fn with_heartbeats<T>(
        &self,
        work: impl Future<Output = T>,
        cancelled: &Notify,
        cleaner: Option<Cleaner>,
    ) -> T {
        let progress = self.path("progress");
        tokio::select! {
            result = work => result,
            never = self.send_heartbeats(&progress, cancelled, cleaner) => match never {},
        }
    }

    /// Sends heartbeats until the future is dropped, and notifies `cancelled` when xcron cancels the run. Heartbeats
    /// continue after a cancellation, because xcron holds back the task's next run until this one has ended.
    ///
    /// Heartbeats carry the progress that the command writes to `progress_file`. That text may be sent only after
    /// `cleaner` has redacted its secrets, so without a cleaner no progress is sent.
    async fn send_heartbeats(
        &self,
        progress_file: &Path,
        cancelled: &Notify,
        mut cleaner: Option<Cleaner>,
    ) -> std::convert::Infallible {
        let clock = &self.worker.clock;
        let mut schedule = HeartbeatSchedule::new(Duration::from_millis(self.load_record().heartbeat_ms));
        let mut heartbeat = ReportRequest::new(ReportStatus::Running);
        let mut previous_urls: Vec<String> = Vec::new();

        sleep(schedule.initial_delay()).await;
        loop {
            let record = self.load_record();

            if let Some(cleaner) = &mut cleaner
                && let Some(latest) = read_progress(progress_file, cleaner)
                && latest != heartbeat
            {
                heartbeat = latest;
                schedule.make_due_now();
            }

            // If xcron sends this run again, the record gains a report URL. xcron expects a heartbeat there at once.
            if schedule.is_due(clock.monotonic()) || record.report_urls() != previous_urls {
                let sent_at = clock.monotonic();
                let results = self.send_to_all_urls(&record, heartbeat.clone()).await;
                // Ignore a cancellation if xcron has sent the run again meanwhile, because it wants the run after all.
                if is_cancelled(&results) && !self.was_sent_again_since(&record) {
                    cancelled.notify_one();
                }
                self.schedule_next_heartbeat(&mut schedule, sent_at, &results);
                previous_urls = record.into_report_urls();
            }

            sleep(schedule.time_to_next_check(clock.monotonic())).await;
        }
    }

    /// Whether xcron has sent the run again since `record` was loaded. That overrides an earlier cancellation.
    fn was_sent_again_since(&self, record: &Record) -> bool {
        record.report_urls() != self.load_record().report_urls()
    }

    /// Schedules the next heartbeat. `results` holds the last heartbeat's result for each URL that it was sent to. Logs
    /// a warning when heartbeats begin to fail.
    fn schedule_next_heartbeat(&self, schedule: &mut HeartbeatSchedule, sent_at: Duration, results: &[ReportResult]) {
        if is_accepted(results) {
            schedule.record_success(sent_at);
            return;
        }

        if !schedule.is_failing() {
            let cause = describe_errors(results);
            warn!(
                id = self.id,
                "heartbeats fail, and the job goes on; check `origins`: {cause}"
            );
        }
        schedule.record_failure(sent_at);
    }

    /// Adds the claimant id (which identifies this execution to xcron) and the log's location to a report, and sends it
    /// to each of the run's report URLs. Returns one result per URL, oldest URL first.
    async fn send_to_all_urls(&self, record: &Record, mut report: ReportRequest) -> Vec<ReportResult> {
        let never_started = record.is_unconfirmed && record.ended.is_some();
        let log = if never_started { None } else { record.log.as_deref() };
        report.message = report.message.map(|text| message_with_log(&text, log));
        report.claimant.clone_from(&record.claimant);

        let config = self.worker.config();
        let kill_after = config.jobs.get(&record.job).map(|job| job.kill_after);
        let heartbeat = Some(timing::declared_heartbeat(kill_after.unwrap_or_default()));
        let requests = record
            .reports
            .iter()
            .map(|path| config.reporter.send_with_heartbeat(path, &report, heartbeat));
        join_all(requests).await
    }

    /// Logs the run's result, and stores it until it has been reported.
    fn save_result(&self, report: ReportRequest) {
        let job = self.load_record().job;
        let has_succeeded = report.status == ReportStatus::Succeeded;
        if has_succeeded {
            info!(job, id = self.id, "job succeeded");
        } else {
            let reason = report.message.as_deref().unwrap_or_default();
            warn!(job, id = self.id, "job failed: {reason}");
        }

        let ending = Ending {
            at_ms: self.worker.clock.wall_ms(),
            has_succeeded,
        };
        self.worker
            .with_run_store(|run_store| run_store.end(&self.id, ending, report));
    }

    /// Retries the final report until a node accepts it, all report URLs fail permanently, or the run's record expires.
    async fn send_saved_result(&self) {
        let mut backoff = Backoff::new();
        loop {
            let record = self.load_record();
            let (Some(ending), Some(report)) = (record.ended, &record.unreported) else {
                // The run has no result left to report.
                return;
            };

            // Start the timer first, so that the time spent sending counts towards the delay.
            let next_try = backoff.start_timer();
            let results = self.send_to_all_urls(&record, report.clone()).await;

            if self.is_worth_retrying(&results, ending) {
                self.log_retry_of_result(&results, &backoff);
            } else {
                // Whether the report was accepted or is given up, these URLs are done. But the server may have sent the
                // run again during the request, which adds a report URL to the record. Then loop again.
                let is_finished = self.try_finish_reporting(record.report_urls(), &results);
                if is_finished {
                    return;
                }
            }

            next_try.await;
            backoff.increase();
        }
    }

    /// Whether the final report has failed only temporarily, and the run ended recently enough to keep trying.
    fn is_worth_retrying(&self, results: &[ReportResult], ending: Ending) -> bool {
        let is_expired = self.worker.clock.wall_ms() > ending.at_ms.saturating_add(WORKER_REMEMBERED_MS);
        let has_failed_temporarily = matches!(overall_result(results), OverallResult::FailedTemporarily);
        has_failed_temporarily && !is_expired
    }

    /// Logs why the final report must be sent again. Only the first failure is a warning.
    fn log_retry_of_result(&self, results: &[ReportResult], backoff: &Backoff) {
        let cause = describe_errors(results);
        if backoff.is_first_try() {
            warn!(id = self.id, "the result is not reported yet; retrying: {cause}");
        } else {
            debug!(id = self.id, "the result is not reported yet: {cause}");
        }
    }

    /// Marks the run as reported after the last try to send its result to `urls`, and logs an error if all of them
    /// failed. Returns `false` and leaves the run unreported if it has gained another report URL meanwhile.
    fn try_finish_reporting(&self, urls: &[String], results: &[ReportResult]) -> bool {
        if results.iter().all(Result::is_err) {
            let cause = describe_errors(results);
            error!(id = self.id, "the result cannot be reported: {cause}");
        }

        self.worker
            .with_run_store(|run_store| run_store.try_mark_reported(&self.id, urls))
    }
}
