//! The API of the address `metrics_listen`: what monitoring reads, and nothing else.

use axum::routing::get_service;
use axum::{Extension, Router};
use hyper::StatusCode;

use crate::auth::access::{Caller, Identified};
use crate::http::health::{ALIVE, METRICS, READY};
use crate::openapi::Call;

/// Of all that `app` answers, only these routes, and these without a token.
pub fn monitoring(app: &Router) -> Router {
    let only = |call: &Call| Router::new().route(call.path, get_service(app.clone()));
    let unknown = || async { (StatusCode::NOT_FOUND, "only /metrics, /healthz and /readyz are here\n") };
    let routes = only(&ALIVE).merge(only(&READY)).merge(only(&METRICS)).fallback(unknown);
    routes.layer(Extension(Identified(Ok(Caller::anybody()))))
}
