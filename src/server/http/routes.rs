//! Collects the routes of the API, and runs the steps that they share: tracing, access and audit (`auth/gate.rs`), unknown parameters,
//! the memory of responses, the handler, its errors and its metrics.

use std::sync::Arc;

use axum::Router;
use axum::extract::{Request, State};
use axum::response::Response;
use axum::routing::{MethodFilter, on};
use futures_util::future::BoxFuture;
use hyper::Method;
use url::form_urlencoded;

use crate::ApiState;
use crate::auth::gate;
use crate::http::context::Context;
use crate::http::error::ApiError;
use crate::http::handler::{Handler, RouteState};
use crate::http::input::Incoming;
use crate::http::metrics::{Metrics, RouteSeries};
use crate::http::operation::Operation;
use crate::http::problem::OriginalCode;
use crate::http::response_memory;
use crate::http::shares::Tenant;
use crate::http::signature::{Endpoint, Signature};
use crate::openapi::ignored;
use xcron_runtime::boxed::pin_in_place;
use xcron_runtime::clock::Clock;
use xcron_runtime::entropy::Entropy;

impl RouteState for ApiState {
    fn entropy(&self) -> &dyn Entropy {
        self.entropy.as_ref()
    }

    fn meter(&self) -> Option<(&Metrics, &dyn Clock)> {
        Some((&self.metrics, self.clock.as_ref()))
    }

    fn keep_in_step(&self) -> impl Future<Output = ()> + Send {
        self.busy_threads.keep_in_step()
    }
}

/// In the extensions of a response: its handler records the metrics itself, when the body ends.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CountedByHandler;

/// Routes and their descriptions. A route cannot be added without one.
pub(crate) struct Routes<S = ApiState> {
    pub(crate) router: Router<Arc<S>>,
    pub(crate) endpoints: Vec<Arc<Endpoint>>,
}

/// Hides the type of a handler, so that the shared steps are compiled once and not for every route.
type BoxedHandler<S> = Box<dyn Fn(Arc<S>, Incoming) -> BoxFuture<'static, Result<Response, ApiError>> + Send + Sync>;

struct Route<S> {
    endpoint: Arc<Endpoint>,
    handler: BoxedHandler<S>,
    series: RouteSeries,
}

impl<S: RouteState> Default for Routes<S> {
    fn default() -> Self {
        Self {
            router: Router::new(),
            endpoints: Vec::new(),
        }
    }
}

impl<S: RouteState> Routes<S> {
    #[must_use]
    pub(crate) fn route<Inputs, H: Handler<S, Inputs>>(self, operation: &Operation, handler: H) -> Self {
        let boxed = Box::new(move |state, request| handler.call(state, request));
        self.boxed(*operation, H::signature(), boxed)
    }

    fn boxed(mut self, operation: Operation, signature: Signature, handler: BoxedHandler<S>) -> Self {
        let endpoint = Arc::new(Endpoint { operation, signature });
        self.endpoints.push(endpoint.clone());
        let route = Arc::new(Route {
            endpoint,
            handler,
            series: RouteSeries::default(),
        });
        let serve = move |State(state): State<Arc<S>>, request: Request| pin_in_place(|| route.serve(state, request));
        let method = Method::from_bytes(operation.method.as_bytes()).ok();
        let method = method.and_then(|method| MethodFilter::try_from(method).ok());
        // The router allows nothing after a name in braces, as in `{id}:drain`: the handler checks that part.
        let path = operation.path;
        let path = path.find("}:").map_or(path, |end| &path[..=end]);
        self.router = self.router.route(path, on(method.expect("an HTTP method"), serve));
        self
    }

    #[must_use]
    pub(crate) fn merge(mut self, other: Self) -> Self {
        self.router = self.router.merge(other.router);
        self.endpoints.extend(other.endpoints);
        self
    }
}

impl<S: RouteState> Route<S> {
    async fn serve(self: Arc<Self>, state: Arc<S>, request: Request) -> Response {
        let context = Context::of(&request, state.entropy());
        let span = tracing::enabled!(target: "xcron::spans", tracing::Level::DEBUG).then(|| {
            (
                context.server.clock.monotonic(),
                request.headers().get("traceparent").cloned(),
            )
        });
        let next = |request| self.admitted(&state, &context, request);
        let response = gate::authorize_and_audit(&self.endpoint, &context, request, next).await;
        if let Some((began, parent)) = span {
            tracing::debug!(
                target: "xcron::spans",
                request = %context.id,
                traceparent = parent.as_ref().and_then(|parent| parent.to_str().ok()),
                status = response.status().as_u16(),
                failed = response.status().is_server_error(),
                took_us = u64::try_from(context.server.clock.monotonic().saturating_sub(began).as_micros()).ok(),
                "{}", self.endpoint.operation.id
            );
        }
        response
    }

    /// Refuses an unknown parameter: a write that ignored a misspelt `dry_run` would do more than the client wants.
    async fn admitted(&self, state: &Arc<S>, context: &Context, request: Request) -> Response {
        let Endpoint { operation, signature } = &*self.endpoint;
        let query = request.uri().query().filter(|_| operation.is_v1());
        let unknown: Vec<String> = form_urlencoded::parse(query.unwrap_or_default().as_bytes())
            .filter(|(name, _)| !signature.has_query(name))
            .map(|(name, _)| name.into_owned())
            .collect();
        if let Some(name) = unknown.first().filter(|_| !operation.is_lenient) {
            return unknown_parameter(name, signature).into_problem();
        }
        let tenant = Tenant::of(&request);
        let (parts, body) = request.into_parts();
        let request = Incoming::new(parts, body, context.clone());
        let response =
            response_memory::within_share(operation, tenant, request, |request| self.handle(state, request)).await;
        let mut response = response.unwrap_or_else(|error| error.refusal(operation.path, context.id));
        ignored::name_in(&mut response, ignored::PARAMETERS, &unknown);
        response
    }

    /// Runs the handler, renders its error, and records the metrics.
    fn handle<'a>(&'a self, state: &'a Arc<S>, request: Incoming) -> impl Future<Output = Response> + 'a {
        let (operation, id) = (&self.endpoint.operation, request.context.id);
        // Made here, so that the future below, which is copied several times, does not hold the request.
        let handling = (self.handler)(state.clone(), request);
        async move {
            let is_original = operation.path.starts_with("/xcron/");
            let meter = state.meter().filter(|_| operation.is_measured());
            let start = meter.map(|(_, clock)| clock.monotonic());
            let response = match handling.await {
                Ok(response) => response,
                Err(error) if is_original => error.into_envelope(id),
                Err(error) => error.into_problem(),
            };
            if let Some(((metrics, clock), start)) = meter.zip(start)
                && response.extensions().get::<CountedByHandler>().is_none()
            {
                let code = match response.extensions().get() {
                    Some(OriginalCode(code)) => *code,
                    None if is_original => 0,
                    None => response.status().as_u16(),
                };
                self.series
                    .answered(metrics, operation.id, code, clock.monotonic().saturating_sub(start));
            }
            response
        }
    }
}

fn unknown_parameter(name: &str, signature: &Signature) -> ApiError {
    let known: Vec<_> = signature.query_names().map(|name| format!("`{name}`")).collect();
    ApiError::malformed(if known.is_empty() {
        format!("unknown parameter {name:?}: this endpoint takes none")
    } else {
        format!("unknown parameter {name:?}: expected one of {}", known.join(", "))
    })
}

#[cfg(test)]
mod tests;
