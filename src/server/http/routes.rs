//! Collects the routes of the API, each with the description of its call.

use std::sync::Arc;

use axum::extract::{Path, Request};
use axum::handler::Handler;
use axum::middleware::{Next, from_fn};
use axum::response::Response;
use axum::routing::{MethodFilter, MethodRouter, on};
use axum::{RequestExt, Router};
use hyper::header::{HeaderValue, WWW_AUTHENTICATE};
use hyper::{Method, StatusCode};
use uuid::Uuid;

use crate::ApiState;
use crate::auth::access::party::Party;
use crate::auth::access::{Identified, Unidentified, admit};
use crate::auth::audit::Note;
use crate::auth::audit::trail::{self, Trail};
use crate::compat::envelope;
use crate::http::context::Context;
use crate::http::error::{ApiError, Kind};
use crate::http::{problem, response_memory};
use crate::openapi::{Call, ignored};
use xcron_core::access::Scope;
use xcron_types::id::{Namespace, TaskId};

/// Routes and their descriptions. A route cannot be added without one.
#[derive(Default)]
pub(crate) struct Routes {
    pub(crate) router: Router<Arc<ApiState>>,
    pub(crate) calls: Vec<&'static Call>,
}

impl Routes {
    /// Adds a call and its handler.
    #[must_use]
    pub(crate) fn on<T: 'static>(mut self, call: &'static Call, handler: impl Handler<T, Arc<ApiState>>) -> Self {
        let method = Method::from_bytes(call.method.as_bytes()).ok();
        let method = method.and_then(|method| MethodFilter::try_from(method).ok());
        let route = guarded(call, on(method.expect("a declared method is one of HTTP"), handler));
        self.router = self.router.route(path(call.path), route);
        self.calls.push(call);
        self
    }

    #[must_use]
    pub(crate) fn merge(mut self, other: Self) -> Self {
        self.router = self.router.merge(other.router);
        self.calls.extend(other.calls);
        self
    }
}

/// Adds the checks of the caller and of the parameters to a route. They come before all others.
pub(crate) fn guarded<S: Clone + Send + Sync + 'static>(
    call: &'static Call,
    route: MethodRouter<S>,
) -> MethodRouter<S> {
    route.route_layer(from_fn(move |request, next| traced(call, request, next)))
}

/// Logs a request as a span, if that is asked for.
async fn traced(call: &'static Call, request: Request, next: Next) -> Response {
    let is_traced = tracing::enabled!(target: "xcron::spans", tracing::Level::DEBUG);
    let context = request.extensions().get::<Context>().filter(|_| is_traced);
    let span = context.map(|Context { id, clock, .. }| {
        (
            *id,
            clock.clone(),
            clock.monotonic(),
            request.headers().get("traceparent").cloned(),
        )
    });
    let response = admitted(call, request, next).await;
    if let Some((id, clock, began, parent)) = span {
        tracing::debug!(
            target: "xcron::spans",
            request = %id,
            traceparent = parent.as_ref().and_then(|parent| parent.to_str().ok()),
            status = response.status().as_u16(),
            failed = response.status().is_server_error(),
            took_us = u64::try_from(clock.monotonic().saturating_sub(began).as_micros()).ok(),
            "{}", call.id
        );
    }
    response
}

async fn admitted(call: &'static Call, mut request: Request, next: Next) -> Response {
    let Some(Context { audit, clock, id, .. }) = request.extensions().get::<Context>().cloned() else {
        // Only tests have no server.
        return match admit(call, &mut request) {
            Ok(()) => known_parameters(call, request, next).await,
            Err(error) => refused(call, &error, Uuid::nil()),
        };
    };
    if let Err(error) = admit(call, &mut request) {
        let response = refused(call, &error, id);
        let (note, code) = (note(call, &mut request).await, problem::code(error.kind).name);
        audit.record_refused(&note, response.status().as_u16(), code, clock.wall_ms());
        return response;
    }
    // Who may read everything is told as well: an export has the headers of callbacks.
    let is_telling = (call.method != "GET" && call.needs > Some(Scope::Read)) || call.needs == Some(Scope::Admin);
    if !(is_telling && audit.has_writes(call.needs)) {
        return known_parameters(call, request, next).await;
    }
    let success = if parameter(&request, "dry_run").is_some_and(|is| is == "true") {
        trail::DRY_RUN
    } else if call.path.starts_with("/v1/tasks") || call.path.starts_with("/v1/fires") {
        // Each write of these has an entry of its own.
        trail::NOTHING_DONE
    } else {
        trail::DONE
    };
    let trail = Trail::new(audit, clock, note(call, &mut request).await);
    trail.follow(success, known_parameters(call, request, next)).await
}

/// The decoded value of a parameter in the query string.
fn parameter(request: &Request, wanted: &str) -> Option<String> {
    let mut pairs = ::url::form_urlencoded::parse(request.uri().query()?.as_bytes());
    pairs.find(|(name, _)| name == wanted).map(|(_, value)| value.into())
}

/// What the audit log says of a request.
async fn note(call: &'static Call, request: &mut Request) -> Note {
    let in_path = request.extract_parts::<Path<String>>().await.ok();
    let in_path = |start: &str| Some(in_path.as_ref().filter(|_| call.path.starts_with(start))?.0.clone());
    let context = request.extensions().get::<Context>();
    let unknown = Identified(Err(Unidentified::NoToken));
    let identified = request.extensions().get().unwrap_or(&unknown);
    let caller = identified.0.as_ref().ok();
    let (path, query) = (request.uri().path(), request.uri().query().unwrap_or_default());
    let party = Party::of(identified, query);
    // An unknown parameter may be a secret that was sent by mistake.
    let is_known = |pair: &&str| {
        let mut decoded = ::url::form_urlencoded::parse(pair.as_bytes());
        decoded.any(|(name, _)| call.query().any(|field| field.name == name))
    };
    let query: Vec<&str> = query.split('&').filter(is_known).collect();
    let named = in_path("/v1/namespaces/{");
    let named = named.or_else(|| parameter(request, "namespace").filter(|_| call.has_namespace()));
    let is_on_tasks = call.has_namespace() && call.needs <= Some(Scope::Write);
    let namespace = match named {
        Some(name) => Namespace::parse(&name).ok(),
        None => (caller.and_then(|caller| caller.namespace.clone())).or_else(|| is_on_tasks.then(Namespace::default)),
    };
    Note {
        who: caller.map(|caller| caller.name.clone()),
        // Nobody can cover up the making of a token with writes on tasks.
        share: format!("{party}{}", if is_on_tasks { ", tasks" } else { "" }).into(),
        from: context.and_then(|context| context.client),
        method: call.method,
        path: if query.is_empty() {
            path.to_owned()
        } else {
            format!("{path}?{}", query.join("&"))
        },
        request: context.map_or(Uuid::nil(), |context| context.id),
        namespace,
        action: action(call),
        task: in_path("/v1/tasks/{").filter(|id| TaskId::parse(id).is_ok()),
    }
}

/// One name for what several routes do.
fn action(call: &Call) -> &'static str {
    match call.id {
        "postTask" => "create",
        "dropTask" => "delete",
        id => id.strip_suffix("Task").unwrap_or(id),
    }
}

/// The answer to a caller that may not make the call.
fn refused(call: &Call, error: &ApiError, id: Uuid) -> Response {
    let mut response = if call.has_problems() {
        problem::of(error)
    } else {
        let status = problem::code(error.kind).status;
        envelope::answer_refused(status, envelope::code(error.kind), &error.message, id)
    };
    if response.status() == StatusCode::UNAUTHORIZED {
        let headers = response.headers_mut();
        headers.insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
    }
    response
}

/// The path for the router. It knows nothing behind a name in braces, as in `{id}:drain`: the handler checks that.
fn path(declared: &'static str) -> &'static str {
    declared.find("}:").map_or(declared, |end| &declared[..=end])
}

/// Refuses a parameter that the call does not have. A write that ignored `dry_run` would do more than the client wants. Some reads
/// only name it in a header.
async fn known_parameters(call: &'static Call, request: Request, next: Next) -> Response {
    let query = request.uri().query().filter(|_| call.has_problems());
    let names = ::url::form_urlencoded::parse(query.unwrap_or_default().as_bytes()).map(|(name, _)| name.into_owned());
    let unknown: Vec<String> = names
        .filter(|name| call.query().all(|field| field.name != name))
        .collect();
    if let Some(name) = unknown.first().filter(|_| !ignored::LENIENT_CALLS.contains(&call.id)) {
        return problem::of(&ApiError::new(Kind::Malformed, call.lacks(name)));
    }
    let answer = response_memory::within_share(call, request, next).await;
    let mut response = answer.unwrap_or_else(|(error, id)| refused(call, &error, id));
    ignored::name_in(&mut response, ignored::PARAMETERS, &unknown);
    response
}
