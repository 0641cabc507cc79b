//! The API of a node that is not in a cluster yet, or that still reads its disk. It has the routes of health and metrics, the
//! description of the API, and `POST /v1/cluster/init`. All other calls get 503 with the reason that `/readyz` gives.
//!
//! It also switches to the whole API (`api.rs`), on connections that stay open. Used by `node/front.rs`.

use std::sync::{Arc, OnceLock};

use axum::Router;
use axum::extract::{Request, State};
use axum::response::Response;
use axum::routing::{get, post};
use hyper::StatusCode;
use schemars::JsonSchema;
use serde::Serialize;
use tokio::sync::watch;
use tower_service::Service as _;

use crate::compat::envelope::{self, respond};
use crate::dashboard;
use crate::http::context::Context;
use crate::http::error::{ApiError, Kind};
use crate::http::health;
use crate::http::problem::{codes, problem};
use crate::http::routes::guarded;
use crate::openapi::{Answer, Call, pages};
use xcron_cluster::admin::init::{Founded, Init, InitError};
use xcron_core::access::Scope;
use xcron_runtime::entropy::Entropy;
use xcron_runtime::readiness::Readiness;

pub(crate) static INIT: Call = Call {
    id: "init",
    title: "Tells a waiting node to found the cluster",
    about: "It also succeeds on a node that has founded its cluster by itself since its start.",
    answers: &[Answer::json::<FoundedFields>(200, "The cluster is founded")],
    problems: &[&[
        &codes::ALREADY_MEMBER,
        &codes::CLUSTER_EXISTS,
        &codes::INIT_ELSEWHERE,
        &codes::OTHER_SECRET,
        &codes::NOT_FOUNDED,
    ]],
    needs: Some(Scope::Operate),
    ..Call::post("/v1/cluster/init")
};

/// What the handlers of a waiting node need.
#[derive(Clone)]
pub struct WaitingState {
    /// The state that `/readyz` reports.
    pub readiness: watch::Receiver<Readiness>,
    pub metrics_text: Arc<dyn Fn() -> String + Send + Sync>,
    /// Passes the operator's request to found a cluster to the node.
    pub init: Init,
    /// Source of the request ids in the answers.
    pub entropy: Arc<dyn Entropy>,
}

impl std::fmt::Debug for WaitingState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("WaitingState").finish_non_exhaustive()
    }
}

/// The routes of a waiting node. When `whole` is set, requests go to it. Only a node that has founded its cluster by itself goes on
/// answering `cluster init` here.
pub fn app_until(state: WaitingState, whole: Arc<OnceLock<Router>>) -> Router {
    let founding = state.init.clone();
    let waiting = Router::new()
        .route(INIT.path, guarded(&INIT, post(init)))
        .route(health::ALIVE.path, get(health::alive))
        .route(health::READY.path, get(ready))
        .route(health::METRICS.path, guarded(&health::METRICS, get(metrics)))
        .route(pages::OPENAPI.path, get(pages::openapi))
        .route(pages::DOCS.path, get(pages::docs))
        .route(pages::PROBLEMS.path, get(pages::problems))
        .route(pages::PROBLEM.path, get(pages::problem))
        .route(dashboard::ASSETS_PATH, get(dashboard::asset))
        .fallback(unavailable)
        .with_state(Arc::new(state));
    let switch = async move |request: Request| {
        let is_init = request.method() == INIT.method && request.uri().path() == INIT.path;
        let stays = is_init && founding.has_founded_by_itself();
        let mut app = whole.get().filter(|_| !stays).unwrap_or(&waiting).clone();
        app.call(request).await
    };
    Router::new().fallback(switch)
}

async fn ready(State(api): State<Arc<WaitingState>>) -> Response {
    health::answer_ready(&api.readiness)
}

async fn metrics(State(api): State<Arc<WaitingState>>, request: Request) -> Response {
    health::answer_metrics(&(api.metrics_text)(), &request)
}

async fn init(State(api): State<Arc<WaitingState>>) -> Response {
    answer(api.init.found().await)
}

/// The cluster that was founded.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Founded")]
pub(crate) struct FoundedFields {
    cluster: String,
    node: String,
    /// Addresses of `join` that did not answer.
    silent: Vec<String>,
}

/// The answer to `POST /v1/cluster/init`.
pub(crate) fn answer(outcome: Result<Founded, InitError>) -> Response {
    let error = match outcome {
        Ok(founded) => {
            let body = FoundedFields {
                cluster: format!("{:032x}", founded.cluster),
                node: format!("{:016x}", founded.node),
                silent: founded.silent,
            };
            let json = serde_json::to_vec(&body).expect("plain structs always encode");
            return respond(StatusCode::OK, json);
        }
        Err(error) => error,
    };
    let code = match error {
        InitError::Member(_) => &codes::ALREADY_MEMBER,
        InitError::Exists { .. } => &codes::CLUSTER_EXISTS,
        InitError::Elsewhere { .. } => &codes::INIT_ELSEWHERE,
        InitError::Secret { .. } => &codes::OTHER_SECRET,
        InitError::Failed(_) | InitError::Stopping => &codes::NOT_FOUNDED,
    };
    problem(code, error.to_string())
}

/// Any other call gets 503.
async fn unavailable(State(api): State<Arc<WaitingState>>, request: Request) -> Response {
    let readiness = api.readiness.borrow().clone();
    let reason = readiness.reason().unwrap_or("the node is starting");
    let detail = format!("nothing was done: {reason}");
    let id = Context::of(&request, api.entropy.as_ref()).id;
    if request.uri().path().starts_with("/v1/") {
        return problem(&codes::UNAVAILABLE, detail);
    }
    if pages::is_wanted(&request) {
        return dashboard::not_ready(request.headers(), reason);
    }
    if request.uri().path().starts_with("/xcron/") {
        let refusal = ApiError::new(Kind::Unavailable, detail);
        return envelope::answer(&Err(refusal), id).1;
    }
    envelope::answer_status(StatusCode::SERVICE_UNAVAILABLE, &detail, id)
}
