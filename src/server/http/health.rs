//! The routes for monitoring: `/healthz`, `/readyz` and `/metrics`.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::response::Response;
use hyper::StatusCode;
use hyper::header::{CONTENT_TYPE, HeaderValue, VARY};
use schemars::JsonSchema;
use serde::Serialize;
use tokio::sync::watch;

use crate::ApiState;
use crate::compat::envelope::respond;
use crate::openapi::{Answer, Call, Parameter};
use xcron_core::form::table::FieldKind;
use xcron_runtime::readiness::Readiness;

mod accept;

pub(crate) static ALIVE: Call = Call {
    id: "healthz",
    title: "Answers while the process lives",
    answers: &[Answer::json::<Status<'_>>(200, "It lives")],
    ..Call::public("/healthz")
};
pub(crate) static READY: Call = Call {
    id: "readyz",
    title: "Tells whether the node can serve",
    answers: &[
        Answer::json::<Status<'_>>(200, "It can"),
        Answer::json::<Status<'_>>(503, "It starts, stops or cannot serve: `reason` says why"),
    ],
    ..Call::public("/readyz")
};
pub(crate) static METRICS: Call = Call {
    id: "metrics",
    title: "Shows the metrics of the node",
    about: "A client whose header `Accept` prefers `text/plain` gets the Prometheus text format 0.0.4.",
    parameters: &[Parameter::query(
        "deprecated",
        FieldKind::Boolean,
        "With `false`, a renamed metric has only its new name",
        "false",
    )],
    answers: &[Answer::text(
        xcron_runtime::metrics::CONTENT_TYPE,
        "The OpenMetrics text format",
    )],
    ..Call::get("/metrics")
};

/// Whether the path is one of these routes.
pub(crate) fn is_monitoring(path: &str) -> bool {
    [&ALIVE, &READY, &METRICS].iter().any(|call| call.path == path)
}

#[derive(Serialize, JsonSchema)]
struct Status<'a> {
    status: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<&'a str>,
}

/// `GET /healthz`: 200 while the process answers.
pub(crate) async fn alive() -> Response {
    answer(
        StatusCode::OK,
        &Status {
            status: "ok",
            reason: None,
        },
    )
}

/// `GET /readyz`: 200, or 503 and the reason.
pub(crate) async fn ready(State(api): State<Arc<ApiState>>) -> Response {
    answer_ready(&api.readiness)
}

pub(crate) fn answer_ready(readiness: &watch::Receiver<Readiness>) -> Response {
    let readiness = readiness.borrow().clone();
    match readiness.reason() {
        None => answer(
            StatusCode::OK,
            &Status {
                status: "ready",
                reason: None,
            },
        ),
        reason => answer(
            StatusCode::SERVICE_UNAVAILABLE,
            &Status {
                status: "not ready",
                reason,
            },
        ),
    }
}

/// `GET /metrics`.
pub(crate) async fn metrics(State(api): State<Arc<ApiState>>, request: Request) -> Response {
    answer_metrics(&(api.metrics_text)(), &request)
}

pub(crate) fn answer_metrics(encoded: &str, request: &Request) -> Response {
    let format = accept::format(request.headers());
    let mut query = request.uri().query().unwrap_or_default().split('&');
    let has_deprecated = !query.any(|pair| pair == "deprecated=false");
    let mut response = Response::new(Body::from(format.page(encoded, has_deprecated)));
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(format.content_type()));
    headers.insert(VARY, HeaderValue::from_static("accept"));
    response
}

fn answer(status: StatusCode, body: &Status<'_>) -> Response {
    respond(status, serde_json::to_vec(body).expect("strings always encode"))
}
