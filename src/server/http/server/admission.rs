//! Admission of requests: identifies the caller, rejects unsafe requests such as those from foreign web pages
//! (`guard.rs`), applies the concurrency limits, calls the route, and completes the response.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;

use axum::body::Body;
use axum::response::Response;
use futures_util::future::BoxFuture;
use hyper::Request;
use hyper::body::Incoming;
use tower_service::Service as _;
use tracing::warn;
use uuid::Uuid;

use crate::auth::access::Identified;
use crate::auth::access::party::Party;
use crate::http::context::finish;
use crate::http::context::{Context, Server, new_id};
use crate::http::error::ApiError;
use crate::http::guard::AcceptedHost;
use crate::http::server::ServerParts;
use crate::http::server::forwarded::Source;
use crate::http::server::shares::{LimitReached, Permits, Shares};
use crate::http::server::slots::Slot;
use crate::http::server::streamed::{Busy, until_end};
use crate::http::waiting::{INIT, RESTORE};
use xcron_runtime::log_limit::LogLimit;
use xcron_types::problem::Code;

/// Admits requests and passes them to the routes. Shared by all connections of a server.
pub(super) struct Admission {
    pub(super) parts: ServerParts,
    shares: Shares,
    forwarded: LogLimit<()>,
}

impl Admission {
    pub(super) fn new(parts: ServerParts, connections_max: usize) -> Self {
        Self {
            parts,
            shares: Shares::new(connections_max),
            forwarded: LogLimit::default(),
        }
    }

    /// Identifies the caller of a request from `peer`, and either refuses the request or passes it to its route. The
    /// connection's `slot` stays busy, and the caller's concurrency permits stay taken, until the response has ended.
    pub(super) fn respond(
        &self,
        mut request: Request<Incoming>,
        peer: SocketAddr,
        slot: &Arc<Slot>,
        server: &Arc<Server>,
        accepted_host: &AcceptedHost,
    ) -> BoxFuture<'static, Result<Response, Infallible>> {
        slot.set_busy();
        let parts = &self.parts;
        let headers = request.headers();
        let uri = request.uri();
        let access = &parts.access;

        let source = Source::of(headers, peer, parts.certificate.is_some(), access.trusted_proxies());
        let is_exposed_without_auth = source.is_forwarded && parts.guard.is_loopback && access.is_open();
        if is_exposed_without_auth {
            self.warn_of_proxy(peer);
        }

        let caller = access.identify(headers, uri.path(), source.client.ip());
        let party = Party::of(&caller, uri.query().unwrap_or_default());
        let context = Context {
            id: new_id(parts.entropy.as_ref()),
            client: Some(source.client),
            is_secure: source.is_secure,
            is_forwarded: source.is_forwarded,
            // Each handler enforces this timeout itself, because its meaning depends on the operation.
            limit: Some(parts.limits.request_timeout),
            bodies: parts.bodies.clone(),
            server: server.clone(),
        };

        // The request must be safe, and must fit into the concurrency limit of its party (its group of callers).
        let (permits, refusal) = match self.refusal_if_unsafe(&request, accepted_host, &source, context.id) {
            Some(refusal) => (Permits::default(), Some(refusal)),
            None => match self.shares.take(&request, &caller, &party) {
                Ok(permits) => (permits, None),
                Err(limit) => (Permits::default(), Some(limit_response(&limit, uri.path(), context.id))),
            },
        };
        let busy = Busy {
            slot: slot.clone(),
            _permits: permits,
        };

        // A streamed response ends when its token is revoked.
        let Identified(token_check) = &caller;
        let wait_for_revocation = if token_check.is_ok() {
            Some(access.revoked(headers))
        } else {
            None
        };
        let revoked = wait_or_pend_forever(wait_for_revocation);

        let Context { id, client, .. } = context;
        request.extensions_mut().insert(caller);
        request.extensions_mut().insert(context);

        let mut app = self.router_for(request.uri().path()).clone();
        let metrics = parts.metrics.clone();
        Box::pin(async move {
            let _in_flight = metrics.in_flight.hold();
            let Ok(mut response) = match refusal {
                Some(refusal) => Ok(refusal),
                None => app.call(request.map(Body::new)).await,
            };

            // Add the request's id as a header, and log the status.
            finish(id, client, &mut response);
            metrics.note_status(response.status());
            Ok(until_end(response, busy, revoked))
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
                 proxy has full access. Set require_token"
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
