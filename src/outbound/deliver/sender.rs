//! Performs one attempt of a callback, from building the HTTP request to reading the end of the response.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use http::header::AUTHORIZATION;
use http::{HeaderMap, HeaderValue, Response, StatusCode};
use hyper::body::Body as _;
use tokio::time::{Instant, sleep_until, timeout_at};
use xcron_types::webhook;

use crate::deliver::Learned;
use crate::deliver::acquire::Acquiring;
use crate::deliver::ahead::{self, Expected};
use crate::deliver::answer::{handler_time, is_busy, offered_batch, summary};
use crate::deliver::body::{ResponseBody, discard};
use crate::deliver::clients::Clients;
use crate::deliver::credentials::{Credential, Credentials, Token};
use crate::deliver::endpoint::{Endpoint, Permit, RequestSlot};
use crate::deliver::failure::{Failure, Fault};
use crate::deliver::headers::{DEFAULTS, task_headers, write_webhook_headers};
use crate::deliver::limiter::{Outcome, RequestClass};
use crate::deliver::link::Link;
use crate::deliver::redact::Secrets;
use crate::deliver::report::Reports;
use crate::deliver::request::RequestBytes;
use crate::deliver::site::{Site, path_of};
use crate::deliver::{Attempt, BusyRule, Delivered, Exchanged, Extras, LocalLimit, MaySend, Pacing};
use xcron_core::reason::{Cause, NoAnswer};
use xcron_core::retry::TargetAnswer;
use xcron_core::target::path_hash;
use xcron_core::task::{self, Captured};
use xcron_runtime::secret::ClusterSecret;
use xcron_types::limits::CAPTURED_BYTES_MAX;
use xcron_types::task::Capture;

/// How often `Sender::probe`, which tests whether a target is reachable, checks whether its DNS lookup has ended.
const LOOKUP_POLL_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Debug)]
pub(super) struct Sender {
    pub(super) clients: Clients,
    pub(super) credentials: Credentials,
    /// Signs the requests.
    pub(super) secret: ClusterSecret,
    pub(super) failure_reporter: Reports,
}

/// A response's result, and its captured content if that is to be stored.
type ResponseResult = (TargetAnswer, Option<Box<Captured>>);

/// An attempt with the credentials of its target.
struct Sending<'a> {
    attempt: &'a Attempt,
    extras: &'a Extras,
    may_send: &'a MaySend,
    clients: &'a Clients,
    credential: Option<&'a Credential>,
    token: Option<Arc<Token>>,
    signing_secret: &'a ClusterSecret,
    pacing: Pacing,
    request_class: RequestClass,
    /// The deadline before any time in the target's queue was added to it.
    original_deadline: Instant,
    /// Deadline for the whole attempt, including reading the response.
    deadline: Instant,
}

/// How far an attempt has come.
#[derive(Default)]
struct Progress {
    is_sent: bool,
    observations: Learned,
}

impl Progress {
    /// Records that the attempt is withdrawn because it has waited too long for the target's concurrency limit.
    fn record_queue_timeout(&mut self) {
        self.observations.is_still_held = true;
    }

    /// Records that the target closed an idle connection just as the attempt used it.
    fn record_stale_connection(&mut self) {
        self.observations.was_stale = true;
    }
}

impl Sender {
    /// Makes one attempt of a callback. `extras` says how to check and store the response, and `pacing` how the attempt
    /// queues for its target. `may_send` is called just before the request is written, and can withdraw the attempt.
    ///
    /// Returns two parts:
    ///
    /// - `Exchanged`: the attempt's result, and the response or error to store in the task's history, if any.
    /// - `Learned`: what the attempt has shown about the target's load and connections.
    pub(super) async fn attempt(
        self: Arc<Self>,
        attempt: Attempt,
        extras: Extras,
        may_send: MaySend,
        pacing: Pacing,
    ) -> (Exchanged, Learned) {
        let mut progress = Progress::default();
        let (result, history_entry) = match self.send(&attempt, &extras, &may_send, pacing, &mut progress).await {
            Ok(Some((answer, captured))) => (Delivered::Ended { answer, is_sent: true }, captured),
            // Nothing was sent.
            Ok(None) => (Delivered::Withdrawn, None),
            Err(failure) => self.handle_failure(&attempt, &extras, &failure, progress.is_sent),
        };

        ((result, history_entry), progress.observations)
    }

    /// Logs an attempt that got no response. Returns the failure as the attempt's result, and the error to keep in the
    /// task's history, if any.
    ///
    /// `extras` says whether to keep errors. `is_sent` means that part of the request may have reached the target.
    fn handle_failure(
        &self,
        attempt: &Attempt,
        extras: &Extras,
        failure: &Failure,
        is_sent: bool,
    ) -> (Delivered, Option<Box<Captured>>) {
        // If the node could not even send the request, the target may have moved to another address.
        if !is_sent && failure.suggests_stale_dns() {
            self.clients.look_up_again_soon(&attempt.url);
        }

        tracing::debug!(
            fire_id = %attempt.fire_id,
            failed = ?failure.fault,
            error = failure.text.as_str(),
            "callback attempt got no response"
        );

        let history_entry = self.error_for_history(attempt, extras, failure);
        // The debug line above covers every failure. The reporter adds a rate-limited warning if the cause is known.
        let result = self.failure_reporter.log_and_convert(&attempt.url, failure, is_sent);
        (result, history_entry)
    }

    /// Builds the redacted error to store in the task's history for an attempt that got no response. Returns `None` if
    /// the task's `capture` setting says to store nothing.
    fn error_for_history(&self, attempt: &Attempt, extras: &Extras, failure: &Failure) -> Option<Box<Captured>> {
        let capture_setting = &extras.reading.capture;
        if *capture_setting == Capture::Never {
            return None;
        }

        // A failure's text never contains the target's credentials, so they need no redaction.
        let credential = None;
        let oauth_token = None;
        let secrets = request_secrets(attempt, extras, credential, oauth_token);
        let message = secrets.redact_text(failure.in_words().as_bytes(), CAPTURED_BYTES_MAX);
        // Record the target's IP addresses, unless the attempt failed before it tried one.
        let address = if failure.has_tried_target() {
            self.clients.addresses_of(&attempt.url)
        } else {
            None
        };

        Some(Box::new(Captured::Error { message, address }))
    }

    /// Opens connections and fetches any OAuth token ahead of the due time. Returns `Some` with the reason if the
    /// target was unreachable.
    pub(super) async fn connect_ahead(self: Arc<Self>, expected: Expected) -> Option<TargetAnswer> {
        let failure = self.prepare_target(&expected).await.err()?;

        match self.failure_reporter.log_and_convert(&expected.url, &failure, false) {
            Delivered::Ended { answer, .. } => Some(answer),
            Delivered::Withdrawn | Delivered::NotTried(_) => None,
        }
    }

    /// Prepares for attempts that are due soon: connects to their target, and meanwhile fetches its OAuth token, if it
    /// needs one.
    async fn prepare_target(&self, expected: &Expected) -> Result<(), Failure> {
        let site = self.permitted_site(&expected.url)?;
        let credential = self.credentials.find(&site.url, expected.task_id.namespace());
        let tokens = credential.as_ref().and_then(|credential| credential.tokens.as_ref());

        let connect = ahead::connect(self.clients_for(credential.as_deref()), &site, expected);
        let fetch_token = async {
            // A failure is ignored, because the attempt fetches the token again and reports the error.
            if let Some(tokens) = tokens {
                drop(tokio::time::timeout(expected.due_in, tokens.token()).await);
            }
        };

        let (connected, ()) = tokio::join!(connect, fetch_token);
        connected
    }

    /// Tests whether this node can connect to the URL's host. Returns `None` if the test proves nothing.
    pub(super) async fn probe(self: Arc<Self>, namespace: String, url: String) -> Option<bool> {
        let site = self.permitted_site(&url).ok()?;

        // Namespaces share a limited number of DNS lookups. Resolve the host before connecting, so that the lookup is
        // charged to `namespace`. A failed lookup also ends the loop, and `connect` then reports the failure.
        while !self.clients.is_host_resolved(&url, &namespace).await {
            tokio::time::sleep(LOOKUP_POLL_INTERVAL).await;
        }

        let connector = self.clients.connector().clone();
        let on_tcp_connected = || ();
        match connector.connect(site.uri.clone(), on_tcp_connected).await {
            Ok(_) => Some(true),
            Err(failure) => reachability_shown_by(failure.fault),
        }
    }

    /// Returns the HTTP clients for a target. A credential with TLS settings, such as a client certificate, has its
    /// own clients.
    fn clients_for<'a>(&'a self, credential: Option<&'a Credential>) -> &'a Clients {
        let own_clients = credential.and_then(|credential| credential.clients.as_ref());
        own_clients.unwrap_or(&self.clients)
    }

    /// Parses the URL's origin. Fails if the URL is invalid or the target rules forbid it.
    fn permitted_site(&self, url: &str) -> Result<Arc<Site>, Failure> {
        let site = Site::of(url).ok_or_else(bad_url)?;
        if !self.clients.permits(&site.url) {
            return Err(Failure::new(NoAnswer::NotAllowed, "address or port not allowed"));
        }
        Ok(site)
    }

    /// Returns how long the attempt may take, and the time within which the target's queue should let it finish. A
    /// timeout of 0 selects the node's.
    fn timeout_and_usual_time(&self, attempt: &Attempt) -> (Duration, Duration) {
        match attempt.timeout_ms {
            0 => (self.clients.callback_time(), self.clients.usual_time()),
            timeout_ms => (Duration::from_millis(timeout_ms), Duration::from_millis(timeout_ms)),
        }
    }

    /// Adds the target's credentials to the attempt's request, and sends it. Returns `None` if nothing was sent,
    /// because `may_send` returned false or the attempt waited too long for the target's concurrency limit.
    ///
    /// `extras` says how to check and store the response, and `pacing` how the attempt queues for its target.
    /// `progress` collects the facts that the caller needs even after a failure.
    async fn send(
        &self,
        attempt: &Attempt,
        extras: &Extras,
        may_send: &MaySend,
        pacing: Pacing,
        progress: &mut Progress,
    ) -> Result<Option<ResponseResult>, Failure> {
        let (attempt_timeout, usual_time) = self.timeout_and_usual_time(attempt);
        #[expect(clippy::disallowed_methods, reason = "it only sets timers of the runtime")]
        let deadline = Instant::now() + attempt_timeout;

        // The site is the URL's scheme, host and port.
        let site = self.permitted_site(&attempt.url)?;
        let mut headers = task_headers(&attempt.headers);

        let credential = self.credentials.find(&site.url, attempt.task_id.namespace());
        let clients = self.clients_for(credential.as_deref());
        let token = match &credential {
            Some(credential) => add_credential_headers(credential, Arc::make_mut(&mut headers), deadline).await?,
            None => None,
        };

        let request_class = RequestClass::new(usual_time, pacing.nodes, pacing.precedence)
            .on_path(path_hash(&attempt.url))
            .due_at(attempt.due_ms);
        let mut sending = Sending {
            attempt,
            extras,
            may_send,
            clients,
            credential: credential.as_deref(),
            token,
            signing_secret: &self.secret,
            pacing,
            request_class,
            // Waiting in the target's queue postpones only `deadline`, so the difference shows the time waited.
            original_deadline: deadline,
            deadline,
        };

        // The endpoint holds the target's open connections and its queue of waiting attempts.
        let endpoint = clients.endpoint(attempt.task_id.namespace(), &site);
        let result = sending.exchange(&endpoint, &site, &headers, progress).await;
        sending.record_limit_and_queue_time(&endpoint, &mut progress.observations);
        result
    }
}

impl Sending<'_> {
    /// Serialises the signed request. Without `keep_alive`, the request asks the target to close the connection.
    ///
    /// Returns two buffers, so that a large body is not copied: the head with the start of the body, and the rest.
    fn serialise_request(
        &self,
        site: &Site,
        headers: &HeaderMap,
        keep_alive: bool,
    ) -> Result<(Vec<u8>, &[u8]), Failure> {
        let attempt = self.attempt;
        let path = path_of(&attempt.url).ok_or_else(bad_url)?;

        let mut request = RequestBytes::new(attempt.method, &path, headers, &attempt.body);
        write_webhook_headers(attempt, self.extras, self.signing_secret, |name, value| {
            request.header(name, value.as_bytes());
        });

        // A batch request carries several runs. Tell its receiver how much time is left, so that it can stop in time
        // and report the runs that it has not done.
        let is_batch = self.extras.reading.batch.is_some();
        if is_batch {
            #[expect(clippy::disallowed_methods, reason = "the deadline is a timer of the runtime")]
            let mut time_left = self.deadline.saturating_duration_since(Instant::now());
            // Only an offered batch can get a busy response. Nobody has asked for it, so it must not keep one of the
            // application's workers for minutes.
            if self.pacing.busy != BusyRule::Never {
                time_left = time_left.min(self.request_class.timeout);
            }
            request.header(webhook::TIMEOUT, format!("{:.3}", time_left.as_secs_f64()).as_bytes());
        }

        for (name, value) in DEFAULTS.iter().filter(|(name, _)| !headers.contains_key(name)) {
            request.header(name.as_str(), value.as_bytes());
        }
        request.header("host", site.host.as_bytes());
        if !keep_alive {
            request.header("connection", b"close");
        }

        Ok(request.finish())
    }

    /// Gets a connection, sends the request and reads the response. Returns `None` if nothing was sent, because the
    /// wait for the target's concurrency limit timed out or `may_send` returned false.
    ///
    /// The request holds a permit under that limit, which every path releases by dropping it. The limit adapts to
    /// timeouts and responses, so these are first recorded in the permit. A "busy" response is not recorded.
    async fn exchange(
        &mut self,
        endpoint: &Arc<Endpoint>,
        site: &Site,
        headers: &HeaderMap,
        progress: &mut Progress,
    ) -> Result<Option<ResponseResult>, Failure> {
        // A link is a connection together with the pool's bookkeeping about it.
        let Some((mut link, permit)) = self.acquire_connection(endpoint, site).await? else {
            progress.record_queue_timeout();
            return Ok(None);
        };
        // The target may close the connection while the claim is committed.
        if self.extras.claim.is_some() && !(self.extras.make_claim().await && link.connection.is_usable()) {
            return Ok(None);
        }
        let keep_alive = link.may_be_pooled();
        let (head_and_body_start, body_rest) = self.serialise_request(site, headers, keep_alive)?;

        // There must be no await between this check and writing the first byte. Otherwise the node could lose the right
        // to send in between, for example by losing its Raft leadership.
        if !(self.may_send)() {
            endpoint.give_back(link);
            return Ok(None);
        }

        progress.is_sent = true;
        let sent_at = self.clients.now();
        let is_head_request = self.attempt.method == task::Method::Head;
        let request = [head_and_body_start.as_slice(), body_rest];
        let response = match link.connection.send(request, is_head_request, self.deadline).await {
            Ok(Some(response)) => response,
            // The deadline has passed.
            Ok(None) => {
                permit.finish(Outcome::Timeout);
                return Err(Failure::new(NoAnswer::Timeout, "timed out waiting for a response"));
            }
            Err(failure) => {
                if was_closed_while_idle(&link, &failure) {
                    progress.record_stale_connection();
                    endpoint.note_broken(&link);
                }
                // The target's machine has stopped acknowledging packets, as it does when its listen queue is full.
                if failure.fault == Fault::Failed(NoAnswer::Timeout) {
                    permit.finish(Outcome::Timeout);
                }
                return Err(failure);
            }
        };

        // A "busy" response is a 429 by which the receiver says that it has not started the work.
        progress.observations.is_busy = is_busy(&response, self.pacing.busy);
        progress.observations.transit = self.time_outside_handler(&response, sent_at);
        progress.observations.offered_batch = offered_batch(response.headers());

        let status = response.status();
        let can_skip_body = response.body().is_end_stream() && !self.extras.reading.needs_body(&response);
        let result = if can_skip_body {
            let captured_body = None;
            (self.handle_status(&response), captured_body)
        } else {
            Box::pin(self.read_body(response)).await
        };

        if progress.observations.is_busy {
            // A load balancer may tie a connection to one process. A new connection can reach a process that is free.
            link.connection.close();
        } else {
            endpoint.release_after_response(link, permit, status);
        }
        Ok(Some(result))
    }

    /// Gets an open connection to `site`, and a permit to send under the target's concurrency limit. Returns `None` if
    /// the wait for the permit times out. The time spent waiting is added to the attempt's deadline.
    async fn acquire_connection(
        &mut self,
        endpoint: &Arc<Endpoint>,
        site: &Site,
    ) -> Result<Option<(Link, Permit)>, Failure> {
        let needs_new_connection = self.attempt.needs_own_connection;
        let pooled = if needs_new_connection {
            None
        } else {
            endpoint.try_take_connection(self.request_class)
        };

        // Fast path: use the pooled connection at once. That is unsafe for a first reuse, because the target has not
        // yet shown that it supports keep-alive.
        if pooled.as_ref().is_some_and(|(link, _)| !link.is_first_reuse) {
            return Ok(pooled);
        }

        // Slow path: on a first reuse, wait briefly and check that the connection is still open. If it is closed, or
        // there was none, queue for a connection.
        let slot_for_slow_path = pooled.map(|(link, permit)| RequestSlot::Send(link, permit));
        let slow_path = Acquiring {
            clients: self.clients,
            endpoint,
            site,
            flow: self.pacing.flow,
            request_class: self.request_class,
            needs_new_connection,
            deadline: &mut self.deadline,
        };
        // Box the slow path, so that it does not enlarge the future of every attempt.
        Box::pin(slow_path.run(slot_for_slow_path)).await
    }

    /// Returns how long the request spent in the network and in queues. Returns `None` unless a response header says
    /// how long the receiver's handler took.
    fn time_outside_handler<B>(&self, response: &Response<B>, sent_at: Duration) -> Option<Duration> {
        let time_in_handler = handler_time(response.headers())?;
        let took = self.clients.now().saturating_sub(sent_at);
        Some(took.saturating_sub(time_in_handler))
    }

    /// Records the target's current concurrency limit, and how long the attempt has waited in the target's queue.
    fn record_limit_and_queue_time(&self, endpoint: &Endpoint, observations: &mut Learned) {
        let limits = endpoint.limits(self.request_class);
        observations.connect_limit = Some(limits.current);
        observations.worthwhile_requests = limits.worthwhile;
        // Queueing extends the deadline by the time waited, and nothing else changes it.
        observations.waited = self.deadline - self.original_deadline;
    }

    /// Derives the attempt's result from the response's status and headers. A 401 also discards the OAuth token.
    fn handle_status<B>(&self, response: &Response<B>) -> TargetAnswer {
        // After a 401, discard the OAuth token so that the next attempt fetches a new one. Do not resend the request
        // here, because the target may have acted on it.
        if response.status() == StatusCode::UNAUTHORIZED
            && let Some(tokens) = self.credential.and_then(|credential| credential.tokens.as_ref())
            && let Some(token) = &self.token
        {
            tokens.forget(token);
        }
        summary(response, self.attempt.now_ms)
    }

    /// Reads the body to its end or until the attempt's deadline, and checks or captures it if the task asks for that.
    async fn read_body(&self, response: Response<impl ResponseBody>) -> ResponseResult {
        let answer = self.handle_status(&response);
        let reading = &self.extras.reading;
        let deadline = pin!(sleep_until(self.deadline));

        if reading.needs_body(&response) {
            let token = self.token.as_ref().map(|token| &token.header);
            let secrets = request_secrets(self.attempt, self.extras, self.credential, token);
            return Box::pin(reading.read(response, answer, &secrets, deadline)).await;
        }

        let status = response.status().as_u16();
        let end = discard(response.into_body(), deadline).await;
        let Some(incomplete) = reading.incomplete_success(status, end) else {
            return (answer, None);
        };
        let error = (reading.capture != Capture::Never).then(|| Captured::Error {
            message: format!("the response began with status {status}, but did not end"),
            address: None,
        });
        (incomplete, error.map(Box::new))
    }
}

/// Adds the headers of a target's `credential` to a request, without replacing the task's own. If the credential uses
/// OAuth and `Authorization` is still unset, also gets an access token before `deadline`, adds it and returns it.
async fn add_credential_headers(
    credential: &Credential,
    headers: &mut HeaderMap,
    deadline: Instant,
) -> Result<Option<Arc<Token>>, Failure> {
    credential.apply(headers);

    let Some(tokens) = &credential.tokens else {
        return Ok(None);
    };
    if headers.contains_key(AUTHORIZATION) {
        return Ok(None);
    }

    let Ok(fetched) = Box::pin(timeout_at(deadline, tokens.token())).await else {
        return Err(Failure::caused(
            Cause::TokenFailed,
            "timed out waiting for an access token",
        ));
    };
    let token = fetched?;
    headers.insert(AUTHORIZATION, token.header.clone());
    Ok(Some(token))
}

/// Whether a request probably failed because the target was closing the idle connection just as this node used it.
fn was_closed_while_idle(link: &Link, failure: &Failure) -> bool {
    failure.is_reset() && link.was_idle() && !link.connection.has_received_bytes()
}

/// Returns whether a failed connection shows the target to be reachable, or `None` if it proves nothing.
fn reachability_shown_by(fault: Fault) -> Option<bool> {
    match fault {
        // The target has responded, and may just want a client certificate, which probes do not have.
        Fault::Failed(NoAnswer::Caused(cause)) if cause.of() == NoAnswer::Tls => Some(true),
        Fault::Failed(kind) if kind.is_connect_failure() => Some(false),
        // This node has no network route to the target.
        Fault::Lacks(LocalLimit::Route) => Some(false),
        Fault::Failed(_) | Fault::Lacks(_) => None,
    }
}

fn bad_url() -> Failure {
    Failure::new(NoAnswer::BadUrl, "invalid callback URL")
}

/// Collects the secret values in an attempt's request, so that they can be redacted from what is stored. `token` is the
/// `Authorization` value with an OAuth token, if any.
fn request_secrets(
    attempt: &Attempt,
    extras: &Extras,
    credential: Option<&Credential>,
    token: Option<&HeaderValue>,
) -> Secrets {
    let mut secrets = Secrets::default();

    let marked_secret_by_task = &extras.reading.secret_headers;
    for (name, value) in attempt.headers.iter() {
        if task::is_secret(name) || marked_secret_by_task.contains(name) {
            secrets.add_header(name, value);
        }
    }

    // Every header from the credentials file counts as secret.
    if let Some(credential) = credential {
        for (name, value) in &credential.headers {
            secrets.add_header(name.as_str(), &String::from_utf8_lossy(value.as_bytes()));
        }
    }
    if let Some(token) = token {
        secrets.add_header("authorization", &String::from_utf8_lossy(token.as_bytes()));
    }

    secrets.add_query(&attempt.url);

    // The receiver of a long job reports its outcome later, to this URL. Anybody who knows the URL could do so too.
    if let Some(report_to) = &extras.report_to {
        secrets.add_report_url(&report_to.url);
    }
    secrets
}
