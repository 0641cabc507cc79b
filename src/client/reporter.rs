//! For receivers of long jobs: reads a callback's report headers, and sends reports to whichever node responds.

use std::fmt::Display;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::{Either, select};
use http::{HeaderMap, Method, Uri};

use crate::builder::Builder;
use crate::client::Client;
use crate::error::{Error, Result};
use xcron_types::jobs::{REPORTS_PATH, ReportRequest, ReportResponse, ReportStatus};
use xcron_types::limits::{REPORT_ORIGINS_MAX, URL_BYTES_MAX};
use xcron_types::problem::Retry;
use xcron_types::webhook;

/// A job learns of its cancellation from a heartbeat, so it sends some even if none is required.
const HEARTBEAT_MAX: Duration = Duration::from_secs(30);
const REPEAT_INTERVAL: Duration = Duration::from_secs(1);

/// What the callback of a long job says about its reports. The callback's signature covers none of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobHeaders {
    /// The path of the report URL. It belongs to the callback's `webhook-id`, and is a credential.
    pub report_path: String,
    /// The origins that accept reports. Prefer a list of your own if others can reach your receiver.
    pub origins: Vec<String>,
    /// The task's `completion.timeout`.
    pub timeout: Option<Duration>,
    /// The task's `completion.heartbeat`. Report about three times as often.
    pub heartbeat: Option<Duration>,
}

impl JobHeaders {
    /// Fails if the callback is not a long job, or if its report URL belongs to another run.
    pub fn parse(headers: &HeaderMap) -> Result<Self> {
        let header = |name| headers.get(name).and_then(|value| value.to_str().ok());
        let url = header(webhook::REPORT_URL).ok_or_else(|| {
            let name = webhook::REPORT_URL;
            Error::Invalid(format!(
                "the header {name} is missing: set `callback.completion` in the task"
            ))
        })?;
        let foreign = || Error::Invalid(format!("{} is not a report URL of this run", webhook::REPORT_URL));
        let (origin, report) = url.split_once(REPORTS_PATH).ok_or_else(foreign)?;
        let (id, signed) = report.split_once('.').ok_or_else(foreign)?;
        // Any other character could lead to another route.
        let is_plain = |text: &str| (text.bytes()).all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
        if header(webhook::ID) != Some(id) || !is_plain(id) || !is_plain(signed) || url.len() > URL_BYTES_MAX {
            return Err(foreign());
        }
        let listed = header(webhook::REPORT_ORIGINS)
            .unwrap_or_default()
            .split(',')
            .map(str::trim);
        let others = listed.filter(|other| *other != origin && other.parse::<Uri>().is_ok());
        let origins = std::iter::once(origin).chain(others).take(REPORT_ORIGINS_MAX);
        let seconds = |name| Some(Duration::from_secs(header(name)?.parse::<u32>().ok()?.into()));
        Ok(Self {
            report_path: format!("{REPORTS_PATH}{report}"),
            origins: origins.map(str::to_owned).collect(),
            timeout: seconds(webhook::JOB_TIMEOUT),
            heartbeat: seconds(webhook::JOB_HEARTBEAT),
        })
    }
}

/// Sends the reports of long jobs to a fixed list of origins. It needs no token, and follows no redirect. Clones are cheap.
#[derive(Clone, Debug)]
pub struct Reporter {
    /// One for each origin. Never empty.
    clients: Arc<[Client]>,
    /// The one that accepted the last report.
    current: Arc<AtomicUsize>,
}

impl Reporter {
    /// A reporter with default settings, for origins such as `http://10.0.0.1:8000`.
    pub fn new(origins: impl IntoIterator<Item = impl AsRef<str>>) -> Result<Self> {
        Self::with_settings(&Client::builder(), origins)
    }

    /// The same with the timeout, TLS settings and transport of a builder that has no endpoint.
    pub fn with_settings(settings: &Builder, origins: impl IntoIterator<Item = impl AsRef<str>>) -> Result<Self> {
        let client = |origin: &str| {
            settings
                .clone()
                .endpoint(origin)
                .retries(0)
                .no_idempotency_keys()
                .build()
        };
        let clients = origins.into_iter().map(|origin| client(origin.as_ref()));
        let clients = clients.collect::<Result<Arc<[Client]>>>()?;
        if clients.is_empty() {
            return Err(Error::Invalid("a reporter needs at least one origin".to_owned()));
        }
        let current = Arc::default();
        Ok(Self { clients, current })
    }

    /// Tries each origin once, until one accepts the report. A report is safe to repeat.
    ///
    /// The error is [permanent](Self::is_permanent) only if that of every origin is.
    pub async fn send(&self, report_path: &str, report: &ReportRequest) -> Result<ReportResponse> {
        let (first, count) = (self.current.load(Ordering::Relaxed), self.clients.len());
        let mut failure = None;
        for index in (first..first + count).map(|index| index % count) {
            // Marked as a read, it fails with its own cause rather than with an unknown outcome.
            let request = self.clients[index].request(Method::POST, report_path).read_only();
            match request.body(report).await {
                Ok(response) => {
                    self.current.store(index, Ordering::Relaxed);
                    return Ok(response);
                }
                Err(error) if failure.as_ref().is_none_or(Self::is_permanent) => failure = Some(error),
                Err(_) => {}
            }
        }
        Err(failure.expect("there is an origin"))
    }

    /// Does the work of a long job: sends heartbeats while it runs, and then its output or error until a node accepts that.
    ///
    /// Returns `None`, and drops `work`, if the job is cancelled. Fails if its result cannot be reported within the job's timeout.
    pub async fn run<E: Display>(
        &self,
        job: &JobHeaders,
        work: impl Future<Output = std::result::Result<String, E>>,
    ) -> Result<Option<ReportResponse>> {
        let (path, heartbeat) = (&job.report_path, ReportRequest::new(ReportStatus::Running));
        let interval = job
            .heartbeat
            .map_or(HEARTBEAT_MAX, |limit| HEARTBEAT_MAX.min(limit / 3));
        let cancelled = async {
            while !self.send(path, &heartbeat).await.is_ok_and(|response| response.cancel) {
                tokio::time::sleep(interval).await;
            }
        };
        let report = match select(pin!(work), pin!(cancelled)).await {
            Either::Left((Ok(output), _)) => ReportRequest {
                output: Some(output),
                ..ReportRequest::new(ReportStatus::Succeeded)
            },
            Either::Left((Err(error), _)) => ReportRequest {
                message: Some(error.to_string()),
                ..ReportRequest::new(ReportStatus::Failed)
            },
            Either::Right(_) => return Ok(None),
        };
        let mut left = job.timeout.unwrap_or(HEARTBEAT_MAX);
        loop {
            match self.send(path, &report).await {
                Err(error) if !Self::is_permanent(&error) && !left.is_zero() => {
                    tokio::time::sleep(REPEAT_INTERVAL).await;
                }
                result => return result.map(Some),
            }
            left = left.saturating_sub(REPEAT_INTERVAL);
        }
    }

    /// Whether repeating the report is useless, as with an expired URL.
    pub fn is_permanent(error: &Error) -> bool {
        matches!(error, Error::Invalid(_)) || error.problem().is_some_and(|problem| problem.retry == Retry::Never)
    }
}
