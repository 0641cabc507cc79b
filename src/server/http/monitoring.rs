//! The API of the address `metrics_listen`: what monitoring reads, and nothing else.

use axum::routing::get_service;
use axum::{Extension, Router};
use hyper::StatusCode;

use crate::auth::access::{Caller, Identified};
use crate::http::operation::{ALIVE_PATH, METRICS_PATH, READY_PATH};

/// Of all that `app` answers, only these routes, and these without a token.
pub fn monitoring(app: &Router) -> Router {
    let only = |path| Router::new().route(path, get_service(app.clone()));
    let unknown = || async {
        (
            StatusCode::NOT_FOUND,
            "only /metrics, /healthz and /readyz are served at this address\n",
        )
    };
    let routes = only(ALIVE_PATH)
        .merge(only(READY_PATH))
        .merge(only(METRICS_PATH))
        .fallback(unknown);
    routes.layer(Extension(Identified(Ok(Caller::anybody()))))
}
