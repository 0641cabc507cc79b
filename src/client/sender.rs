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
/// The first delay between retries. The delay doubles each time; a leader election takes about a second.
const BACKOFF_INITIAL: Duration = Duration::from_millis(200);
const BACKOFF_MAX: Duration = Duration::from_secs(2);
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

/// What one request has tried so far.
struct RetryState {
    /// The index of the endpoint for the next attempt.
    endpoint: usize,
    untried_endpoints: usize,
    retries: u32,
    /// Whether applying the request twice is harmless.
    is_idempotent: bool,
    /// Whether a failed attempt of a write may have been applied.
    is_outcome_unknown: bool,
}

impl RetryState {
    /// The error to return when the request gives up after `last_error`.
    fn final_error(&self, last_error: Error, idempotency_key: Option<String>) -> Error {
        // If a write may have been applied, the last error alone would wrongly suggest that it was not.
        if self.is_outcome_unknown {
            return Error::Unknown {
                idempotency_key,
                source: Box::new(last_error),
            };
        }
        last_error
    }
}

/// When to make the next attempt after a failed one.
enum NextAttempt {
    Now,
    After(Duration),
    Never,
}

impl Sender {
    /// Sends a request and reads the whole response. The timeout includes reading the body.
    pub(crate) async fn fetch(&self, message: Message) -> Result<Success<Bytes>> {
        let read = |url: String, body| async move { self.collect(&url, body).await };
        self.send(message, read).await
    }

    /// Makes a single attempt of a write. If that may have been applied, the error is [`Error::Unknown`].
    pub(crate) async fn fetch_once(&self, message: &Message) -> Result<Bytes> {
        let mut state = self.initial_retry_state(message, None);
        let url = format!("{}{}", self.endpoints[state.endpoint], message.path);
        let read = |url: String, body| async move { self.collect(&url, body).await };
        let error = match self.attempt(&url, message, read).await {
            Ok(response) => return Ok(response.into_body()),
            Err(error) => error,
        };

        let failure = Failure::of(&error);
        if failure.calls_for_another_node(message) {
            self.fail_over(state.endpoint);
        }
        state.is_outcome_unknown = failure.may_be_applied;
        Err(state.final_error(error, None))
    }

    /// Sends a request, and returns as soon as the response's headers arrive, so that the body can be streamed.
    pub(crate) async fn open(&self, message: Message) -> Result<Success<Body>> {
        self.send(message, |_, body| std::future::ready(Ok(body))).await
    }

    /// Sends `message` with failover and retries. `read` gets the URL and the body of a successful response.
    async fn send<B, F>(&self, mut message: Message, read: impl Fn(String, Body) -> F) -> Result<Success<B>>
    where
        F: Future<Output = Result<B>>,
    {
        let idempotency_key = self.ensure_idempotency_key(&mut message)?;
        let mut state = self.initial_retry_state(&message, idempotency_key.as_deref());

        loop {
            let url = format!("{}{}", self.endpoints[state.endpoint], message.path);
            let error = match self.attempt(&url, &message, &read).await {
                Ok(response) => return Ok((url, response)),
                Err(error) => error,
            };

            let failure = Failure::of(&error);
            if failure.may_be_applied && !message.is_read {
                state.is_outcome_unknown = true;
            }

            // Move on to the next node even if this request gives up, so that later requests start there.
            if failure.calls_for_another_node(&message) {
                state.endpoint = self.fail_over(state.endpoint);
            }

            match self.plan_next_attempt(&mut state, &message, &failure, &error) {
                NextAttempt::Now => {}
                NextAttempt::After(delay) => tokio::time::sleep(delay).await,
                NextAttempt::Never => return Err(state.final_error(error, idempotency_key)),
            }
        }
    }

    /// The state of `message` before its first attempt, which goes to the current endpoint.
    fn initial_retry_state(&self, message: &Message, idempotency_key: Option<&str>) -> RetryState {
        let is_idempotent = match message.repeat {
            Repeat::Always => true,
            Repeat::WithKey => idempotency_key.is_some(),
            Repeat::Never => false,
        };

        RetryState {
            endpoint: self.current.load(Ordering::Relaxed),
            untried_endpoints: self.endpoints.len() - 1,
            retries: 0,
            is_idempotent,
            is_outcome_unknown: false,
        }
    }

    /// Decides whether and when to try again after `error`, which `failure` classifies. Counts the new attempt in
    /// `state`, either as the first one at another endpoint, or as a retry.
    fn plan_next_attempt(
        &self,
        state: &mut RetryState,
        message: &Message,
        failure: &Failure,
        error: &Error,
    ) -> NextAttempt {
        let is_safe_to_repeat = state.is_idempotent || !failure.may_be_applied;
        if !failure.may_succeed_later || !is_safe_to_repeat {
            return NextAttempt::Never;
        }

        // The first attempt at each endpoint needs no delay, and does not count as a retry.
        if failure.calls_for_another_node(message) && state.untried_endpoints > 0 {
            state.untried_endpoints -= 1;
            return NextAttempt::Now;
        }

        let Some(delay) = self.retry_delay(error, state.retries) else {
            return NextAttempt::Never;
        };
        state.retries += 1;
        NextAttempt::After(delay)
    }

    /// Makes the endpoint after `failed` the current one, and returns its index.
    fn fail_over(&self, failed: usize) -> usize {
        let next = (failed + 1) % self.endpoints.len();
        // Compare first, so that concurrent failures on one node advance the shared index only once.
        let _ = self
            .current
            .compare_exchange(failed, next, Ordering::Relaxed, Ordering::Relaxed);
        next
    }

    /// Gives a write its idempotency key, unless it has one, and returns the key.
    fn ensure_idempotency_key(&self, message: &mut Message) -> Result<Option<String>> {
        let needs_key = message.method != Method::GET && !message.headers.contains_key(IDEMPOTENCY_KEY);
        if needs_key && let Some(KeyGenerator(generate)) = &self.keys {
            let key = header_value("the idempotency key", &generate()).map_err(Error::Invalid)?;
            message.headers.insert(IDEMPOTENCY_KEY, key);
        }

        let key = message.headers.get(IDEMPOTENCY_KEY);
        Ok(key.map(|key| String::from_utf8_lossy(key.as_bytes()).into_owned()))
    }

    /// Returns the delay before the next retry. `None` means give up: no retries are left, or `Retry-After` is too
    /// long.
    fn retry_delay(&self, error: &Error, retries_made: u32) -> Option<Duration> {
        if retries_made >= self.retries {
            return None;
        }

        if let Error::Rejected {
            retry_after: Some(wait),
            ..
        } = error
        {
            return if *wait <= RETRY_AFTER_MAX { Some(*wait) } else { None };
        }

        Some(backoff_with_jitter(retries_made))
    }

    /// Sends `message` to `url` once. `read` gets the URL and the body of a successful response. Any other status
    /// becomes an error. The timeout covers both the request and `read`.
    async fn attempt<B, F>(
        &self,
        url: &str,
        message: &Message,
        read: impl Fn(String, Body) -> F,
    ) -> Result<http::Response<B>>
    where
        F: Future<Output = Result<B>>,
    {
        let request = self.build_request(url, message)?;

        let exchange = async {
            let (head, body) = match self.transport.send(request).await {
                Ok(response) => response.into_parts(),
                Err(TransportError::NotSent(source)) => {
                    let url = url.to_owned();
                    return Err(Error::NotSent { url, source });
                }
                Err(TransportError::Interrupted(source)) => return Err(no_response(url, source)),
            };

            if !head.status.is_success() {
                let body = self.collect(url, body).await?;
                return Err(rejection(url, &head, body));
            }

            let body = read(url.to_owned(), body).await?;
            Ok(http::Response::from_parts(head, body))
        };

        // The outer `Result` fails on a timeout. The inner one is the result of `exchange`.
        within(self.timeout, url, exchange).await?
    }

    fn build_request(&self, url: &str, message: &Message) -> Result<http::Request<Bytes>> {
        let Ok(uri) = url.parse() else {
            return Err(Error::Invalid(format!("{url:?} is not a valid URL")));
        };

        let mut request = http::Request::new(message.body.clone());
        *request.method_mut() = message.method.clone();
        *request.uri_mut() = uri;
        *request.headers_mut() = message.headers.clone();
        if let Some(authorization) = &self.authorization {
            request.headers_mut().insert(AUTHORIZATION, authorization.clone());
        }
        Ok(request)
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
    /// Whether another node may do better with `message`. A request about one particular node cannot go elsewhere.
    fn calls_for_another_node(&self, message: &Message) -> bool {
        self.is_node_fault && !message.is_node_local
    }

    /// Classifies the error of one attempt, for deciding whether to retry and whether to switch to another node.
    fn of(error: &Error) -> Self {
        match error {
            Error::NotSent { .. } => Self {
                may_be_applied: false,
                may_succeed_later: true,
                is_node_fault: true,
            },
            Error::NoResponse { source, .. } => {
                // A response that is too large would be as large from any node, at any time.
                let is_temporary = !source.is::<TooLarge>();
                Self {
                    may_be_applied: true,
                    may_succeed_later: is_temporary,
                    is_node_fault: is_temporary,
                }
            }
            Error::Rejected { problem, .. } => Self {
                may_be_applied: problem.certainty == Certainty::Unknown,
                may_succeed_later: problem.retry != Retry::Never,
                is_node_fault: matches!(problem.status, 503 | 504),
            },
            Error::UnexpectedResponse { status, .. } => {
                // A proxy may return 5xx or 408 even though the node applied the request.
                let may_be_applied = status.is_server_error() || *status == StatusCode::REQUEST_TIMEOUT;
                Self {
                    may_be_applied,
                    may_succeed_later: may_be_applied || *status == StatusCode::TOO_MANY_REQUESTS,
                    is_node_fault: status.is_server_error(),
                }
            }
            // An invalid request was never sent. `Error::Unknown` cannot occur here, because `Sender::send` creates it
            // only after the last attempt.
            Error::Invalid(_) | Error::Unknown { .. } => Self {
                may_be_applied: false,
                may_succeed_later: false,
                is_node_fault: false,
            },
        }
    }
}

/// Returns a delay that doubles with each retry up to [`BACKOFF_MAX`], scaled by a random 50% to 100%. The randomness
/// keeps clients that failed together from retrying together.
fn backoff_with_jitter(retries_made: u32) -> Duration {
    // This limit only keeps the shift from overflowing.
    const DOUBLINGS_MAX: u32 = 16;

    let doublings = retries_made.min(DOUBLINGS_MAX);
    let backoff = BACKOFF_INITIAL.saturating_mul(1 << doublings).min(BACKOFF_MAX);

    let [random_byte] = random();
    let random_share = backoff * u32::from(random_byte) / u32::from(u8::MAX);
    backoff / 2 + random_share / 2
}

/// The error for a response whose status is not a success. A node describes its errors as a JSON `Problem`. Any other
/// body, such as a proxy's error page, is an unexpected response.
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
    let header = head.headers.get(RETRY_AFTER);
    let seconds = header.and_then(|value| value.to_str().ok()?.parse().ok());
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
    HeaderValue::from_bytes(value.as_bytes())
        .map_err(|_| format!("{what} contains a character that is not allowed in a header"))
}

/// Generates a random 128-bit id, as 32 hexadecimal digits.
pub(crate) fn random_hex_id() -> String {
    format!("{:032x}", u128::from_be_bytes(random()))
}

#[expect(
    deprecated,
    reason = "ring has no post-quantum key exchange, but aws-lc needs more tools to build"
)]
pub(crate) fn crypto_provider() -> rustls::crypto::CryptoProvider {
    rustls::crypto::ring::default_provider()
}

fn random<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    let source = crypto_provider().secure_random;
    source.fill(&mut bytes).expect("the system has random numbers");
    bytes
}
