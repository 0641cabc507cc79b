//! Admission of requests: identifies the caller, rejects unsafe requests such as those from foreign web pages
//! (`guard.rs`), applies the concurrency limits, calls the route, and completes the response.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;

use axum::body::Body;
use axum::response::Response;
use futures_util::future::BoxFuture;
use hyper::body::Incoming;
use hyper::header::HeaderName;
use hyper::{HeaderMap, Request};
use tower_service::Service as _;
use tracing::warn;
use uuid::Uuid;

use crate::auth::access::Identified;
use crate::auth::access::party::Party;
use crate::auth::access::secrets::SecretAccess;
use crate::http::context::add_request_id_and_log;
use crate::http::context::{Context, Server, new_id};
use crate::http::error::ApiError;
use crate::http::guard::AcceptedHost;
use crate::http::server::ServerParts;
use crate::http::server::forwarded::Source;
use crate::http::server::shares::{LimitReached, Permits, Shares};
use crate::http::server::slots::Slot;
use crate::http::server::streamed::{BusyConnection, keep_busy_until_body_ends};
use crate::http::waiting::{INIT, RESTORE};
use xcron_runtime::account::ClientAccount;
use xcron_runtime::log_limit::LogLimit;
use xcron_types::problem::Code;
use xcron_types::webhook;

/// Every callback, batch of callbacks and alert for a webhook has this header.
const SENT_BY_NODE: HeaderName = HeaderName::from_static(webhook::ID);

/// The other end of a connection, which may be a proxy.
pub(super) struct Peer {
    pub(super) address: SocketAddr,
    pub(super) account: Arc<ClientAccount>,
}

/// Admits requests and passes them to the routes. Shared by all connections of a server.
pub(super) struct Admission {
    pub(super) parts: ServerParts,
    shares: Shares,
    forwarded: LogLimit<()>,
}

/// The decision on whether a request may pass to its route.
struct Verdict {
    /// The concurrency permits that the request has taken. Empty if it is refused.
    permits: Permits,
    /// The response to send instead of calling the route.
    refusal: Option<Response>,
}

impl Verdict {
    fn refuse(refusal: Response) -> Self {
        Self {
            permits: Permits::default(),
            refusal: Some(refusal),
        }
    }
}

impl Admission {
    pub(super) fn new(parts: ServerParts, connections_max: usize) -> Self {
        Self {
            parts,
            shares: Shares::new(connections_max),
            forwarded: LogLimit::default(),
        }
    }

    /// Identifies the caller of a request from `peer`, and either refuses the request or passes it to its route.
    ///
    /// Until the response has ended, the connection's `slot` stays busy, and the request keeps its concurrency permits.
    pub(super) fn respond(
        &self,
        mut request: Request<Incoming>,
        peer: &Peer,
        slot: &Arc<Slot>,
        server: &Arc<Server>,
        accepted_host: &AcceptedHost,
    ) -> BoxFuture<'static, Result<Response, Infallible>> {
        slot.set_busy();

        let access = &self.parts.access;
        let source = self.find_source(request.headers(), peer.address);
        let secrets = if source.is_forwarded || request.headers().contains_key(SENT_BY_NODE) {
            SecretAccess::Denied
        } else {
            SecretAccess::IfOwner(peer.account.clone())
        };
        let identity = access.identify(request.headers(), request.uri().path(), source.client.ip(), secrets);
        access.note_if_revoked(&identity, &request);
        let context = self.new_context(&source, server);

        // A request is unsafe if, for example, it comes from a foreign web page or names a host that this node does not
        // serve.
        let Verdict { permits, refusal } = match self.refusal_if_unsafe(&request, accepted_host, &source, context.id) {
            Some(refusal) => Verdict::refuse(refusal),
            None => self.apply_concurrency_limits(&request, &identity, context.id),
        };
        let busy_connection = BusyConnection {
            slot: slot.clone(),
            _permits: permits,
        };

        let token_revoked = self.revocation_signal(&identity, request.headers());
        request.extensions_mut().insert(identity);
        self.route_or_refuse(request, context, refusal, busy_connection, token_revoked)
    }

    /// Finds out which client has sent a request. That is not `peer` if the request came through a trusted proxy.
    /// Logs a warning if a proxy exposes a node that needs no token.
    fn find_source(&self, headers: &HeaderMap, peer: SocketAddr) -> Source {
        let ServerParts { access, guard, .. } = &self.parts;
        let uses_tls = self.parts.certificate.is_some();
        let source = Source::of(headers, peer, uses_tls, access.trusted_proxies());

        let is_exposed_without_auth = source.is_forwarded && guard.is_loopback && access.is_open();
        if is_exposed_without_auth {
            self.warn_of_proxy(peer);
        }
        source
    }

    /// Creates the context that the handler of a request gets, with a new request id.
    fn new_context(&self, source: &Source, server: &Arc<Server>) -> Context {
        Context {
            id: new_id(self.parts.entropy.as_ref()),
            client: Some(source.client),
            is_secure: source.is_secure,
            is_forwarded: source.is_forwarded,
            // Each handler enforces this timeout itself, because its meaning depends on the operation.
            timeout: Some(self.parts.limits.request_timeout),
            bodies: self.parts.bodies.clone(),
            server: server.clone(),
        }
    }

    /// Takes the concurrency permits for a request, or refuses it if the caller's group, such as all tokens of one
    /// namespace, has used up its share.
    fn apply_concurrency_limits(
        &self,
        request: &Request<Incoming>,
        identity: &Identified,
        request_id: Uuid,
    ) -> Verdict {
        let uri = request.uri();
        let caller_group = Party::of(identity, uri.query().unwrap_or_default());
        match self.shares.take(request, identity, &caller_group) {
            Ok(permits) => Verdict { permits, refusal: None },
            Err(limit) => Verdict::refuse(limit_response(&limit, uri.path(), request_id)),
        }
    }

    /// Returns a future that completes when the request's token is revoked. It never completes if the request has no
    /// valid token.
    fn revocation_signal(
        &self,
        identity: &Identified,
        headers: &HeaderMap,
    ) -> impl Future<Output = ()> + Send + 'static {
        let revoked = if identity.caller().is_some() {
            Some(self.parts.access.revoked(headers))
        } else {
            None
        };
        wait_or_pend_forever(revoked)
    }

    /// Returns the future that produces a request's response: the `refusal` if there is one, or else the response of
    /// its route. A streamed response is cut off when `token_revoked` completes.
    ///
    /// `busy_connection` is a guard that keeps the connection marked as busy until the response has ended.
    fn route_or_refuse(
        &self,
        mut request: Request<Incoming>,
        context: Context,
        refusal: Option<Response>,
        busy_connection: BusyConnection,
        token_revoked: impl Future<Output = ()> + Send + 'static,
    ) -> BoxFuture<'static, Result<Response, Infallible>> {
        let Context { id, client, .. } = context;
        request.extensions_mut().insert(context);

        let mut router = self.router_for(request.uri().path()).clone();
        let metrics = self.parts.metrics.clone();
        Box::pin(async move {
            let _in_flight = metrics.in_flight.hold();
            let mut response = match refusal {
                Some(refusal) => refusal,
                None => router.call(request.map(Body::new)).await?,
            };

            add_request_id_and_log(id, client, &mut response);
            metrics.note_status(response.status());
            Ok(keep_busy_until_body_ends(response, busy_connection, token_revoked))
        })
    }

    /// Returns the response that refuses an unsafe request, such as one from a foreign web page. Returns `None` if the
    /// request may pass.
    fn refusal_if_unsafe(
        &self,
        request: &Request<Incoming>,
        accepted_host: &AcceptedHost,
        source: &Source,
        request_id: Uuid,
    ) -> Option<Response> {
        let guard = &self.parts.guard;
        // Most requests pass this quick check, and skip the full one.
        if guard.is_ordinary(request, accepted_host) {
            return None;
        }
        guard.refuse(request, source.is_trusted, request_id)
    }

    /// Returns the full API once the node has joined a cluster. Requests that create a cluster stay with the routes
    /// that the server started with.
    fn router_for(&self, path: &str) -> &axum::Router {
        let creates_cluster = path == INIT.path || path == RESTORE.path;
        match self.parts.whole.get() {
            Some(full_api) if !creates_cluster => full_api,
            _ => &self.parts.app,
        }
    }

    /// Logs a rate-limited warning that a proxy exposes this node without authentication. A node on loopback needs no
    /// token only because other machines cannot reach it.
    fn warn_of_proxy(&self, peer: SocketAddr) {
        let ServerParts { clock, audit, .. } = &self.parts;
        if let Some(omitted) = self.forwarded.line((), clock.monotonic()) {
            warn!(
                %peer,
                omitted,
                "a proxy forwarded a request to this node, which listens on loopback and needs no token: anyone who can reach the \
                 proxy can change every task. Set require_token"
            );
            audit.record_forwarded(clock.wall_ms());
        }
    }
}

/// Waits for `event`. Never completes if there is none.
async fn wait_or_pend_forever(event: Option<impl Future<Output = ()>>) {
    match event {
        Some(event) => event.await,
        None => std::future::pending().await,
    }
}

/// Builds the 429 response for a caller that has reached its limit of concurrent requests or event streams.
fn limit_response(limit: &LimitReached, path: &str, id: Uuid) -> Response {
    let error = ApiError::new(Code::TooManyRequests, limit.to_string());
    error.retry_after(1_000).refusal(path, id)
}
