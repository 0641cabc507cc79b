//! Sends one callback request and reports the result. The only user of the HTTP client.
//!
//! Owns the client and its settings: timeouts, redirects, proxies, idle connections, and the size of a response. It does not
//! decide what a response means (`core::retry`), what is sent when (`queues`), or whether a target may be called.
//! The dispatcher calls it through [`Deliver`]; the simulation has its own implementation.

use std::fmt::Debug;
use std::future::Future;
use std::path::PathBuf;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use reqwest::header::{AUTHORIZATION, HeaderValue};
use reqwest::{Body, Method, Request, StatusCode};
use serde::{Deserialize, Serialize};
use tokio::time::{Sleep, sleep};

use self::answer::{read_and_drop, summary};
use self::clients::Clients;
use self::credentials::{Credential, Credentials};
use self::failure::Failure;
use self::headers::{add_report_headers, callback_headers};
use self::last_look::{CheckedBody, LastCheck};
use self::names::{Lookup, SystemLookup};
use self::redact::Secrets;
use self::report::Reports;
use crate::target_rules::{NotAProxy, ProxyServer, TargetRules, Targets};
use xcron_core::origin::url_of;
use xcron_core::reason::{Cause, NoAnswer};
use xcron_core::retry::TargetAnswer;
use xcron_core::target::is_callable;
use xcron_core::task::{self, Captured, Trigger};
use xcron_runtime::clock::Clock;
use xcron_runtime::entropy::Entropy;
use xcron_runtime::secret::ClusterSecret;
use xcron_types::id::{FireId, TaskId};
use xcron_types::limits::{ATTEMPT_TIMEOUT_MS_MAX, CAPTURED_BYTES_MAX, IDLE_PER_TARGET_MAX};
use xcron_types::task::Capture;

mod answer;
mod capture;
mod clients;
mod connector;
mod credentials;
mod failure;
mod headers;
mod kept;
mod last_look;
mod names;
mod outbound;
mod race;
mod redact;
mod report;
mod tls;
mod tunnel;

pub use self::capture::Reading;
pub use self::credentials::BadCredentials;
pub use self::names::PeerNames;
pub(crate) use self::redact::redact_report;
pub(super) use headers::traceparent;

#[derive(Clone, Debug)]
pub struct Attempt {
    pub url: Arc<str>,
    pub method: task::Method,
    /// The client's headers, and the type of the body.
    pub headers: Arc<[(String, String)]>,
    /// The client's body, unchanged.
    pub body: Bytes,
    pub task_id: TaskId,
    /// The id of the fire, the same for each of its attempts.
    pub fire_id: FireId,
    pub due_ms: u64,
    pub trigger: Trigger,
    /// Number of this attempt in the fire, from 1.
    pub attempt: u16,
    /// Number of the due time in the task, from 1; 0 for a manual fire.
    pub run: u64,
    /// Generation of the leadership that sends this.
    pub generation: u64,
    /// The wall clock when the attempt was decided, in milliseconds since the Unix epoch.
    pub now_ms: u64,
    /// Longest time of the attempt, in milliseconds; 0: [`DeliverOptions::timeout_ms`].
    pub timeout_ms: u64,
    /// The name of the secret that signs the request.
    pub sign_with: Option<Arc<str>>,
    /// It needs a new connection: the target may close an idle one at the same moment, and the request would be lost.
    pub needs_own_connection: bool,
}

/// What an attempt needs beyond the request of its task.
#[derive(Clone, Debug, Default)]
pub struct Extras {
    pub reading: Reading,
    /// Only for a long job.
    pub report_to: Option<Box<ReportTo>>,
}

/// Where a long job sends its reports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReportTo {
    /// The header `xcron-report-url`.
    pub url: String,
    /// The header `xcron-report-origins`.
    pub origins: String,
    /// Further headers for the job, with names in lower case.
    pub others: Vec<(&'static str, String)>,
}

/// The result of an attempt, and what is kept of it for the history.
pub type Exchanged = (Delivered, Option<Box<Captured>>);

/// The future of [`Deliver::exchange`]. It ends within the time of the attempt.
pub type Exchanging = Pin<Box<dyn Future<Output = Exchanged> + Send>>;

/// Whether an attempt may still be made. It is called after name lookup, TCP and TLS, directly before the first byte.
///
/// It holds locks for a moment and never waits.
pub type MaySend = Box<dyn Fn() -> bool + Send + Sync>;

/// The result of an attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Delivered {
    Ended {
        answer: TargetAnswer,
        /// Whether a byte of the request may have been sent. If not, the target has not seen it.
        is_sent: bool,
    },
    /// [`MaySend`] refused: nothing was sent.
    Withdrawn,
    /// This node lacked a resource for the attempt. Nothing was sent, and this says nothing about the target.
    NotTried(LocalLimit),
}

/// A resource that a node may lack for an attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum LocalLimit {
    /// File descriptors, of the process or of the machine.
    Files,
    /// Memory for a socket.
    Memory,
    /// A free local port for a connection to this target.
    Ports,
    /// A route: the machine has no network, or no way to the target.
    Route,
    /// The key with which the headers of the task are encrypted.
    HeaderKey,
}

impl LocalLimit {
    pub const ALL: [Self; 5] = [Self::Files, Self::Memory, Self::Ports, Self::Route, Self::HeaderKey];

    /// The name in logs and metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::Files => "files",
            Self::Memory => "memory",
            Self::Ports => "ports",
            Self::Route => "route",
            Self::HeaderKey => "header_key_file",
        }
    }
}

/// The future of [`Deliver::deliver`]. It ends within the time of the attempt.
pub type Delivering = Pin<Box<dyn Future<Output = Delivered> + Send>>;

/// The future of [`Deliver::is_ready`].
pub type Ready = Pin<Box<dyn Future<Output = bool> + Send>>;

/// Sends callback requests.
pub trait Deliver: Debug + Send + Sync {
    /// Whether an attempt at this URL can begin without waiting for name servers. Ends within
    /// [`LOOKUP_PROMPT_MS`](xcron_types::limits::LOOKUP_PROMPT_MS).
    fn is_ready(&self, _url: &Arc<str>) -> Ready {
        Box::pin(std::future::ready(true))
    }

    /// The same, and a lookup counts for the namespace of this task.
    fn is_ready_for(&self, _task: &TaskId, url: &Arc<str>) -> Ready {
        self.is_ready(url)
    }

    /// Makes at most one attempt, and none if `may_send` refuses at the last moment. Dropping the future ends the attempt; the
    /// target may have received the request already.
    fn deliver(&self, attempt: Attempt, may_send: MaySend) -> Delivering;

    /// Like [`Self::deliver`], with the headers of a long job, and reading the response's body. The default ignores `extras`.
    fn exchange(&self, attempt: Attempt, _extras: Extras, may_send: MaySend) -> Exchanging {
        let delivering = self.deliver(attempt, may_send);
        Box::pin(async move { (delivering.await, None) })
    }

    /// The secret headers that this node adds to the task's requests for this URL.
    fn credentials_for(&self, _task: &TaskId, _url: &str) -> Vec<(String, String)> {
        Vec::new()
    }
}

/// Settings of [`HttpDeliver`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct DeliverOptions {
    /// Longest time to connect, in milliseconds: name lookup, TCP and TLS. 1 to `timeout_ms`.
    pub connect_timeout_ms: u64,
    /// Longest time of an attempt, in milliseconds, from its start to the end of the response body. 1 to
    /// [`ATTEMPT_TIMEOUT_MS_MAX`].
    pub timeout_ms: u64,
    /// Most idle connections to one target: 0 to [`IDLE_PER_TARGET_MAX`].
    pub idle_per_target: usize,
    /// Most idle connections to all targets together. Beyond it, a connection is closed after its request.
    pub idle_total: usize,
    /// Most concurrent name lookups; each needs a file descriptor. At the limit, the oldest lookup ends for a new one.
    pub lookups_max: usize,
    /// Where callbacks may go.
    #[serde(skip)]
    pub targets: TargetRules,
    /// Root certificates in PEM for https targets, in addition to those that the machine trusts.
    #[serde(skip)]
    pub extra_roots_pem: Option<Vec<u8>>,
    /// Headers and client certificates for certain targets: `credentials.rs` has its form.
    #[serde(skip)]
    pub credentials_file: Option<PathBuf>,
    /// The proxy through which requests go.
    #[serde(skip)]
    pub proxy: Option<ProxyServer>,
    /// Targets that are called without it.
    #[serde(skip)]
    pub proxy_exceptions: Targets,
}

impl Default for DeliverOptions {
    fn default() -> Self {
        Self {
            connect_timeout_ms: 5_000,
            timeout_ms: 10_000,
            idle_per_target: 64,
            idle_total: usize::MAX,
            lookups_max: usize::MAX,
            targets: TargetRules {
                allows_private: true,
                ..TargetRules::default()
            },
            extra_roots_pem: None,
            credentials_file: None,
            proxy: None,
            proxy_exceptions: Targets::default(),
        }
    }
}

#[derive(Debug, thiserror::Error)]
pub enum DeliverBuildError {
    #[error("timeout_ms is {0}: must be 1 to {ATTEMPT_TIMEOUT_MS_MAX}")]
    Timeout(u64),
    #[error("connect_timeout_ms is {0}: must be 1 to timeout_ms")]
    ConnectTimeout(u64),
    #[error("idle_per_target is {0}: must be 0 to {IDLE_PER_TARGET_MAX}")]
    Idle(usize),
    /// `extra_roots_pem` contains no certificate, or one that cannot be read.
    #[error("invalid extra root certificates: `ca_file` must contain PEM certificates")]
    ExtraRoots(#[source] Option<Box<dyn std::error::Error + Send + Sync>>),
    #[error("fire.ca_file: cannot read {}: {error}", path.display())]
    CaFile { path: PathBuf, error: std::io::Error },
    #[error("fire.proxy: {0}")]
    Proxy(#[from] NotAProxy),
    #[error(transparent)]
    Credentials(#[from] BadCredentials),
    /// The TLS library refused its own defaults, or a client certificate.
    #[error("cannot set up TLS for callbacks")]
    Tls(#[source] rustls::Error),
    /// The HTTP client refused to be built.
    #[error("cannot build the HTTP client")]
    Client(#[source] reqwest::Error),
}

impl DeliverOptions {
    fn validate(&self) -> Result<(), DeliverBuildError> {
        if !(1..=ATTEMPT_TIMEOUT_MS_MAX).contains(&self.timeout_ms) {
            return Err(DeliverBuildError::Timeout(self.timeout_ms));
        }
        if !(1..=self.timeout_ms).contains(&self.connect_timeout_ms) {
            return Err(DeliverBuildError::ConnectTimeout(self.connect_timeout_ms));
        }
        if self.idle_per_target > IDLE_PER_TARGET_MAX {
            return Err(DeliverBuildError::Idle(self.idle_per_target));
        }
        Ok(())
    }
}

/// Sends attempts over HTTP/1.1, with TLS for https URLs. A node has one; it holds all idle connections.
#[derive(Clone, Debug)]
pub struct HttpDeliver(Arc<Sender>);

#[derive(Debug)]
struct Sender {
    clients: Clients,
    credentials: Credentials,
    /// Signs the requests.
    secret: ClusterSecret,
    reports: Reports,
}

impl HttpDeliver {
    /// Builds the clients. This reads the machine's root certificates and takes some milliseconds.
    ///
    /// Without root certificates there is a warning and no error: http targets work, and https targets fail unless
    /// `extra_roots_pem` covers them.
    pub fn new(
        options: &DeliverOptions,
        secret: ClusterSecret,
        clock: Arc<dyn Clock>,
        entropy: Arc<dyn Entropy>,
    ) -> Result<Self, DeliverBuildError> {
        let lookup = Arc::new(SystemLookup::new(clock.clone()));
        Self::with_lookup(options, lookup, secret, clock, entropy)
    }

    fn with_lookup(
        options: &DeliverOptions,
        lookup: Arc<dyn Lookup>,
        secret: ClusterSecret,
        clock: Arc<dyn Clock>,
        entropy: Arc<dyn Entropy>,
    ) -> Result<Self, DeliverBuildError> {
        options.validate()?;
        let deliver = Self(Arc::new(Sender {
            clients: Clients::new(options, lookup, clock.clone(), entropy)?,
            credentials: Credentials::new(options.credentials_file.clone()),
            secret,
            reports: Reports::new(clock),
        }));
        deliver.renew_credentials()?;
        Ok(deliver)
    }

    /// Sets, once, who knows the oldest release in the cluster. Results have a [`Cause`] only while all nodes know causes.
    pub fn ask_release(&self, release: impl Fn() -> u16 + Send + Sync + 'static) {
        self.0.reports.release.get_or_init(|| Box::new(release));
    }

    /// Reads the file of credentials again, if there is one. This blocks.
    pub fn renew_credentials(&self) -> Result<(), BadCredentials> {
        self.0.credentials.renew(&self.0.clients)
    }

    /// Resolves the host names of other nodes.
    pub fn peer_names(&self) -> PeerNames {
        self.0.clients.peer_names()
    }
}

impl Deliver for HttpDeliver {
    fn credentials_for(&self, task: &TaskId, url: &str) -> Vec<(String, String)> {
        let credential = (url.parse().ok()).and_then(|url| self.0.credentials.find(&url, task.namespace()));
        credential.map(|credential| credential.secrets()).unwrap_or_default()
    }

    fn is_ready(&self, url: &Arc<str>) -> Ready {
        let (sender, url) = (Arc::clone(&self.0), Arc::clone(url));
        Box::pin(async move { sender.clients.is_ready(&url, xcron_types::id::DEFAULT).await })
    }

    fn is_ready_for(&self, task: &TaskId, url: &Arc<str>) -> Ready {
        let (sender, task, url) = (Arc::clone(&self.0), task.clone(), Arc::clone(url));
        Box::pin(async move { sender.clients.is_ready(&url, task.namespace()).await })
    }

    fn deliver(&self, attempt: Attempt, may_send: MaySend) -> Delivering {
        let exchanging = Arc::clone(&self.0).attempt(attempt, Extras::default(), may_send);
        Box::pin(async move { exchanging.await.0 })
    }

    fn exchange(&self, attempt: Attempt, extras: Extras, may_send: MaySend) -> Exchanging {
        Box::pin(Arc::clone(&self.0).attempt(attempt, extras, may_send))
    }
}

impl Sender {
    async fn attempt(self: Arc<Self>, attempt: Attempt, extras: Extras, may_send: MaySend) -> Exchanged {
        let time = pin!(sleep(match attempt.timeout_ms {
            0 => self.clients.attempt_time(),
            own => Duration::from_millis(own),
        }));
        let look = LastCheck::new(may_send);
        match self.send(&attempt, &extras, &look, time).await {
            Ok((answer, captured)) => (Delivered::Ended { answer, is_sent: true }, captured),
            Err(_) if look.is_refused() => (Delivered::Withdrawn, None),
            Err(failure) => {
                let is_sent = look.close();
                if !is_sent && failure.doubts_the_address() {
                    self.clients.look_up_again_soon(&attempt.url);
                }
                let (fire_id, failed, error) = (attempt.fire_id, failure.fault, failure.text.as_str());
                tracing::debug!(%fire_id, ?failed, error, "callback attempt got no response");
                let is_kept = extras.reading.capture != Capture::Never;
                let captured = is_kept.then(|| Box::new(self.error(&attempt, &extras, &failure)));
                (self.reports.failed(&attempt.url, &failure, is_sent), captured)
            }
        }
    }

    /// What is kept of an attempt without a response.
    fn error(&self, attempt: &Attempt, extras: &Extras, failure: &Failure) -> Captured {
        let secrets = secrets(attempt, extras, None, None);
        Captured::Error {
            message: secrets.redact_text(failure.in_words().as_bytes(), CAPTURED_BYTES_MAX),
            address: failure
                .is_of_the_target()
                .then(|| self.clients.addresses_of(&attempt.url))
                .flatten(),
        }
    }

    /// Sends the request with the credentials of its target. Everything ends with `time`.
    async fn send(
        &self,
        attempt: &Attempt,
        extras: &Extras,
        look: &LastCheck,
        mut time: Pin<&mut Sleep>,
    ) -> Result<(TargetAnswer, Option<Box<Captured>>), Failure> {
        let request = request(attempt, &self.secret, look.clone());
        let mut request = request.ok_or_else(|| Failure::new(NoAnswer::BadUrl, "invalid callback URL"))?;
        if !self.clients.permits(request.url()) {
            return Err(Failure::new(NoAnswer::NotAllowed, "address or port not allowed"));
        }
        if let Some(report_to) = &extras.report_to {
            add_report_headers(request.headers_mut(), report_to);
        }
        let credential = self.credentials.find(request.url(), attempt.task_id.namespace());
        let (mut clients, mut bearer) = (&self.clients, None);
        if let Some(credential) = &credential {
            credential.apply(request.headers_mut());
            clients = credential.clients.as_ref().unwrap_or(clients);
            if let Some(tokens) = &credential.tokens
                && !request.headers().contains_key(AUTHORIZATION)
            {
                let late = || Failure::caused(Cause::TokenFailed, "timed out waiting for an access token");
                let token = within(time.as_mut(), tokens.token()).await.ok_or_else(late)??;
                request.headers_mut().insert(AUTHORIZATION, token.header.clone());
                bearer = Some((tokens, token));
            }
        }
        // The slot is held until the connection is idle again.
        let (response, _slot) = match within(time.as_mut(), clients.execute(request, !attempt.needs_own_connection))
            .await
        {
            Some(sent) => sent.map_err(|error| Failure::of(&*error, look.close()))?,
            None if look.close() => return Err(Failure::new(NoAnswer::Timeout, "timed out waiting for a response")),
            None => return Err(Failure::new(NoAnswer::ConnectTimeout, "timed out connecting")),
        };
        // The request is not sent again here: the target may have acted on it. The next attempt has a new token.
        if let Some((tokens, token)) = bearer
            .as_ref()
            .filter(|_| response.status() == StatusCode::UNAUTHORIZED)
        {
            tokens.forget(token);
        }
        let answer = summary(&response, attempt.now_ms);
        if extras.reading.needs_body(response.status().as_u16()) {
            let token = bearer.as_ref().map(|(_, token)| &token.header);
            let secrets = secrets(attempt, extras, credential.as_deref(), token);
            // Boxed, so that the future of every other attempt stays small.
            return Ok(Box::pin(extras.reading.read(response, answer, &secrets, time)).await);
        }
        // The status decides, whatever happens to the body.
        within(time, read_and_drop(response)).await;
        Ok((answer, None))
    }
}

/// Everything secret in the request of an attempt. `token` is the header with an OAuth token.
fn secrets(
    attempt: &Attempt,
    extras: &Extras,
    credential: Option<&Credential>,
    token: Option<&HeaderValue>,
) -> Secrets {
    let mut secrets = Secrets::default();
    for (name, value) in attempt.headers.iter() {
        if task::is_secret(name) || extras.reading.secret_headers.contains(name) {
            secrets.add_header(name, value);
        }
    }
    let of_file = credential.into_iter().flat_map(|credential| &credential.headers);
    let of_file = of_file.map(|(name, value)| (name.as_str(), value));
    for (name, value) in of_file.chain(token.map(|token| ("authorization", token))) {
        secrets.add_header(name, &String::from_utf8_lossy(value.as_bytes()));
    }
    secrets.add_query(&attempt.url);
    if let Some(report_to) = &extras.report_to {
        secrets.add_report_url(&report_to.url);
    }
    secrets
}

/// The result of `work`, unless `time` is over first.
async fn within<T>(time: Pin<&mut Sleep>, work: impl Future<Output = T>) -> Option<T> {
    tokio::select! {
        biased;
        done = work => Some(done),
        () = time => None,
    }
}

/// `None` if the URL cannot be called.
fn request(attempt: &Attempt, secret: &ClusterSecret, look: LastCheck) -> Option<Request> {
    let url = url_of(&attempt.url).ok()?;
    if !is_callable(&url) {
        return None;
    }
    let method = Method::from_bytes(attempt.method.name().as_bytes()).ok()?;
    let mut request = Request::new(method, url);
    *request.headers_mut() = callback_headers(attempt, secret);
    let bytes = (attempt.method.has_body() || !attempt.body.is_empty()).then(|| attempt.body.clone());
    *request.body_mut() = Some(Body::wrap(CheckedBody::new(bytes, look)));
    Some(request)
}

#[cfg(test)]
mod capture_tests;
#[cfg(test)]
mod connection_tests;
#[cfg(test)]
mod hostile_target;
#[cfg(test)]
mod proxy_tests;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod tls_tests;
