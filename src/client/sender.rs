//! Sends a request until it succeeds or must not be repeated: timeouts, retries and failover.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http::header::{AUTHORIZATION, RETRY_AFTER};
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode};
use http_body_util::BodyExt;

use crate::error::{BoxError, Error, Result};
use crate::transport::{Body, Transport, TransportError};
use xcron_types::problem::{Certainty, Problem, Retry};

pub(crate) const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");
/// Default size limit of a response: enough for the status of thousands of nodes and Raft groups.
pub(crate) const RESPONSE_BYTES_MAX: usize = 128 << 20;
/// The initial and maximum delay between retries. The delay doubles each time; a leader election takes about a second.
const BACKOFF: (Duration, Duration) = (Duration::from_millis(200), Duration::from_secs(2));
/// The longest `Retry-After` that the client waits for. With a longer one, the error is returned to the caller.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(30);

/// Makes the idempotency key of a write.
#[derive(Clone)]
pub(crate) struct KeyGenerator(pub(crate) Arc<dyn Fn() -> String + Send + Sync>);

impl fmt::Debug for KeyGenerator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("KeyGenerator")
    }
}

/// Whether a request may be retried after a node may already have received it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Repeat {
    Always,
    /// Retry only with an idempotency key, by which the node recognises the duplicate.
    WithKey,
    Never,
}

/// An HTTP request that can be sent to any node, with the rules for retrying it.
#[derive(Clone, Debug)]
pub(crate) struct Message {
    pub(crate) method: Method,
    /// The request's path, including the query string.
    pub(crate) path: String,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
    pub(crate) repeat: Repeat,
    /// Whether the request has no effect, whatever its method.
    pub(crate) is_read: bool,
    /// Whether the request concerns the receiving node itself, and so must not fail over to another node.
    pub(crate) is_node_local: bool,
}

/// The transport, endpoints and retry settings that all clones of a client share.
#[derive(Debug)]
pub(crate) struct Sender {
    pub(crate) transport: Arc<dyn Transport>,
    /// The base URLs of the nodes. Never empty.
    pub(crate) endpoints: Vec<String>,
    /// The index of the endpoint that requests try first. Changes only when that endpoint fails.
    pub(crate) current: AtomicUsize,
    pub(crate) authorization: Option<HeaderValue>,
    pub(crate) timeout: Option<Duration>,
    pub(crate) retries: u32,
    pub(crate) keys: Option<KeyGenerator>,
    pub(crate) response_bytes_max: usize,
}

/// A successful response, and the URL that it came from.
pub(crate) type Success<B> = (String, http::Response<B>);

#[derive(Debug, thiserror::Error)]
#[error("the size limit is exceeded")]
pub(crate) struct TooLarge;

/// The classification of a failed attempt, which decides whether to retry and whether to fail over.
struct Failure {
    may_be_applied: bool,
    may_succeed_later: bool,
    /// Whether the failure may be specific to this node, so that another node is worth trying.
    is_node_fault: bool,
}

impl Sender {
    /// Sends a request and reads the whole response. The timeout includes reading the body.
    pub(crate) async fn fetch(&self, message: Message) -> Result<Success<Bytes>> {
        let read = |url: String, body| async move { self.collect(&url, body).await };
        self.send(message, read).await
    }

    /// Sends a request, and returns as soon as the response's headers arrive, so that the body can be streamed.
    pub(crate) async fn open(&self, message: Message) -> Result<Success<Body>> {
        self.send(message, |_, body| std::future::ready(Ok(body))).await
    }

    async fn send<B, F>(&self, mut message: Message, read: impl Fn(String, Body) -> F) -> Result<Success<B>>
    where
        F: Future<Output = Result<B>>,
    {
        let key = self.add_key(&mut message)?;
        let may_repeat = message.repeat == Repeat::Always || (message.repeat == Repeat::WithKey && key.is_some());
        let mut index = self.current.load(Ordering::Relaxed);
        let (mut untried, mut retries, mut is_unknown) = (self.endpoints.len() - 1, 0, false);
        loop {
            let url = format!("{}{}", self.endpoints[index], message.path);
            let error = match self.attempt(&url, &message, &read).await {
                Ok(response) => return Ok((url, response)),
                Err(error) => error,
            };
            let failure = Failure::of(&error);
            // Once an attempt may have been applied, the outcome stays unknown, even if a later attempt is rejected.
            is_unknown |= failure.may_be_applied && !message.is_read;
            let moves_on = failure.is_node_fault && !message.is_node_local;
            if moves_on {
                let failed = index;
                index = (failed + 1) % self.endpoints.len();
                // Compare first, so that concurrent failures on one node advance the shared index only once.
                let _ = (self.current).compare_exchange(failed, index, Ordering::Relaxed, Ordering::Relaxed);
            }
            if failure.may_succeed_later && (may_repeat || !failure.may_be_applied) {
                if moves_on && untried > 0 {
                    untried -= 1;
                    continue;
                }
                if let Some(pause) = self.pause(&error, retries) {
                    retries += 1;
                    tokio::time::sleep(pause).await;
                    continue;
                }
            }
            return Err(if is_unknown {
                Error::Unknown {
                    idempotency_key: key,
                    source: Box::new(error),
                }
            } else {
                error
            });
        }
    }

    /// Gives a write its idempotency key, unless it has one, and returns the key.
    fn add_key(&self, message: &mut Message) -> Result<Option<String>> {
        let needs_key = message.method != Method::GET && !message.headers.contains_key(IDEMPOTENCY_KEY);
        if let Some(KeyGenerator(generate)) = self.keys.as_ref().filter(|_| needs_key) {
            let key = header_value("the idempotency key", &generate()).map_err(Error::Invalid)?;
            message.headers.insert(IDEMPOTENCY_KEY, key);
        }
        let key = message.headers.get(IDEMPOTENCY_KEY);
        Ok(key.map(|key| String::from_utf8_lossy(key.as_bytes()).into_owned()))
    }

    /// Returns the delay before the next retry. `None` means give up: no retries are left, or `Retry-After` is too
    /// long.
    fn pause(&self, error: &Error, retries: u32) -> Option<Duration> {
        if retries >= self.retries {
            return None;
        }
        if let Error::Rejected {
            retry_after: Some(wait),
            ..
        } = error
        {
            return Some(*wait).filter(|wait| *wait <= RETRY_AFTER_MAX);
        }
        let longest = BACKOFF.0.saturating_mul(1 << retries.min(16)).min(BACKOFF.1);
        // Wait a random 50% to 100% of the delay, so that clients that failed together do not retry together.
        let [jitter] = random();
        Some(longest / 2 + longest * u32::from(jitter) / 510)
    }

    async fn attempt<B, F>(
        &self,
        url: &str,
        message: &Message,
        read: impl Fn(String, Body) -> F,
    ) -> Result<http::Response<B>>
    where
        F: Future<Output = Result<B>>,
    {
        let mut request = http::Request::new(message.body.clone());
        *request.method_mut() = message.method.clone();
        *request.uri_mut() = (url.parse()).map_err(|_| Error::Invalid(format!("{url:?} is not a valid URL")))?;
        *request.headers_mut() = message.headers.clone();
        let authorization = self.authorization.clone();
        (request.headers_mut()).extend(authorization.map(|value| (AUTHORIZATION, value)));
        let exchange = async {
            let response = self.transport.send(request).await.map_err(|error| match error {
                TransportError::NotSent(source) => Error::NotSent {
                    url: url.to_owned(),
                    source,
                },
                TransportError::Interrupted(source) => no_response(url, source),
            })?;
            let (head, body) = response.into_parts();
            if head.status.is_success() {
                return Ok(http::Response::from_parts(head, read(url.to_owned(), body).await?));
            }
            Err(rejection(url, &head, self.collect(url, body).await?))
        };
        within(self.timeout, url, exchange).await?
    }

    async fn collect(&self, url: &str, mut body: Body) -> Result<Bytes> {
        let mut collected = BytesMut::new();
        while let Some(frame) = body.frame().await {
            let frame = frame.map_err(|source| no_response(url, source))?;
            let data = frame.into_data().unwrap_or_default();
            if collected.len() + data.len() > self.response_bytes_max {
                return Err(no_response(url, TooLarge));
            }
            collected.extend_from_slice(&data);
        }
        Ok(collected.freeze())
    }
}

impl Failure {
    fn of(error: &Error) -> Self {
        let (may_be_applied, may_succeed_later, is_node_fault) = match error {
            Error::NotSent { .. } => (false, true, true),
            Error::NoResponse { source, .. } if source.is::<TooLarge>() => (true, false, false),
            Error::NoResponse { .. } => (true, true, true),
            Error::Rejected { problem, .. } => (
                problem.certainty == Certainty::Unknown,
                problem.retry != Retry::Never,
                matches!(problem.status, 503 | 504),
            ),
            // A proxy may return 5xx even though the node applied the request.
            Error::UnexpectedResponse { status, .. } if status.is_server_error() => (true, true, true),
            Error::UnexpectedResponse { status, .. } => (
                *status == StatusCode::REQUEST_TIMEOUT,
                matches!(*status, StatusCode::REQUEST_TIMEOUT | StatusCode::TOO_MANY_REQUESTS),
                false,
            ),
            Error::Invalid(_) | Error::Unknown { .. } => (false, false, false),
        };
        Self {
            may_be_applied,
            may_succeed_later,
            is_node_fault,
        }
    }
}

/// The error for a response whose status is not a success.
fn rejection(url: &str, head: &http::response::Parts, body: Bytes) -> Error {
    let Ok(problem) = serde_json::from_slice::<Box<Problem>>(&body) else {
        return Error::UnexpectedResponse {
            url: url.to_owned(),
            status: head.status,
            body,
            source: None,
        };
    };
    // Nodes send `Retry-After` in seconds, never as a date.
    let seconds = (head.headers.get(RETRY_AFTER)).and_then(|value| value.to_str().ok()?.parse().ok());
    Error::Rejected {
        problem,
        retry_after: seconds.map(Duration::from_secs),
    }
}

pub(crate) fn no_response(url: &str, source: impl Into<BoxError>) -> Error {
    Error::NoResponse {
        url: url.to_owned(),
        source: source.into(),
    }
}

/// Awaits `work`, and fails with `NoResponse` after `limit`. Without a limit no timer is created, so no Tokio runtime
/// is needed.
pub(crate) async fn within<T>(limit: Option<Duration>, url: &str, work: impl Future<Output = T>) -> Result<T> {
    let Some(limit) = limit else { return Ok(work.await) };
    let result = tokio::time::timeout(limit, work).await;
    result.map_err(|_| no_response(url, format!("timed out after {limit:?}")))
}

pub(crate) fn header_value(what: &str, value: &str) -> Result<HeaderValue, String> {
    HeaderValue::try_from(value).map_err(|_| format!("{what} contains a character that is not allowed in a header"))
}

pub(crate) fn random<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    let source = rustls::crypto::ring::default_provider().secure_random;
    source.fill(&mut bytes).expect("the system has random numbers");
    bytes
}
