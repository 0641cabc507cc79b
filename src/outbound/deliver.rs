//! Sends one callback request and reports the result. The only user of the HTTP client.
//!
//! Owns the client and its settings: timeouts, redirects, proxies, idle connections, and the size of a response. It does not
//! decide what a response means (`core::retry`), what is sent when (`queues`), or whether a target may be called.
//! The dispatcher calls it through [`Deliver`]; the simulation has its own implementation.
//!
//! A self-signed certificate marked as a CA is accepted only if the trust file holds exactly its bytes, and its dates
//! and name are valid.
//!
//! Failure causes are stored as statuses from 1000.
//!
//! Rejected:
//!
//! - Racing all addresses (RFC 8305): fifty silent ones would exhaust open files. We race two.
//! - Silently repeating a request after a 401 or a closed connection: the receiver may have acted, so it counts as an
//!   attempt.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::future::Future;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use self::clients::{Clients, name_in};
use self::credentials::Credentials;
use self::names::{Lookup, platform_lookup};
use self::report::Reports;
use self::sender::Sender;
use crate::target_rules::{NotAProxy, ProxyServer, TargetRules, Targets};
use xcron_core::retry::TargetAnswer;
use xcron_core::target::Target;
use xcron_core::task::{self, Captured, Trigger};
use xcron_runtime::clock::Clock;
use xcron_runtime::entropy::Entropy;
use xcron_runtime::secret::ClusterSecret;
use xcron_types::id::{FireId, TaskId};
use xcron_types::limits::{ATTEMPT_TIMEOUT_MS_MAX, IDLE_PER_TARGET_MAX};

mod acquire;
mod ahead;
mod answer;
mod body;
mod capture;
mod clients;
mod connection;
mod connector;
mod credentials;
mod endpoint;
mod failure;
#[cfg(target_os = "linux")]
mod full_window;
mod headers;
mod limiter;
mod link;
mod names;
mod outbound;
mod pool;
mod race;
mod redact;
mod report;
mod request;
mod response;
mod sender;
mod service;
mod site;
mod tls;
mod tunnel;

pub use self::ahead::Expected;
pub use self::capture::{Batched, Reading};
pub use self::credentials::BadCredentials;
pub use self::limiter::Precedence;
pub use self::names::PeerNames;
pub use self::redact::{redact_live_output, redact_report};
pub use headers::traceparent;
/// For tests/fuzz.
pub use response::decoded as decode_response;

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
    pub sign_with: xcron_core::signing::Signer,
    /// It needs a new connection: the target may close an idle one at the same moment, and the request would be lost.
    pub needs_own_connection: bool,
}

/// What an attempt needs beyond the request of its task.
#[derive(Clone, Debug, Default)]
pub struct Extras {
    pub reading: Reading,
    /// Only for a long job.
    pub report_to: Option<Box<ReportTo>>,
    /// Only for an at-most-once run.
    pub claim: Option<Arc<dyn PendingClaim>>,
}

impl Extras {
    /// Makes the claim, if the run needs one. Returns whether the run may be sent.
    pub async fn make_claim(&self) -> bool {
        match &self.claim {
            Some(claim) => claim.make().await,
            None => true,
        }
    }
}

/// Records that an at-most-once run is about to be sent. A crash loses a claimed run, so the claim comes after the wait
/// for the adaptive limit, and after connecting.
pub trait PendingClaim: Debug + Send + Sync {
    /// Returns whether the run may be sent.
    fn make(&self) -> Pin<Box<dyn Future<Output = bool> + Send + '_>>;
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

/// The future of [`Deliver::exchange`]. It ends within the time of the attempt, after its wait in the target's queue.
pub type Exchanging = Pin<Box<dyn Future<Output = Exchanged> + Send>>;

/// What an attempt has shown of the connections to its target.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Learned {
    /// A connection that had been idle ended before any byte of a response. The target was probably closing it.
    pub was_stale: bool,
    /// The adaptive limit on requests in flight, each of which needs a connection.
    pub connect_limit: Option<usize>,
    /// Up to how many requests in flight the target is expected to finish a burst sooner. 0 if that is unknown.
    pub worthwhile_requests: usize,
    /// How long the attempt waited for the adaptive limit. That time makes the run late, and is no part of the request.
    pub waited: Duration,
    /// Whether the attempt was withdrawn because it had waited too long for the adaptive limit.
    pub is_still_held: bool,
    /// Whether the response meets the attempt's [`BusyRule`].
    pub is_busy: bool,
    /// The time that the request spent in the network and in queues, if the receiver has reported its handler's time.
    pub transit: Option<Duration>,
    /// How many transactional timers the receiver offers to take in one request.
    pub offered_batch: Option<u16>,
}

/// The attempts of one flow that wait for their target's adaptive limit, and have therefore sent nothing yet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct HeldAttempts {
    pub count: usize,
    /// The number of requests that the target may currently have in flight.
    pub limit: usize,
}

/// How the adaptive limit of its target applies to an attempt.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Pacing {
    pub precedence: Precedence,
    /// About how many nodes share a burst. 0 counts as 1.
    pub nodes: usize,
    /// The flow under which [`Deliver::held_attempts`] counts the attempt while it waits.
    pub flow: Target,
    pub busy: BusyRule,
}

/// Which responses mean that the receiver is busy and has done nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum BusyRule {
    /// Every response ends the attempt.
    #[default]
    Never,
    /// A 429 with the header `xcron-busy`.
    Header,
    /// Also a 429 without `Retry-After`. A program may pass on only the status and body of an SDK's response.
    Status,
}

impl Pacing {
    pub fn new(precedence: Precedence, nodes: usize) -> Self {
        Self {
            precedence,
            nodes,
            flow: Target::default(),
            busy: BusyRule::Never,
        }
    }
}

/// The future of [`Deliver::attempt`].
pub type Attempting = Pin<Box<dyn Future<Output = (Exchanged, Learned)> + Send>>;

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
    /// [`MaySend`] refused, or the target was busy with earlier requests: nothing was sent.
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

/// The future of [`Deliver::deliver`]. It ends within the time of the attempt, after its wait in the target's queue.
pub type Delivering = Pin<Box<dyn Future<Output = Delivered> + Send>>;

/// The future of [`Deliver::is_ready`].
pub type Ready = Pin<Box<dyn Future<Output = bool> + Send>>;

/// The future of [`Deliver::connect_ahead`]: why the target could not be reached, if it could not.
pub type Connecting = Pin<Box<dyn Future<Output = Option<TargetAnswer>> + Send>>;

/// The future of [`Deliver::probe`].
pub type Probing = Pin<Box<dyn Future<Output = Option<bool>> + Send>>;

/// Sends callback requests.
pub trait Deliver: Debug + Send + Sync {
    /// Whether the settings would refuse a callback to this URL now. It may look up the name, but never connects.
    fn is_blocked(&self, _url: &str) -> Ready {
        Box::pin(std::future::ready(false))
    }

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

    /// Like [`Self::deliver`], with the claim, the headers of a long job, and reading the response's body. The default
    /// makes only the claim.
    fn exchange(&self, attempt: Attempt, extras: Extras, may_send: MaySend) -> Exchanging {
        let delivering = self.deliver(attempt, may_send);
        Box::pin(async move {
            if extras.make_claim().await {
                (delivering.await, None)
            } else {
                (Delivered::Withdrawn, None)
            }
        })
    }

    /// Like [`Self::exchange`], with what was learned. The default learns nothing.
    fn attempt(&self, attempt: Attempt, extras: Extras, may_send: MaySend) -> Attempting {
        let exchanging = self.exchange(attempt, extras, may_send);
        Box::pin(async move { (exchanging.await, Learned::default()) })
    }

    /// Like [`Self::attempt`], with the attempt's place under the adaptive limit. The default has no such limit.
    fn attempt_paced(&self, attempt: Attempt, extras: Extras, may_send: MaySend, _pacing: Pacing) -> Attempting {
        self.attempt(attempt, extras, may_send)
    }

    /// The attempts that are waiting for an adaptive limit right now, by flow. The default has no such limit.
    fn held_attempts(&self) -> BTreeMap<Target, HeldAttempts> {
        BTreeMap::new()
    }

    /// Has connections open when these attempts begin. It sends no request. The default does nothing.
    fn connect_ahead(&self, _expected: Expected) -> Connecting {
        Box::pin(std::future::ready(None))
    }

    /// Whether a new connection to this origin can be opened. No request is sent, and the caller sets the deadline.
    /// `None` if the result says nothing about the network, for example because the rules for targets refuse the address.
    fn probe(&self, _namespace: &str, _origin: &str) -> Probing {
        Box::pin(std::future::ready(None))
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
    /// It is also the most connections that try two addresses at once.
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
        let lookup = platform_lookup(clock.clone());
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
            failure_reporter: Reports::new(clock),
        }));
        deliver.renew_credentials()?;
        Ok(deliver)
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
    fn probe(&self, namespace: &str, origin: &str) -> Probing {
        Box::pin(Arc::clone(&self.0).probe(namespace.to_owned(), format!("{origin}/")))
    }

    fn is_blocked(&self, url: &str) -> Ready {
        let (sender, url) = (Arc::clone(&self.0), url.parse());
        Box::pin(async move {
            match url {
                Ok(url) => sender.clients.is_blocked(&url).await,
                Err(_) => false,
            }
        })
    }

    fn credentials_for(&self, task: &TaskId, url: &str) -> Vec<(String, String)> {
        let credential = (url.parse().ok()).and_then(|url| self.0.credentials.find(&url, task.namespace()));
        credential.map_or_default(|credential| credential.secrets())
    }

    fn is_ready(&self, url: &Arc<str>) -> Ready {
        let (sender, url) = (Arc::clone(&self.0), Arc::clone(url));
        Box::pin(async move { sender.clients.is_host_resolved(&url, xcron_types::id::DEFAULT).await })
    }

    fn is_ready_for(&self, task: &TaskId, url: &Arc<str>) -> Ready {
        if name_in(url).is_none() {
            return Box::pin(std::future::ready(true));
        }
        let (sender, task, url) = (Arc::clone(&self.0), task.clone(), Arc::clone(url));
        Box::pin(async move { sender.clients.is_host_resolved(&url, task.namespace()).await })
    }

    fn deliver(&self, attempt: Attempt, may_send: MaySend) -> Delivering {
        let exchanging = self.exchange(attempt, Extras::default(), may_send);
        Box::pin(async move { exchanging.await.0 })
    }

    fn exchange(&self, attempt: Attempt, extras: Extras, may_send: MaySend) -> Exchanging {
        let attempting = self.attempt(attempt, extras, may_send);
        Box::pin(async move { attempting.await.0 })
    }

    fn attempt(&self, attempt: Attempt, extras: Extras, may_send: MaySend) -> Attempting {
        self.attempt_paced(attempt, extras, may_send, Pacing::default())
    }

    fn attempt_paced(&self, attempt: Attempt, extras: Extras, may_send: MaySend, pacing: Pacing) -> Attempting {
        Box::pin(Arc::clone(&self.0).attempt(attempt, extras, may_send, pacing))
    }

    fn held_attempts(&self) -> BTreeMap<Target, HeldAttempts> {
        self.0.clients.pool().held_attempts()
    }

    fn connect_ahead(&self, expected: Expected) -> Connecting {
        Box::pin(Arc::clone(&self.0).connect_ahead(expected))
    }
}

#[cfg(test)]
mod ahead_tests;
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
