//! For receivers of long jobs: reads a callback's report headers, and sends reports to whichever node responds.

use std::collections::HashMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use http::{HeaderMap, Method, Uri};
use tokio::sync::watch;

use crate::builder::Builder;
use crate::client::Client;
use crate::error::{Error, Result};
use crate::sender::random_hex_id;
use xcron_types::jobs::{REPORTS_PATH, ReportRequest, ReportResponse, ReportStatus};
use xcron_types::limits::{REPORT_ORIGINS_MAX, URL_BYTES_MAX};
use xcron_types::problem::Retry;
use xcron_types::webhook;

/// Timeout of a report to one node. Kept short, to leave time for trying another node.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);

/// The headers that tell a long job where and how often to report. The callback's signature does not cover them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobHeaders {
    /// The path of the report URL, which is valid only for this run. Keep it secret: anyone who has it can report.
    pub report_path: String,
    /// The origins (scheme, host and port) of the nodes that accept reports. They come from unsigned headers and could
    /// be forged, so prefer a list of your own if others can reach your receiver.
    pub origins: Vec<String>,
    /// The task's `completion.timeout`.
    pub timeout: Option<Duration>,
    /// The task's `completion.heartbeat`: the longest time allowed between two heartbeats. Send about three heartbeats
    /// in this time.
    pub heartbeat: Option<Duration>,
}

impl JobHeaders {
    /// Reads the headers that tell a long job where and when to report its outcome. Fails if the callback is not a long
    /// job, or if its report URL is malformed or belongs to another run.
    pub fn parse(headers: &HeaderMap) -> Result<Self> {
        let header = |name| headers.get(name).and_then(|value| value.to_str().ok());

        let Some(url) = header(webhook::REPORT_URL) else {
            return Err(Error::Invalid(format!(
                "the header {} is missing: set `callback.completion` in the task",
                webhook::REPORT_URL
            )));
        };
        // The URL consists of a node's origin, `REPORTS_PATH`, and a token that starts with the run's id.
        let Some((origin, token)) = split_report_url(url, header(webhook::ID)) else {
            let reason = format!("{} is not a report URL of this run", webhook::REPORT_URL);
            return Err(Error::Invalid(reason));
        };

        let other_origins = header(webhook::REPORT_ORIGINS).unwrap_or_default();
        Ok(Self {
            report_path: format!("{REPORTS_PATH}{token}"),
            origins: list_origins(origin, other_origins),
            timeout: header(webhook::JOB_TIMEOUT).and_then(parse_seconds),
            heartbeat: header(webhook::JOB_HEARTBEAT).and_then(parse_seconds),
        })
    }
}

/// Sends the reports of long jobs to a fixed list of origins. It needs no token, and follows no redirect. Clones are cheap.
#[derive(Clone, Debug)]
pub struct Reporter {
    /// One client for each origin. Never empty.
    clients: Arc<[Client]>,
    /// The index of the client whose origin accepted the last report, and is tried first.
    current_node: Arc<AtomicUsize>,
    /// The jobs that this reporter is running, by `webhook-id`.
    pub(crate) executions: Arc<Mutex<HashMap<String, Weak<Execution>>>>,
    /// How far the reporter's shutdown has progressed. Each running job holds a receiver of this channel until it has
    /// sent its final report, so `close` can wait for all jobs by waiting until no receiver is left.
    pub(crate) shutdown_phase: watch::Sender<Shutdown>,
}

/// The phases of [`Reporter::close`], in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Shutdown {
    NotBegun,
    Grace,
    Cancelling,
    Abandoning,
}

/// The state of a running job that a repeated callback for the same run needs to read or update.
#[derive(Debug)]
pub(crate) struct Execution {
    pub(crate) claimant: String,
    /// The path of the report URL from the newest callback.
    pub(crate) path: Mutex<String>,
    pub(crate) result: Mutex<Option<ReportRequest>>,
}

impl Execution {
    pub(crate) fn new(job: &JobHeaders) -> Self {
        Self {
            claimant: Reporter::new_claimant(),
            path: Mutex::new(job.report_path.clone()),
            result: Mutex::default(),
        }
    }

    pub(crate) fn newest_report_path(&self) -> String {
        locked(&self.path).clone()
    }

    pub(crate) fn report(&self, mut report: ReportRequest) -> ReportRequest {
        report.claimant = Some(self.claimant.clone());
        report
    }

    pub(crate) fn heartbeat(&self) -> ReportRequest {
        self.report(ReportRequest::new(ReportStatus::Running))
    }
}

impl Reporter {
    /// A reporter with default settings, for origins such as `http://10.0.0.1:8000`.
    pub fn new(origins: impl IntoIterator<Item = impl AsRef<str>>) -> Result<Self> {
        Self::with_settings(&Client::builder().timeout(REPORT_TIMEOUT), origins)
    }

    /// Like [`Self::new`], but takes the timeout, TLS settings and transport from `settings`, which must have no
    /// endpoint: each of the `origins` (the nodes' base URLs) gets a client with that origin as its only endpoint.
    pub fn with_settings(settings: &Builder, origins: impl IntoIterator<Item = impl AsRef<str>>) -> Result<Self> {
        let mut clients = Vec::new();
        for origin in origins {
            // The clients do not retry, because the reporter moves on to the next origin instead. They need no
            // idempotency keys, because a report is safe to repeat.
            let builder = settings.clone().endpoint(origin.as_ref());
            clients.push(builder.retries(0).no_idempotency_keys().build()?);
        }
        if clients.is_empty() {
            return Err(Error::Invalid("a reporter needs at least one origin".to_owned()));
        }

        Ok(Self {
            clients: clients.into(),
            current_node: Arc::default(),
            executions: Arc::default(),
            shutdown_phase: watch::Sender::new(Shutdown::NotBegun),
        })
    }

    /// Generates a random id for a report's `claimant` field, by which xcron tells competing executions of a long job
    /// apart. Send the same id in every report of one execution.
    pub fn new_claimant() -> String {
        random_hex_id()
    }

    /// Sends a long job's report to each node in turn until one accepts it, starting with the node that last did.
    ///
    /// A report is safe to repeat. The error is [permanent](Self::is_permanent) only if every node failed permanently.
    pub async fn send(&self, report_path: &str, report: &ReportRequest) -> Result<ReportResponse> {
        self.send_with_heartbeat(report_path, report, None).await
    }

    /// Like [`Self::send`], but declares that the job is dead if it sends no report for `heartbeat`. A task's own
    /// `completion.heartbeat` takes precedence.
    pub async fn send_with_heartbeat(
        &self,
        report_path: &str,
        report: &ReportRequest,
        heartbeat: Option<Duration>,
    ) -> Result<ReportResponse> {
        let first = self.current_node_index();
        let mut error_to_return = None;

        for offset in 0..self.clients.len() {
            let index = (first + offset) % self.clients.len();
            let mut request = self.clients[index].request(Method::POST, report_path);
            if let Some(limit) = heartbeat {
                request = request.header(webhook::JOB_HEARTBEAT, &limit.as_secs().max(1).to_string());
            }
            match request.harmless_to_repeat().body(report).await {
                Ok(response) => {
                    self.current_node.store(index, Ordering::Relaxed);
                    return Ok(response);
                }
                Err(error) => error_to_return = Some(prefer_temporary_error(error_to_return, error)),
            }
        }

        Err(error_to_return.expect("a reporter has at least one node, and each has failed"))
    }

    pub(crate) fn current_node_index(&self) -> usize {
        self.current_node.load(Ordering::Relaxed)
    }

    /// The client for the origin with this index. The index wraps around.
    pub(crate) fn client(&self, origin: usize) -> &Client {
        &self.clients[origin % self.clients.len()]
    }

    /// Whether repeating the report is useless, as with an expired URL.
    pub fn is_permanent(error: &Error) -> bool {
        matches!(error, Error::Invalid(_)) || error.problem().is_some_and(|problem| problem.retry == Retry::Never)
    }
}

/// Chooses which of two nodes' errors to return. An `earlier` temporary error wins over the `latest` error, because
/// the caller should retry if any node may recover.
fn prefer_temporary_error(earlier: Option<Error>, latest: Error) -> Error {
    match earlier {
        Some(earlier) if !Reporter::is_permanent(&earlier) => earlier,
        _ => latest,
    }
}

/// Splits a report URL into its origin and its token. Returns `None` unless the token is that of the run `run_id`.
fn split_report_url<'u>(url: &'u str, run_id: Option<&str>) -> Option<(&'u str, &'u str)> {
    let (origin, token) = url.split_once(REPORTS_PATH)?;
    let (id, _) = token.split_once('.')?;

    // Restrict the characters, so that a forged URL cannot send reports to another API route.
    let is_plain = token
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
    if run_id != Some(id) || !is_plain || url.len() > URL_BYTES_MAX {
        return None;
    }
    Some((origin, token))
}

/// Lists the origins of the nodes that accept reports: `first`, then the valid ones of the comma-separated `others`.
fn list_origins(first: &str, others: &str) -> Vec<String> {
    let mut origins = vec![first.to_owned()];
    for other in others.split(',').map(str::trim) {
        if origins.len() < REPORT_ORIGINS_MAX && other != first && other.parse::<Uri>().is_ok() {
            origins.push(other.to_owned());
        }
    }
    origins
}

fn parse_seconds(text: &str) -> Option<Duration> {
    let seconds: u32 = text.parse().ok()?;
    Some(Duration::from_secs(seconds.into()))
}

/// Locks the mutex, ignoring poisoning. That is safe because no lock is held while a handler runs, so a handler's panic
/// cannot leave the data half changed.
pub(crate) fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
