//! The life of a run in the worker: its admission, its heartbeats, and its final report.

use std::io;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::task::block_in_place;
use tokio::time::sleep;
use tracing::{debug, error, info, warn};

use crate::worker::command::{Finished, Process, orphan_gone};
use crate::worker::config::{Config, Job};
use crate::worker::ledger::{Ending, Ledger, Record, Standing};
use crate::worker::output::{message, read_progress};
use crate::worker::request::{Refusal, RunRequest};
use xcron_client::{Error, Reporter};
use xcron_runtime::clock::Clock;
use xcron_types::jobs::{REPORTS_PATH, ReportRequest, ReportResponse, ReportStatus};
use xcron_types::json;
use xcron_types::limits::{BODY_BYTES_MAX, WORKER_REMEMBERED_MS};

/// The least and the most time between heartbeats. The response to one is how a cancel arrives, so they are sent in any case.
const HEARTBEAT_INTERVAL: (Duration, Duration) = (Duration::from_millis(300), Duration::from_secs(10));
/// How often the progress file is read, and a heartbeat that failed is repeated.
const TICK: Duration = Duration::from_secs(1);
/// The first and the longest pause between tries of a final report.
const REPORT_BACKOFF: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(10));
/// Added to the task's timeout, so that the run's reason is xcron's `job_timeout`.
const TIMEOUT_MARGIN: Duration = Duration::from_secs(1);
/// The resolution of `webhook-timestamp`.
const TIMESTAMP_STEP: Duration = Duration::from_secs(1);

pub(super) struct Worker {
    config: Mutex<Arc<Config>>,
    ledger: Mutex<Ledger>,
    clock: Arc<dyn Clock>,
    is_stopping: AtomicBool,
    must_terminate: watch::Sender<bool>,
}

impl Worker {
    /// Resumes what an earlier worker has left unfinished.
    pub(super) fn start(config: Config, ledger: Ledger, clock: Arc<dyn Clock>) -> Arc<Self> {
        let unsettled: Vec<String> = ledger.unsettled().map(str::to_owned).collect();
        let worker = Arc::new(Self {
            config: Mutex::new(Arc::new(config)),
            ledger: Mutex::new(ledger),
            clock,
            is_stopping: AtomicBool::new(false),
            must_terminate: watch::Sender::new(false),
        });
        for id in unsettled {
            let worker = worker.clone();
            tokio::spawn(async move { Run { worker, id }.resume().await });
        }
        worker
    }

    pub(super) fn config(&self) -> Arc<Config> {
        self.config.lock().clone()
    }

    /// Running commands keep their jobs as they were.
    pub(super) fn replace_config(&self, config: Config) {
        *self.config.lock() = Arc::new(config);
    }

    pub(super) fn refuse_new_runs(&self) {
        self.is_stopping.store(true, Ordering::SeqCst);
    }

    pub(super) fn terminate_commands(&self) {
        self.must_terminate.send_replace(true);
    }

    pub(super) async fn until(&self, holds: impl Fn(&Ledger) -> bool) {
        while !self.ledger(|ledger| holds(ledger)) {
            sleep(Duration::from_millis(50)).await;
        }
    }

    /// The lock is held while the disk syncs.
    fn ledger<T>(&self, work: impl FnOnce(&mut Ledger) -> T) -> T {
        block_in_place(|| work(&mut self.ledger.lock()))
    }

    pub(super) async fn respond(self: &Arc<Self>, request: Request<Incoming>) -> Response<Full<Bytes>> {
        let (head, body) = request.into_parts();
        let body = Limited::new(body, BODY_BYTES_MAX).collect().await;
        let too_large = |_| {
            Refusal(
                StatusCode::PAYLOAD_TOO_LARGE,
                "the body is truncated or too large".to_owned(),
            )
        };
        // Nothing is awaited from here on, so a client that hangs up cannot leave a run half started.
        let admitted = body.map_err(too_large).and_then(|body| {
            let (config, now_ms) = (self.config(), self.clock.wall_ms());
            let request = RunRequest::parse(&config.secrets, now_ms, &head.headers, body.to_bytes())?;
            self.ledger(|ledger| self.admit(ledger, &config, request))
        });
        let (status, text) = match admitted {
            Ok((status, text)) => (status, text.to_owned()),
            Err(Refusal(status, text)) => {
                warn!(status = status.as_u16(), "request refused: {text}");
                (status, text)
            }
        };
        let response = Response::builder()
            .status(status)
            .header("content-type", "text/plain; charset=utf-8");
        response.body(Full::from(text)).expect("the head is a valid constant")
    }

    fn admit(
        self: &Arc<Self>,
        ledger: &mut Ledger,
        config: &Config,
        request: RunRequest,
    ) -> Result<(StatusCode, &'static str), Refusal> {
        let (id, name) = (request.id.clone(), &request.job);
        let refusal = |status, text: &str| Refusal(status, text.to_owned());
        let standing = ledger.standing(&id, request.sent_secs);
        if standing != Standing::Startable {
            info!(job = name, id, "request repeated");
        }
        match standing {
            Standing::Startable => {}
            Standing::Succeeded => return Ok((StatusCode::OK, "already succeeded")),
            Standing::Running => {
                ledger.repeat(&id, request.sent_secs, &request.headers.report_path);
                return Ok((StatusCode::ACCEPTED, "already started"));
            }
            Standing::Replayed => {
                let text = "this run has failed, and only a request with a later webhook-timestamp starts it again";
                return Err(refusal(StatusCode::CONFLICT, text));
            }
        }
        let unknown = || {
            Refusal(
                StatusCode::NOT_FOUND,
                message(&format!("the worker's file has no job {name:?}")),
            )
        };
        let job = config.jobs.get(name).ok_or_else(unknown)?;
        if self.is_stopping.load(Ordering::SeqCst) {
            return Err(refusal(StatusCode::SERVICE_UNAVAILABLE, "the worker is stopping"));
        }
        let busy = |text| Refusal(StatusCode::TOO_MANY_REQUESTS, text);
        if ledger.running(None) >= config.concurrency {
            return Err(busy(format!(
                "the worker has reached its `concurrency` of {}",
                config.concurrency
            )));
        }
        if let Some(limit) = job.concurrency.filter(|limit| ledger.running(Some(name)) >= *limit) {
            return Err(busy(format!("the job {name} has reached its `concurrency` of {limit}")));
        }
        ledger.make_room(self.clock.wall_ms()).map_err(busy)?;
        let (shortest, longest) = HEARTBEAT_INTERVAL;
        let heartbeat = (request.headers.heartbeat).map_or(longest, |most| (most / 3).clamp(shortest, longest));
        let record = Record {
            job: name.clone(),
            sent_secs: request.sent_secs,
            reports: vec![request.headers.report_path.clone()],
            heartbeat_ms: json::Duration::from(heartbeat).as_millis(),
            ended: None,
            unreported: None,
        };
        let unsaved = |cause| {
            Refusal(
                StatusCode::SERVICE_UNAVAILABLE,
                format!("the worker cannot save its state: {cause}"),
            )
        };
        ledger.begin(&id, record).map_err(unsaved)?;
        let (worker, job) = (self.clone(), job.clone());
        tokio::spawn(async move { Run { worker, id }.execute(&job, request).await });
        Ok((StatusCode::ACCEPTED, "started"))
    }
}

/// A run that the ledger has as unsettled. Exactly one of these exists for it.
struct Run {
    worker: Arc<Worker>,
    id: String,
}

impl Run {
    fn record(&self) -> Record {
        let record = self.worker.ledger(|ledger| ledger.get(&self.id).cloned());
        record.expect("an unsettled run is never forgotten")
    }

    fn path(&self, extension: &str) -> PathBuf {
        self.worker.ledger(|ledger| ledger.path(&self.id, extension))
    }

    async fn execute(&self, job: &Job, request: RunRequest) {
        info!(job = request.job, id = self.id, "job started");
        // A failure is reported no sooner, so that a retry has a later timestamp, which tells it from a replay.
        let next_second = sleep(TIMESTAMP_STEP);
        let of_task = request.headers.timeout.map(|limit| (limit + TIMEOUT_MARGIN, limit));
        let timeout = of_task.into_iter().chain(job.timeout.map(|limit| (limit, limit))).min();
        let cancelled = Notify::new();
        let report = match self.spawn(job, request) {
            Ok(process) => {
                let finished = process.finish(self.reason_to_stop(timeout, &cancelled));
                final_report(self.with_heartbeats(finished, &cancelled).await)
            }
            Err(cause) => failure(&format!(
                "cannot start the command in {}: {cause}",
                job.directory.display()
            )),
        };
        let has_failed = report.status == ReportStatus::Failed;
        self.end(report);
        if has_failed {
            next_second.await;
        }
        self.report().await;
    }

    async fn resume(&self) {
        if self.record().ended.is_none() {
            self.with_heartbeats(orphan_gone(&self.path("guard")), &Notify::new())
                .await;
            self.end(failure(
                "the worker or its machine crashed during this run; the command may have done all, part or none of its work",
            ));
        }
        self.report().await;
    }

    fn spawn(&self, job: &Job, request: RunRequest) -> io::Result<Process> {
        let mut variables = request.variables;
        let progress = self.path("progress").to_string_lossy().into_owned();
        variables.push(("XCRON_PROGRESS_FILE".to_owned(), progress));
        let input = job.stdin.clone().map_or(request.body, Bytes::from);
        Process::spawn(job, &variables, input, &self.path("guard"))
    }

    /// `timeout` is how long to wait, and the limit to name.
    async fn reason_to_stop(&self, timeout: Option<(Duration, Duration)>, cancelled: &Notify) -> String {
        let (wait, limit) = timeout.unwrap_or((Duration::MAX, Duration::MAX));
        let mut must_terminate = self.worker.must_terminate.subscribe();
        tokio::select! {
            () = sleep(wait) => format!("timed out after {}", json::Duration::from(limit)),
            () = cancelled.notified() => "terminated at xcron's request".to_owned(),
            _ = must_terminate.wait_for(|must| *must) => "terminated because the worker stopped".to_owned(),
        }
    }

    async fn with_heartbeats<T>(&self, work: impl Future<Output = T>, cancelled: &Notify) -> T {
        let progress = self.path("progress");
        tokio::select! {
            result = work => result,
            never = self.send_heartbeats(&progress, cancelled) => match never {},
        }
    }

    /// The first one goes at once: it marks the job as accepted even if the 202 is lost.
    async fn send_heartbeats(&self, progress: &Path, cancelled: &Notify) -> std::convert::Infallible {
        let clock = &self.worker.clock;
        let (mut report, mut next, mut is_failing) = (ReportRequest::new(ReportStatus::Running), Duration::ZERO, false);
        let interval = Duration::from_millis(self.record().heartbeat_ms);
        loop {
            if let Some(new) = read_progress(progress).filter(|new| *new != report) {
                (report, next) = (new, Duration::ZERO);
            }
            if clock.monotonic() >= next {
                next = clock.monotonic() + interval;
                let results = self.send(&self.record().reports, &report).await;
                if is_cancelled(&results) {
                    cancelled.notify_one();
                }
                let failure = results.iter().all(Result::is_err).then(|| causes(&results));
                if let Some(cause) = &failure {
                    next = next.min(clock.monotonic() + TICK);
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

    async fn send(&self, paths: &[String], report: &ReportRequest) -> Vec<Result<ReportResponse, Error>> {
        let config = self.worker.config();
        join_all(paths.iter().map(|path| config.reporter.send(path, report))).await
    }

    fn end(&self, report: ReportRequest) {
        let (job, result) = (self.record().job, report.message.as_deref().unwrap_or_default());
        let has_succeeded = report.status == ReportStatus::Succeeded;
        if has_succeeded {
            info!(job, id = self.id, "job succeeded");
        } else {
            warn!(job, id = self.id, "job failed: {result}");
        }
        let at_ms = self.worker.clock.wall_ms();
        (self.worker).ledger(|ledger| ledger.end(&self.id, Ending { at_ms, has_succeeded }, report));
    }

    /// Sends the final report until a node accepts it, or none ever will.
    async fn report(&self) {
        let mut pause = REPORT_BACKOFF.0;
        loop {
            let record = self.record();
            let (Some(ended), Some(report)) = (record.ended, &record.unreported) else {
                return;
            };
            let results = self.send(&record.reports, report).await;
            let is_expired = self.worker.clock.wall_ms() > ended.at_ms.saturating_add(WORKER_REMEMBERED_MS);
            let is_open = |result: &Result<_, _>| result.as_ref().is_err_and(|error| !Reporter::is_permanent(error));
            // The newest URL is that of the attempt which xcron is waiting for.
            if results.last().is_some_and(Result::is_ok) || !results.iter().any(is_open) || is_expired {
                if results.iter().all(Result::is_err) {
                    error!(id = self.id, "the result cannot be reported: {}", causes(&results));
                }
                if self.worker.ledger(|ledger| ledger.settle(&self.id, &record.reports)) {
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
            sleep(pause).await;
            pause = (pause * 2).min(REPORT_BACKOFF.1);
        }
    }
}

/// The URL of an earlier attempt may say so while that of a later one wants the job.
fn is_cancelled(results: &[Result<ReportResponse, Error>]) -> bool {
    let agrees = |result: &Result<ReportResponse, Error>| match result {
        Ok(response) => response.cancel,
        Err(error) => Reporter::is_permanent(error),
    };
    results.iter().any(Result::is_ok) && results.iter().all(agrees)
}

/// The errors for the log, without the secret part of their URLs.
fn causes(results: &[Result<ReportResponse, Error>]) -> String {
    let errors = results.iter().filter_map(|result| result.as_ref().err());
    let chains =
        errors.flat_map(|error| std::iter::successors(Some(error as &dyn std::error::Error), |error| error.source()));
    let text = chains.map(ToString::to_string).collect::<Vec<_>>().join(": ");
    let words = text
        .split(' ')
        .map(|word| word.split(REPORTS_PATH).next().unwrap_or_default());
    words.collect::<Vec<_>>().join(" ")
}

fn failure(text: &str) -> ReportRequest {
    ReportRequest {
        message: Some(message(text)),
        ..ReportRequest::new(ReportStatus::Failed)
    }
}

/// A command that was terminated has failed, whatever its exit code.
fn final_report(finished: Finished<String>) -> ReportRequest {
    let exit = match finished.status.as_ref().map(|status| (status.code(), status.signal())) {
        Ok((Some(code), _)) => format!("exit code {code}"),
        Ok((None, signal)) => format!("killed by signal {}", signal.unwrap_or_default()),
        Err(cause) => format!("cannot get the exit code: {cause}"),
    };
    let mut report = match finished.terminated {
        Some(why) => failure(&format!("{why}; {exit}")),
        None if finished.status.is_ok_and(|status| status.success()) => ReportRequest {
            status: ReportStatus::Succeeded,
            ..failure(&exit)
        },
        None => failure(&exit),
    };
    report.output = Some(finished.output).filter(|output| !output.is_empty());
    report
}

#[cfg(test)]
mod tests {
    use super::*;

    fn unreachable() -> Result<ReportResponse, Error> {
        Err(Error::NotSent {
            url: "http://a/v1/reports/ab.secret".to_owned(),
            source: "refused".into(),
        })
    }

    #[test]
    fn a_job_is_cancelled_only_if_no_report_url_may_still_want_it() {
        let says = |cancel| Ok(ReportResponse { cancel, late: false });
        let invalid = || Err(Error::Invalid(String::new()));
        assert!(is_cancelled(&[says(true), invalid()]));
        assert!(!is_cancelled(&[says(true), says(false)]));
        assert!(!is_cancelled(&[says(true), unreachable()]));
        assert!(!is_cancelled(&[invalid()]));
    }

    #[test]
    fn the_log_gets_no_report_url() {
        assert_eq!(causes(&[unreachable()]), "cannot reach http://a refused");
    }
}
