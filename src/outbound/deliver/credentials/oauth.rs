//! OAuth 2 access tokens for a target, by the grant "client credentials" (RFC 6749, 4.4).
//!
//! A token is fetched when an attempt needs one, and used until shortly before it expires, or until the target answers 401. There is
//! one request at a time, and all attempts that wait share its result. Tokens are in memory only.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use reqwest::StatusCode;
use reqwest::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, HeaderMap, HeaderValue};
use serde::Deserialize;
use serde_json::Value;
use tokio::sync::watch;
use tokio::time::sleep;
use url::{Url, form_urlencoded};
use xcron_core::task::BodyFault;
use xcron_types::limits::{OAUTH_BACKOFF_MS_MAX, OAUTH_RETRY_AFTER_MS_MAX};

use crate::deliver::clients::Clients;
use crate::deliver::failure::Failure;
use crate::deliver::service::{ServiceRequest, ServiceResponse};
use crate::deliver::tunnel::is_this_machine;
use crate::target_rules::basic;
use xcron_core::reason::{Cause, NoAnswer};
use xcron_core::target::is_callable;
use xcron_types::limits::{OAUTH_ANSWER_BYTES_MAX, OAUTH_PAUSE_MS};

/// Assumed lifetime of a token whose response has no `expires_in`.
const DEFAULT_LIFETIME: Duration = Duration::from_mins(5);
const LIFE_MAX: Duration = Duration::from_hours(24);
/// A token is retired this long before it expires, or halfway through a short lifetime, so that it is still valid when
/// it reaches the target.
const MARGIN: Duration = Duration::from_secs(30);
/// The error codes of RFC 6749, 5.2. No other part of a response body is logged, because it may echo the secret.
const STANDARD_ERROR_CODES: [&str; 6] = [
    "invalid_request",
    "invalid_client",
    "invalid_grant",
    "unauthorized_client",
    "unsupported_grant_type",
    "invalid_scope",
];
const RESERVED_PARAMETERS: [&str; 4] = ["grant_type", "scope", "client_id", "client_secret"];

/// The `oauth2` table of an entry in the credentials file.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Grant {
    token_url: String,
    client_id: String,
    client_secret: String,
    /// The scopes to request, separated by spaces.
    scope: Option<String>,
    #[serde(default)]
    auth: Auth,
    /// Further parameters of the request, such as `audience`.
    #[serde(default)]
    parameters: BTreeMap<String, String>,
}

/// Where the client's id and secret are sent (RFC 6749, 2.3.1).
#[derive(Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Auth {
    #[default]
    Basic,
    Body,
}

/// An access token, formatted as an `Authorization` header value.
#[derive(Debug)]
pub(in crate::deliver) struct Token {
    pub(in crate::deliver) header: HeaderValue,
    /// Monotonic time at which the token stops being used.
    usable_until: Duration,
}

type TokenResult = Result<Arc<Token>, Failure>;

/// Fetches and caches the access token for one entry of the credentials file.
pub(in crate::deliver) struct Tokens {
    url: Url,
    headers: HeaderMap,
    form: String,
    clients: Clients,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    token: Option<Arc<Token>>,
    /// Delivers the result of the token request that is in progress.
    pending_result: Option<watch::Receiver<Option<TokenResult>>>,
    /// No token request begins before this monotonic time. Otherwise a callback target that rejects every token would
    /// make this node flood the token endpoint.
    next_request_at: Duration,
    consecutive_failures: u32,
    /// The failure of the latest token request, or `None` if it succeeded.
    last_failure: Option<Failure>,
}

impl State {
    /// Caches a new token. The next request may start after a minimum interval from `requested_at`.
    fn record_success(&mut self, token: Arc<Token>, requested_at: Duration) {
        self.token = Some(token);
        self.next_request_at = requested_at + Duration::from_millis(OAUTH_PAUSE_MS);
        self.consecutive_failures = 0;
        self.last_failure = None;
    }

    /// Discards the cached token after a failed request, and delays the next request by an exponential backoff.
    fn record_failure(&mut self, failure: Failure, retry_after_ms: Option<u64>, now: Duration) {
        self.token = None;
        self.next_request_at = now + backoff(self.consecutive_failures, retry_after_ms);
        self.consecutive_failures = self.consecutive_failures.saturating_add(1);
        self.last_failure = Some(failure);
    }
}

impl fmt::Debug for Tokens {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tokens").finish_non_exhaustive()
    }
}

impl Tokens {
    /// Validates the `oauth2` settings and prepares the token request. The error describes the invalid setting.
    pub(super) fn new(grant: &Grant, clients: Clients) -> Result<Arc<Self>, String> {
        let url = safe_token_url(&grant.token_url)
            .ok_or("`token_url` must be an https URL without user and password; http is allowed only for localhost")?;
        if let Some(name) = RESERVED_PARAMETERS
            .iter()
            .find(|name| grant.parameters.contains_key(**name))
        {
            return Err(format!("`parameters` must not contain `{name}`: xcron sets it"));
        }

        let mut headers = HeaderMap::new();
        headers.insert(ACCEPT, HeaderValue::from_static("application/json"));
        headers.insert(
            CONTENT_TYPE,
            HeaderValue::from_static("application/x-www-form-urlencoded"),
        );

        let mut form = form_urlencoded::Serializer::new(String::new());
        form.append_pair("grant_type", "client_credentials");
        form.extend_pairs(grant.scope.iter().map(|scope| ("scope", scope)));
        form.extend_pairs(&grant.parameters);

        // The client's id and secret go either in a header or in the form (RFC 6749, 2.3.1).
        match grant.auth {
            Auth::Basic => {
                // Unlike plain Basic authentication, OAuth requires both values to be form-encoded first.
                let encoded = |text: &str| form_urlencoded::byte_serialize(text.as_bytes()).collect::<String>();
                let credentials = basic(&encoded(&grant.client_id), &encoded(&grant.client_secret));
                headers.insert(AUTHORIZATION, credentials);
            }
            Auth::Body => {
                form.append_pair("client_id", &grant.client_id);
                form.append_pair("client_secret", &grant.client_secret);
            }
        }

        Ok(Arc::new(Self {
            url,
            headers,
            form: form.finish(),
            clients,
            state: Mutex::default(),
        }))
    }

    /// Returns a valid token, fetching one if necessary. If the caller is cancelled, the fetch continues for other
    /// waiters.
    pub(in crate::deliver) async fn token(self: &Arc<Self>) -> TokenResult {
        let mut pending_result = {
            let now = self.clients.now();
            let mut state = self.state.lock();
            if let Some(token) = &state.token
                && now < token.usable_until
            {
                return Ok(token.clone());
            }

            // After a failure, the next token request is delayed. If that would use up over half of a callback's
            // default timeout, return the last failure now. Waiting could end in a timeout that hides the real cause.
            let delay = state.next_request_at.saturating_sub(now);
            if let Some(failure) = &state.last_failure
                && delay > self.clients.usual_time() / 2
            {
                return Err(failure.clone());
            }

            self.join_or_spawn_request(&mut state, delay)
        };

        let result = match pending_result.wait_for(Option::is_some).await {
            Ok(result) => result.clone(),
            Err(_sender_dropped) => None,
        };
        result.unwrap_or_else(|| Err(Failure::caused(Cause::TokenFailed, "the token request was cancelled")))
    }

    /// Returns a channel for the result of the token request in progress. If there is none, starts one after `delay`.
    fn join_or_spawn_request(
        self: &Arc<Self>,
        state: &mut State,
        delay: Duration,
    ) -> watch::Receiver<Option<TokenResult>> {
        // `has_changed` fails if the sender is gone, which means that the request's Tokio task has panicked.
        let receiver = match state.pending_result.take() {
            Some(receiver) if receiver.has_changed().is_ok() => receiver,
            _ => self.spawn_request(delay),
        };
        state.pending_result = Some(receiver.clone());
        receiver
    }

    /// The last token that was fetched, even if it has expired.
    pub(super) fn newest(&self) -> Option<Arc<Token>> {
        self.state.lock().token.clone()
    }

    /// Discards a token that the target rejected, unless a newer token has already replaced it.
    pub(in crate::deliver) fn forget(&self, refused: &Arc<Token>) {
        self.state.lock().token.take_if(|token| Arc::ptr_eq(token, refused));
    }

    /// Requests a token in the background after `delay`, and caches the result. The returned channel holds `None` until
    /// the request ends.
    fn spawn_request(self: &Arc<Self>, delay: Duration) -> watch::Receiver<Option<TokenResult>> {
        let (sender, receiver) = watch::channel(None);
        let tokens = self.clone();

        tokio::spawn(async move {
            sleep(delay).await;
            let requested_at = tokens.clients.now();
            let response = tokens.send_request().await;
            let retry_after_ms = response.as_ref().ok().and_then(|response| response.retry_after_ms);
            let result = tokens.parse_token(response, requested_at).map(Arc::new);

            let mut state = tokens.state.lock();
            state.pending_result = None;
            match &result {
                Ok(token) => state.record_success(token.clone(), requested_at),
                Err(failure) => state.record_failure(failure.clone(), retry_after_ms, tokens.clients.now()),
            }
            sender.send_replace(Some(result));
        });

        receiver
    }

    /// Extracts the token from the endpoint's response. Its lifetime counts from `began`, the start of the request, and
    /// is shortened so that the token is still valid when it reaches the target.
    fn parse_token(&self, response: Result<ServiceResponse, Failure>, began: Duration) -> Result<Token, Failure> {
        let endpoint = format!("the token endpoint {}", self.url.origin().ascii_serialization());
        let response = response
            .inspect_err(|_| self.clients.look_up_again_soon(self.url.as_str()))
            .map_err(|failure| failure.at(&endpoint, Cause::TokenFailed))?;
        let parsed = parse_token_response(response.status, &response.body.bytes);
        let (header, life) =
            parsed.map_err(|(cause, problem)| Failure::caused(cause, format!("{endpoint} {problem}")))?;
        let usable_until = began + life.saturating_sub(MARGIN.min(life / 2));
        Ok(Token { header, usable_until })
    }

    /// Posts the token request. Fails if the endpoint's address is blocked, or a successful response is too large.
    async fn send_request(&self) -> Result<ServiceResponse, Failure> {
        if !self.clients.permits(&self.url) {
            return Err(Failure::new(NoAnswer::NotAllowed, "address is always blocked"));
        }

        let request = ServiceRequest {
            url: &self.url,
            headers: self.headers.clone(),
            body: Some(self.form.clone().into()),
            response_bytes_max: OAUTH_ANSWER_BYTES_MAX,
        };
        let response = request.send(&self.clients).await.map_err(|error| error.failure)?;

        // An oversized error response is still useful, because its status explains the failure.
        let is_truncated = response.body.read_result == Err(BodyFault::TooLarge);
        if response.status.is_success() && is_truncated {
            return Err(Failure::new(
                NoAnswer::BadAnswer,
                format!("response is larger than {OAUTH_ANSWER_BYTES_MAX} bytes"),
            ));
        }
        Ok(response)
    }
}

/// Returns the delay before the next token request, given the number of earlier `failures` and the server's
/// `Retry-After` in `asked_ms`.
fn backoff(failures: u32, asked_ms: Option<u64>) -> Duration {
    let own_ms = OAUTH_PAUSE_MS
        .saturating_mul(2_u64.saturating_pow(failures))
        .min(OAUTH_BACKOFF_MS_MAX);
    Duration::from_millis(own_ms.max(asked_ms.unwrap_or(0).min(OAUTH_RETRY_AFTER_MS_MAX)))
}

/// Parses a token response (RFC 6749, 5.1) into an `Authorization` value and a lifetime. The error has the failure's
/// cause, and a text such as "returned 401 Unauthorized", which the caller prefixes with the endpoint's name.
fn parse_token_response(status: StatusCode, body: &[u8]) -> Result<(HeaderValue, Duration), (Cause, String)> {
    // A body that is not JSON becomes `null`, in which every field is missing.
    let json: Value = serde_json::from_str(&String::from_utf8_lossy(body)).unwrap_or_default();

    if !status.is_success() {
        return Err(describe_error_response(status, &json));
    }

    let unusable = |content: &str| (Cause::TokenFailed, format!("returned {content}"));
    let Some(header) = json["access_token"].as_str().and_then(bearer_header) else {
        return Err(unusable("no JSON with an `access_token` that is valid in a header"));
    };

    // The Apigee API gateway sends the non-standard type `BearerToken`.
    if let Some(kind) = json["token_type"].as_str()
        && !kind.eq_ignore_ascii_case("bearer")
        && !kind.eq_ignore_ascii_case("BearerToken")
    {
        return Err(unusable("a `token_type` other than Bearer"));
    }

    Ok((header, lifetime(&json["expires_in"]).unwrap_or(DEFAULT_LIFETIME)))
}

/// Returns the cause and the description of a token endpoint's error response (RFC 6749, 5.2).
fn describe_error_response(status: StatusCode, json: &Value) -> (Cause, String) {
    let cause = match status.as_u16() {
        400 | 401 | 403 => Cause::TokenRefused,
        _ => Cause::TokenFailed,
    };

    // Quote only a standard error code, because other text may echo the client's secret.
    let description = match STANDARD_ERROR_CODES.iter().find(|code| json["error"] == **code) {
        Some(code) => format!("returned {status}: {code}"),
        None => format!("returned {status}"),
    };
    (cause, description)
}

fn bearer_header(token: &str) -> Option<HeaderValue> {
    if token.is_empty() || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
        return None;
    }

    let mut header = HeaderValue::try_from(format!("Bearer {token}")).ok()?;
    header.set_sensitive(true);
    Some(header)
}

fn lifetime(expires_in: &Value) -> Option<Duration> {
    // Some servers send a string instead of a number.
    let seconds: f64 = match expires_in {
        Value::String(text) => text.parse().ok()?,
        other => other.as_f64()?,
    };
    Duration::try_from_secs_f64(seconds.min(LIFE_MAX.as_secs_f64())).ok()
}

/// Parses the URL of a token endpoint. The client's secret is sent there, so it must use TLS or stay on this machine.
fn safe_token_url(text: &str) -> Option<Url> {
    let url = Url::parse(text).ok().filter(is_callable)?;
    let is_safe = url.scheme() == "https" || url.host().is_some_and(|host| is_this_machine(&host.to_owned()));
    is_safe.then_some(url)
}

#[cfg(test)]
mod tests;
