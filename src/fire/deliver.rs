//! Sends one callback request and reports the result. The only user of the HTTP client.
//!
//! Owns the client and its settings: timeouts, redirects, proxies, idle connections, and the size of a response. It does not
//! decide what a response means (`core::retry`), what is sent when (`queues`), or whether a target may be called.
//! The dispatcher calls it through [`Deliver`]; the simulation has its own implementation.

use std::fmt::Debug;
use std::future::Future;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use reqwest::header::{CONNECTION, HeaderValue};
use reqwest::{Body, Method, Request};
use serde::{Deserialize, Serialize};

use self::answer::{failure, is_address_in_doubt, read_and_drop, summary};
use self::clients::Clients;
use self::credentials::Credentials;
use self::headers::callback_headers;
use self::last_look::{CheckedBody, LastCheck};
use crate::clock::Clock;
use crate::core::origin::url_of;
use crate::core::reason::NoAnswer;
use crate::core::retry::TargetAnswer;
use crate::core::target::is_callable;
use crate::core::task::{self, Trigger};
use crate::entropy::Entropy;
use crate::id::{FireId, TaskId};
use crate::limits::{ATTEMPT_TIMEOUT_MS_MAX, IDLE_PER_TARGET_MAX};
use crate::secret::ClusterSecret;
use crate::target_rules::TargetRules;

mod answer;
mod clients;
mod credentials;
mod headers;
mod kept;
mod last_look;
mod names;

pub use self::credentials::BadCredentials;
pub use self::names::PeerNames;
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
    /// [`LOOKUP_PROMPT_MS`](crate::limits::LOOKUP_PROMPT_MS).
    fn is_ready(&self, _url: &Arc<str>) -> Ready {
        Box::pin(std::future::ready(true))
    }

    /// Makes at most one attempt, and none if `may_send` refuses at the last moment. Dropping the future ends the attempt; the
    /// target may have received the request already.
    fn deliver(&self, attempt: Attempt, may_send: MaySend) -> Delivering;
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
        }
    }
}

#[derive(Debug, thiserror::Error)]
pub enum DeliverBuildError {
    #[error("timeout_ms is {0}: set 1 to {ATTEMPT_TIMEOUT_MS_MAX}")]
    Timeout(u64),
    #[error("connect_timeout_ms is {0}: set 1 up to timeout_ms")]
    ConnectTimeout(u64),
    #[error("idle_per_target is {0}: set 0 to {IDLE_PER_TARGET_MAX}")]
    Idle(usize),
    /// `extra_roots_pem` contains no certificate, or one that cannot be read.
    #[error("the extra root certificates cannot be used: give certificates in PEM")]
    ExtraRoots(#[source] Option<Box<dyn std::error::Error + Send + Sync>>),
    #[error(transparent)]
    Credentials(#[from] BadCredentials),
    /// The TLS library refused its own defaults, or a client certificate.
    #[error("TLS to targets cannot be set up")]
    Tls(#[source] rustls::Error),
    /// The HTTP client refused to be built.
    #[error("the HTTP client cannot be built")]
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
pub struct HttpDeliver {
    clients: Arc<Clients>,
    credentials: Arc<Credentials>,
    /// Signs the requests.
    secret: Arc<ClusterSecret>,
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
        options.validate()?;
        let clients = Arc::new(Clients::new(options, clock, entropy)?);
        let deliver = Self {
            clients,
            credentials: Arc::new(Credentials::new(options.credentials_file.clone())),
            secret: Arc::new(secret),
        };
        deliver.renew_credentials()?;
        Ok(deliver)
    }

    /// Reads the file of credentials again, if there is one. This blocks.
    pub fn renew_credentials(&self) -> Result<(), BadCredentials> {
        self.credentials.renew(&self.clients)
    }

    /// Resolves the host names of other nodes.
    pub fn peer_names(&self) -> PeerNames {
        self.clients.peer_names()
    }
}

impl Deliver for HttpDeliver {
    fn is_ready(&self, url: &Arc<str>) -> Ready {
        let (clients, url) = (Arc::clone(&self.clients), Arc::clone(url));
        Box::pin(async move { clients.is_ready(&url).await })
    }

    fn deliver(&self, attempt: Attempt, may_send: MaySend) -> Delivering {
        Box::pin(send(self.clone(), attempt, may_send))
    }
}

async fn send(deliver: HttpDeliver, attempt: Attempt, may_send: MaySend) -> Delivered {
    let HttpDeliver {
        clients,
        credentials,
        secret,
    } = deliver;
    let now_ms = attempt.now_ms;
    let fire_id = attempt.fire_id;
    let url = Arc::clone(&attempt.url);
    let look = LastCheck::new(may_send);
    // The HTTP client never asks an empty body for data, so the last check happens here.
    if attempt.body.is_empty() && !look.ask() {
        return Delivered::Withdrawn;
    }
    let needs_own_connection = attempt.needs_own_connection;
    let task_id = attempt.task_id.clone();
    let Some(mut request) = request(attempt, &secret, look.clone()) else {
        return Delivered::Ended {
            answer: TargetAnswer::None { kind: NoAnswer::BadUrl },
            is_sent: false,
        };
    };
    if !clients.permits(request.url()) {
        return Delivered::Ended {
            answer: TargetAnswer::None {
                kind: NoAnswer::NotAllowed,
            },
            is_sent: false,
        };
    }
    let credential = credentials.find(request.url(), task_id.namespace());
    let clients = credential.map_or(clients.clone(), |found| found.apply(request.headers_mut(), &clients));
    // Held until the connection is idle again.
    let slot = (!needs_own_connection).then(|| clients.slot(request.url())).flatten();
    let client = if slot.is_some() {
        clients.kept()
    } else {
        let close = HeaderValue::from_static("close");
        request.headers_mut().insert(CONNECTION, close);
        clients.fresh()
    };
    match client.execute(request).await {
        Ok(response) => {
            let answer = summary(&response, now_ms);
            // The status decides, whatever happens to the body.
            read_and_drop(response).await;
            Delivered::Ended { answer, is_sent: true }
        }
        Err(_) if look.is_refused() => Delivered::Withdrawn,
        Err(error) => {
            let failed = failure(&error, look.is_sent());
            if is_address_in_doubt(&failed) {
                clients.look_up_again_soon(&url);
            }
            tracing::debug!(%fire_id, ?failed, error = %chain(&error.without_url()), "an attempt got no response");
            failed
        }
    }
}

/// `None` if the URL cannot be called.
fn request(attempt: Attempt, secret: &ClusterSecret, look: LastCheck) -> Option<Request> {
    let url = url_of(&attempt.url).ok()?;
    if !is_callable(&url) {
        return None;
    }
    let method = Method::from_bytes(attempt.method.name().as_bytes()).ok()?;
    let mut request = Request::new(method, url);
    let own_timeout = (attempt.timeout_ms != 0).then(|| Duration::from_millis(attempt.timeout_ms));
    *request.timeout_mut() = own_timeout;
    *request.headers_mut() = callback_headers(&attempt, secret);
    // Without a body, the request has no `content-length` either.
    if attempt.method.has_body() || !attempt.body.is_empty() {
        *request.body_mut() = Some(Body::wrap(CheckedBody::new(attempt.body, look)));
    }
    Some(request)
}

/// An error with all its causes. The outermost error is only "error sending request".
fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        text.push_str(": ");
        text.push_str(&error.to_string());
        cause = error.source();
    }
    text
}

#[cfg(test)]
mod connection_tests;
#[cfg(test)]
mod hostile_target;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod tls_tests;
