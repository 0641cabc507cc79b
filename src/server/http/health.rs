//! The routes for monitoring: `/healthz`, `/readyz` and `/metrics`.

use std::sync::Arc;

use axum::extract::State;
use axum::response::Response;
use hyper::StatusCode;
use hyper::header::{HeaderMap, HeaderValue, VARY};
use schemars::JsonSchema;
use serde::Deserialize;

use crate::ApiState;
use crate::http::error::ApiError;
use crate::http::handler::RouteState;
use crate::http::input::QueryFirst;
use crate::http::operation::{ALIVE_PATH, METRICS_PATH, Operation, READY_PATH};
use crate::http::output::{Json, Output, json_response, media_response};
use crate::http::routes::Routes;
use crate::http::signature::Signature;
use xcron_runtime::readiness::Readiness;
use xcron_types::cluster::NodeHealth;
use xcron_types::problem::Code;

mod accept;

static ALIVE: Operation = Operation {
    id: "healthz",
    summary: "Check that the process is alive",
    ..Operation::public(ALIVE_PATH)
};
static READY: Operation = Operation {
    id: "readyz",
    summary: "Check that the node can serve requests",
    description: "The status is 503 while the node starts, stops or cannot serve. `reason` then says why.",
    problems: &[&[Code::Malformed]],
    ..Operation::public(READY_PATH)
};
static METRICS: Operation = Operation {
    id: "metrics",
    summary: "Get the node's metrics",
    description: "In the OpenMetrics text format, or in the Prometheus text format 0.0.4 if `Accept` prefers `text/plain`.",
    ..Operation::get(METRICS_PATH)
};

/// What monitoring reads, whether or not the node has a cluster.
pub(crate) trait Monitored: RouteState {
    fn readiness(&self) -> Readiness;

    /// For `?scope=node`.
    fn node_readiness(&self) -> Readiness {
        self.readiness()
    }

    fn metrics_text(&self) -> String;
}

impl Monitored for ApiState {
    fn readiness(&self) -> Readiness {
        self.readiness.borrow().clone()
    }

    fn node_readiness(&self) -> Readiness {
        self.node_readiness.borrow().clone()
    }

    fn metrics_text(&self) -> String {
        (self.metrics_text)()
    }
}

pub(crate) fn routes<S: Monitored>() -> Routes<S> {
    Routes::default()
        .route(&ALIVE, alive)
        .route(&READY, ready)
        .route(&METRICS, metrics)
}

async fn alive<S>(_: State<Arc<S>>) -> Result<Json<NodeHealth>, ApiError> {
    Ok(Json(NodeHealth {
        status: "ok".to_owned(),
        reason: None,
    }))
}

#[derive(Deserialize, JsonSchema)]
struct ReadyQuery {
    /// `cluster`, the default, needs a leader for every group. `node` is for load balancers and orchestrators: it ignores groups that
    /// have no leader for anybody, and fails on a new node until dead voters have been replaced.
    #[schemars(example = &"node")]
    scope: Option<String>,
}

async fn ready<S: Monitored>(
    State(node): State<Arc<S>>,
    QueryFirst(query): QueryFirst<ReadyQuery>,
) -> Result<Readiness, ApiError> {
    match query.scope.as_deref() {
        None | Some("cluster") => Ok(node.readiness()),
        Some("node") => Ok(node.node_readiness()),
        // A misspelt probe that passed would let an orchestrator stop the next node too early.
        Some(_) => Err(ApiError::malformed("`scope` must be `node` or `cluster`")),
    }
}

impl Output for Readiness {
    fn describe(signature: &mut Signature) {
        signature.json::<NodeHealth>(200);
        signature.json::<NodeHealth>(503);
    }

    fn into_response(self) -> Response {
        let reason = self.reason().map(str::to_owned);
        let (code, status) = match reason {
            None => (StatusCode::OK, "ready"),
            Some(_) => (StatusCode::SERVICE_UNAVAILABLE, "not ready"),
        };
        json_response(
            code,
            &NodeHealth {
                status: status.to_owned(),
                reason,
            },
        )
    }
}

/// Metrics in the format that the client prefers.
struct MetricsPage {
    media_type: &'static str,
    text: String,
}

async fn metrics<S: Monitored>(State(node): State<Arc<S>>, headers: HeaderMap) -> Result<MetricsPage, ApiError> {
    let format = accept::format(&headers);
    Ok(MetricsPage {
        media_type: format.content_type(),
        text: format.page(&node.metrics_text()),
    })
}

impl Output for MetricsPage {
    fn describe(signature: &mut Signature) {
        signature.media(200, xcron_runtime::metrics::CONTENT_TYPE);
        signature.media(200, "text/plain; version=0.0.4; charset=utf-8");
    }

    fn into_response(self) -> Response {
        let mut response = media_response(StatusCode::OK, self.media_type, self.text);
        response.headers_mut().insert(VARY, HeaderValue::from_static("accept"));
        response
    }
}
