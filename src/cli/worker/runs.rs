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

use crate::worker::capture::Cleaner;
use crate::worker::command::{self, failure};
use crate::worker::config::{Config, Job};
use crate::worker::logs;
use crate::worker::output::{message_with_log, read_progress};
use crate::worker::request::RunRequest;
use crate::worker::run_store::{Ending, Record, RunStore};
use xcron_client::{Error, OutputSender, Reporter};
use xcron_runtime::clock::Clock;
use xcron_types::job_output::OutputUpdate;
use xcron_types::jobs::{ClaimResponse, ClaimedReport, REPORTS_PATH, ReportRequest, ReportStatus};
use xcron_types::json;
use xcron_types::limits::WORKER_REMEMBERED_MS;

/// Minimum and maximum interval between heartbeats. Heartbeats are sent even if the task does not require them, because
/// the worker learns of a cancellation from their responses.
const HEARTBEAT_INTERVAL: (Duration, Duration) = (Duration::from_millis(300), Duration::from_secs(10));
/// Interval for reading the progress file, and for retrying a failed heartbeat.
const TICK: Duration = Duration::from_secs(1);
/// Initial and maximum delay between retries of a claim (the request for the sole right to execute a run) or of a final
/// report. Keep the maximum below five seconds, because a newly elected leader in the xcron cluster relies on a retry
/// arriving within that time.
const REPORT_BACKOFF: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(4));
/// Minimum time for which the worker retries a claim (its request for the sole right to execute a run), even if the
/// task's timeout is shorter, so that the retries outlast a leader election in the xcron cluster.
const CLAIM_TIMEOUT_MIN: Duration = Duration::from_mins(1);
const PRUNE_INTERVAL: Duration = Duration::from_mins(1);
/// The worker terminates a command this long after the task's timeout, so that xcron times out first and records
/// `job_timeout`.
const TIMEOUT_MARGIN: Duration = Duration::from_secs(1);
/// The resolution of `webhook-timestamp`.
const TIMESTAMP_STEP: Duration = Duration::from_secs(1);

/// The result of asking xcron for the sole right to execute a run. `Won` is saved to disk first, so that a repeated
/// request or a restart cannot contradict the response "started".
#[derive(Clone)]
pub(super) enum ClaimResult {
    Won {
        fence: Option<u64>,
    },
    /// xcron granted the claim, but the worker could not save that, so the run fails without starting. Holds the error.
    Unsaved(String),
    Lost,
    /// Every node rejected the claim with a permanent error. Holds the error messages.
    Refused(String),
}

pub(super) struct Worker {
    config: Mutex<Arc<Config>>,
    run_store: Mutex<RunStore>,
    pub(super) clock: Arc<dyn Clock>,
    is_stopping: AtomicBool,
    must_terminate: watch::Sender<bool>,
}

impl Worker {
    /// Creates the worker, and resumes the runs that the previous worker process left unfinished or unreported.
    pub(super) fn start(config: Config, run_store: RunStore, clock: Arc<dyn Clock>) -> Arc<Self> {
        let unsettled: Vec<String> = run_store.unsettled().map(str::to_owned).collect();
        let worker = Arc::new(Self {
            config: Mutex::new(Arc::new(config)),
            run_store: Mutex::new(run_store),
            clock,
            is_stopping: AtomicBool::new(false),
            must_terminate: watch::Sender::new(false),
        });
        for id in unsettled {
            let worker = worker.clone();
            tokio::spawn(async move { Run { worker, id }.resume().await });
        }
        tokio::spawn(worker.clone().prune_logs());
        worker
    }

    pub(super) fn config(&self) -> Arc<Config> {
        self.config.lock().clone()
    }

    /// Uses `config` from now on. Commands that are already running keep their old job definition.
    pub(super) fn replace_config(&self, config: Config) {
        *self.config.lock() = Arc::new(config);
    }

    pub(super) fn refuse_new_runs(&self) {
        self.is_stopping.store(true, Ordering::SeqCst);
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::SeqCst)
    }

    pub(super) fn terminate_commands(&self) {
        self.must_terminate.send_replace(true);
    }

    pub(super) async fn until(&self, holds: impl Fn(&RunStore) -> bool) {
        while !self.run_store(|run_store| holds(run_store)) {
            sleep(Duration::from_millis(50)).await;
        }
    }

    /// Calls `work` with the run store locked. Uses `block_in_place`, because the lock is held during disk syncs.
    pub(super) fn run_store<T>(&self, work: impl FnOnce(&mut RunStore) -> T) -> T {
        block_in_place(|| work(&mut self.run_store.lock()))
    }

    /// Saves a new run. Then, in the background, claims it (asks xcron for the sole right to execute it) and executes
    /// it. The returned channel gets the claim's result.
    pub(super) fn begin(
        self: &Arc<Self>,
        run_store: &mut RunStore,
        job: &Job,
        request: RunRequest,
    ) -> io::Result<oneshot::Receiver<ClaimResult>> {
        let (shortest, longest) = HEARTBEAT_INTERVAL;
        let heartbeat = (request.headers.heartbeat).map_or(longest, |most| (most / 3).clamp(shortest, longest));
        let record = Record {
            job: request.job.clone(),
            sent_secs: request.sent_secs,
            reports: vec![request.headers.report_path.clone()],
            heartbeat_ms: json::Duration::from(heartbeat).as_millis(),
            ended: None,
            unreported: None,
            claimant: Some(Reporter::new_claimant()),
            is_unconfirmed: true,
            log: Some(logs::location(&self.log_path(&request))),
        };
        run_store.begin(&request.id, record)?;
        let (worker, id, job) = (self.clone(), request.id.clone(), job.clone());
        let (claimed, result) = oneshot::channel();
        tokio::spawn(async move { Run { worker, id }.execute(&job, request, claimed).await });
        Ok(result)
    }

    pub(super) fn log_path(&self, request: &RunRequest) -> PathBuf {
        logs::path(&self.config().state, request.sent_secs, &request.id)
    }

    async fn prune_logs(self: Arc<Self>) {
        loop {
            let open: Vec<_> = self.run_store(|run_store| run_store.unsettled().map(str::to_owned).collect());
            block_in_place(|| logs::prune(&self.config().state, self.clock.wall_ms(), &open));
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
    fn record(&self) -> Record {
        let record = self.worker.run_store(|run_store| run_store.get(&self.id).cloned());
        record.expect("an unsettled run is never forgotten")
    }

    fn path(&self, extension: &str) -> PathBuf {
        self.worker.run_store(|run_store| run_store.path(&self.id, extension))
    }

    async fn execute(&self, job: &Job, request: RunRequest, respond: oneshot::Sender<ClaimResult>) {
        // Wait at least a second before reporting a failure. xcron's retry then has a later `webhook-timestamp`, so the
        // worker can tell it from a replay of this request.
        let next_second = sleep(TIMESTAMP_STEP);
        let (limit, never) = (
            request.headers.timeout.unwrap_or_default().max(CLAIM_TIMEOUT_MIN),
            Notify::new(),
        );
        let report = tokio::select! {
            claimed = self.claim() => {
                // Ignore errors: the request handler may have stopped waiting for the claim.
                drop(respond.send(claimed.clone()));
                match claimed {
                    ClaimResult::Won { fence } => self.run_command(job, request, fence).await,
                    ClaimResult::Unsaved(why) => failure(format!("the command has not started, because {why}")),
                    ClaimResult::Lost | ClaimResult::Refused(_) => return,
                }
            }
            // The claim timed out or the worker is stopping. Report a failure, because xcron may have granted the claim
            // and would then wait for a result.
            why = self.reason_to_stop(Some((limit, limit)), &never) => {
                failure(format!("{why}; the command has not started, because no node confirmed its claim"))
            }
        };
        let has_failed = report.status == ReportStatus::Failed;
        self.end(report);
        if has_failed {
            next_second.await;
        }
        self.report().await;
    }

    /// Asks xcron for the sole right to execute this run, retrying until xcron decides. Saves a granted claim, and
    /// deletes the run's record otherwise.
    async fn claim(&self) -> ClaimResult {
        let mut claim = ClaimedReport::from(ReportRequest::new(ReportStatus::Running));
        claim.message = Some("started".to_owned());
        let mut pause = REPORT_BACKOFF.0;
        loop {
            let next_try = sleep(pause);
            let results = self.send(&self.record(), claim.clone()).await;
            let claimed = match decisive(&results) {
                Some(Ok(response)) if !response.cancel => return self.confirm(response.fence),
                Some(Ok(_)) => ClaimResult::Lost,
                None => ClaimResult::Refused(causes(&results)),
                Some(Err(_)) => {
                    if pause == REPORT_BACKOFF.0 {
                        warn!(
                            id = self.id,
                            "the claim is not confirmed yet; retrying: {}",
                            causes(&results)
                        );
                    }
                    next_try.await;
                    pause = (pause * 2).min(REPORT_BACKOFF.1);
                    continue;
                }
            };
            info!(id = self.id, "job not started: its claim has lost or was refused");
            self.worker.run_store(|run_store| run_store.forget(&self.id));
            return claimed;
        }
    }

    fn confirm(&self, fence: Option<u64>) -> ClaimResult {
        match self.worker.run_store(|run_store| run_store.confirm(&self.id)) {
            Ok(()) => ClaimResult::Won { fence },
            Err(cause) => ClaimResult::Unsaved(format!("the worker cannot save its state: {cause}")),
        }
    }

    async fn run_command(&self, job: &Job, mut request: RunRequest, fence: Option<u64>) -> ClaimedReport {
        let of_task = request.headers.timeout.map(|limit| (limit + TIMEOUT_MARGIN, limit));
        let timeout = of_task.into_iter().chain(job.timeout.map(|limit| (limit, limit))).min();
        request.set("XCRON_PROGRESS_FILE", self.path("progress").display());
        if let Some(fence) = fence {
            request.set("XCRON_FENCE", fence);
        }

        let cancelled = Notify::new();
        let finished = self.run_after_inherited(job, request, self.reason_to_stop(timeout, &cancelled));
        self.with_heartbeats(Box::pin(finished), &cancelled, Some(Cleaner::new(&job.environment)))
            .await
    }

    /// Runs the command once the job's commands from before a crash have ended. xcron cannot prevent that overlap: it
    /// gave up on those runs if their heartbeats stopped for long enough.
    async fn run_after_inherited(
        &self,
        job: &Job,
        request: RunRequest,
        stop: impl Future<Output = String>,
    ) -> ClaimedReport {
        let mut stop = pin!(stop);
        let is_free = |run_store: &RunStore| !run_store.has_inherited_run(&request.job);
        if !self.worker.run_store(|run_store| is_free(run_store)) {
            info!(
                job = request.job,
                id = self.id,
                "job waits for its command from before the restart"
            );
            tokio::select! {
                () = self.worker.until(is_free) => {}
                why = &mut stop => {
                    return failure(format!("{why}; the command has not started, because an earlier one was stopping"));
                }
            }
        }

        info!(job = request.job, id = self.id, "job started");
        let lock = self.path("guard");
        let log = self.worker.log_path(&request);
        let live = watch::Sender::default();
        tokio::select! {
            report = command::run(job, request, &lock, log, &live, stop) => report,
            never = self.send_output(&live) => match never {},
        }
    }

    /// Sends the command's latest output to the run's newest report URL, until the future is dropped.
    async fn send_output(&self, live: &watch::Sender<OutputUpdate>) -> std::convert::Infallible {
        drop(live.subscribe().wait_for(|update| !update.output.is_empty()).await);

        let mut sender = OutputSender::default();
        loop {
            let record = self.record();
            let path = record.reports.last().expect("an unsettled run has a report URL");
            let mut update = live.borrow().clone();
            update.claimant = record.claimant;
            sender.send_and_wait(&self.worker.config().reporter, path, update).await;
        }
    }

    async fn resume(&self) {
        let record = self.record();
        if record.ended.is_none() {
            self.end(if record.is_unconfirmed {
                failure("the worker or its machine crashed before the command started".to_owned())
            } else {
                self.with_heartbeats(command::recover(&self.path("guard")), &Notify::new(), None)
                    .await
            });
        }
        self.report().await;
    }

    /// Waits until the run times out, xcron cancels it or the worker stops, and returns that reason as text. `timeout`
    /// is the time to wait, followed by the configured limit to quote in the text.
    async fn reason_to_stop(&self, timeout: Option<(Duration, Duration)>, cancelled: &Notify) -> String {
        let (wait, limit) = timeout.unwrap_or((Duration::MAX, Duration::MAX));
        let mut must_terminate = self.worker.must_terminate.subscribe();
        tokio::select! {
            () = sleep(wait) => format!("timed out after {}", json::Duration::from(limit)),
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
    async fn send_heartbeats(
        &self,
        progress: &Path,
        cancelled: &Notify,
        mut cleaner: Option<Cleaner>,
    ) -> std::convert::Infallible {
        let clock = &self.worker.clock;
        let (mut report, mut next, mut is_failing) = (ReportRequest::new(ReportStatus::Running), Duration::ZERO, false);
        let (interval, mut claimed) = (Duration::from_millis(self.record().heartbeat_ms), Vec::new());
        // Delay the first heartbeat, because xcron would not store one that arrives right after the claim.
        sleep(interval.min(TICK)).await;
        loop {
            let record = self.record();
            if let Some(cleaner) = &mut cleaner
                && let Some(new) = read_progress(progress, cleaner).filter(|new| *new != report)
            {
                (report, next) = (new, Duration::ZERO);
            }
            // When xcron sends this run again, the request has a new report URL, at which the worker must claim the run
            // again. A heartbeat makes that claim, so send one at once if the URLs have changed.
            if clock.monotonic() >= next || record.reports != claimed {
                let sent = clock.monotonic();
                next = sent + interval;
                let results = self.send(&record, report.clone().into()).await;
                claimed = record.reports;
                if is_cancelled(&results) && claimed == self.record().reports {
                    cancelled.notify_one();
                }
                let failure = decisive(&results).is_none_or(Result::is_err).then(|| causes(&results));
                if let Some(cause) = &failure {
                    next = next.min(sent + TICK);
                    if !is_failing {
                        warn!(
                            id = self.id,
                            "heartbeats fail, and the job goes on; check `origins`: {cause}"
                        );
                    }
                }
                is_failing = failure.is_some();
            }
            sleep(
                next.saturating_sub(clock.monotonic())
                    .clamp(HEARTBEAT_INTERVAL.0 / 3, TICK),
            )
            .await;
        }
    }

    /// Adds the claimant id (which identifies this execution to xcron) and the log's location to a report, and sends it
    /// to each of the run's report URLs. Returns one result per URL, oldest URL first.
    async fn send(&self, record: &Record, mut report: ClaimedReport) -> Vec<Result<ClaimResponse, Error>> {
        let never_started = record.is_unconfirmed && record.ended.is_some();
        let log = record.log.as_deref().filter(|_| !never_started);
        report.message = report.message.map(|text| message_with_log(&text, log));
        report.claimant.clone_from(&record.claimant);
        let config = self.worker.config();
        join_all(
            record
                .reports
                .iter()
                .map(|path| config.reporter.send_claimed(path, &report)),
        )
        .await
    }

    fn end(&self, report: ClaimedReport) {
        let (job, result) = (self.record().job, report.message.as_deref().unwrap_or_default());
        let has_succeeded = report.status == ReportStatus::Succeeded;
        if has_succeeded {
            info!(job, id = self.id, "job succeeded");
        } else {
            warn!(job, id = self.id, "job failed: {result}");
        }
        let at_ms = self.worker.clock.wall_ms();
        (self.worker).run_store(|run_store| run_store.end(&self.id, Ending { at_ms, has_succeeded }, report));
    }

    /// Retries the final report until a node accepts it, all report URLs fail permanently, or the run's record expires.
    async fn report(&self) {
        let mut pause = REPORT_BACKOFF.0;
        loop {
            let record = self.record();
            let (Some(ended), Some(report)) = (record.ended, &record.unreported) else {
                return;
            };
            let next_try = sleep(pause);
            let results = self.send(&record, report.clone()).await;
            let is_expired = self.worker.clock.wall_ms() > ended.at_ms.saturating_add(WORKER_REMEMBERED_MS);
            if decisive(&results).is_none_or(Result::is_ok) || is_expired {
                if results.iter().all(Result::is_err) {
                    error!(id = self.id, "the result cannot be reported: {}", causes(&results));
                }
                if self
                    .worker
                    .run_store(|run_store| run_store.settle(&self.id, &record.reports))
                {
                    return;
                }
            } else if pause == REPORT_BACKOFF.0 {
                warn!(
                    id = self.id,
                    "the result is not reported yet; retrying: {}",
                    causes(&results)
                );
            } else {
                debug!(id = self.id, "the result is not reported yet: {}", causes(&results));
            }
            next_try.await;
            pause = (pause * 2).min(REPORT_BACKOFF.1);
        }
    }
}

/// Given one result for each of a run's report URLs, oldest first, picks the one that the worker acts on: the newest
/// that is not a permanent error. Its URL belongs to the attempt that xcron is waiting for. `None` if all URLs have
/// failed permanently.
fn decisive(results: &[Result<ClaimResponse, Error>]) -> Option<&Result<ClaimResponse, Error>> {
    results
        .iter()
        .rfind(|result| !result.as_ref().is_err_and(Reporter::is_permanent))
}

fn is_cancelled(results: &[Result<ClaimResponse, Error>]) -> bool {
    matches!(decisive(results), Some(Ok(response)) if response.cancel)
}

/// Joins the errors into one log message, with the secret part of each report URL removed.
fn causes(results: &[Result<ClaimResponse, Error>]) -> String {
    let errors = results.iter().filter_map(|result| result.as_ref().err());
    let chains =
        errors.flat_map(|error| std::iter::successors(Some(error as &dyn std::error::Error), |error| error.source()));
    let text = chains.map(ToString::to_string).collect::<Vec<_>>().join(": ");
    let words = text
        .split(' ')
        .map(|word| word.split(REPORTS_PATH).next().unwrap_or_default());
    words.collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use xcron_types::jobs::ReportResponse;

    fn unreachable() -> Result<ClaimResponse, Error> {
        Err(Error::NotSent {
            url: "http://a/v1/reports/ab.secret".to_owned(),
            source: "refused".into(),
        })
    }

    #[test]
    fn a_job_is_cancelled_only_if_its_newest_valid_report_url_says_so() {
        let says = |cancel| Ok(ClaimResponse::new(ReportResponse { cancel, late: false }, None));
        let invalid = || Err(Error::Invalid(String::new()));
        assert!(is_cancelled(&[says(true), invalid()]));
        assert!(is_cancelled(&[says(false), says(true)]));
        assert!(!is_cancelled(&[says(true), says(false)]));
        assert!(!is_cancelled(&[says(true), unreachable()]));
        assert!(!is_cancelled(&[invalid()]));
    }

    #[test]
    fn the_log_gets_no_report_url() {
        assert_eq!(causes(&[unreachable()]), "cannot reach http://a refused");
    }
}
