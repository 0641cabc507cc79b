//! The API of a node that is not in a cluster yet, or that still reads its disk. It has the routes of health and metrics, the
//! description of the API, and `POST /v1/cluster/init`. All other requests get 503 with the reason that `/readyz` gives.
//!
//! It also switches to the whole API on connections that stay open.

use std::sync::{Arc, OnceLock};

use axum::Router;
use axum::extract::{Request, State};
use axum::response::Response;
use axum::routing::get;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures_util::future::BoxFuture;
use tokio::sync::watch;
use tower_service::Service as _;

use crate::http::context::Context;
use crate::http::error::ApiError;
use crate::http::handler::RouteState;
use crate::http::health::{self, Monitored};
use crate::http::input::{Incoming, Input};
use crate::http::metrics::Metrics;
use crate::http::operation::Operation;
use crate::http::output::Json;
use crate::http::routes::Routes;
use crate::http::signature::Signature;
use crate::openapi::pages;
use crate::{Shared, dashboard};
use xcron_cluster::admin::init::{Founded, Init, InitError};
use xcron_core::access::Scope;
use xcron_core::backup::RestoreStep;
use xcron_runtime::clock::Clock;
use xcron_runtime::entropy::Entropy;
use xcron_runtime::readiness::Readiness;
use xcron_types::backup::{RestoreProgress, RestoreRequest};
use xcron_types::cluster::ClusterFounded;
use xcron_types::problem::Code;

pub(super) static INIT: Operation = Operation {
    id: "init",
    summary: "Create the cluster",
    description: "Send it to one node that is waiting for a cluster. It also succeeds on a node that has created its cluster by itself \
                  since it started.",
    problems: &[&[
        Code::AlreadyMember,
        Code::ClusterExists,
        Code::InitElsewhere,
        Code::OtherSecret,
        Code::NotFounded,
    ]],
    scope: Some(Scope::Operate),
    ..Operation::post("/v1/cluster/init")
};

pub(super) static RESTORE: Operation = Operation {
    id: "restore",
    summary: "Create the cluster from a backup",
    description: "Used by `xcron cluster init --from-backup`, on a node that is waiting for a cluster. Runs are on hold afterwards.",
    problems: INIT.problems,
    scope: Some(Scope::Admin),
    examples: &[r#"{"restore":7,"number":0,"step":"AQBAAAAAAA=="}"#],
    ..Operation::post("/v1/cluster/restore")
};

/// The largest step has the directory.
const STEP_BYTES_MAX: usize = 16 << 20;

/// Takes the steps of a restore.
pub trait Restores: Send + Sync {
    fn has_begun(&self) -> bool;

    /// Returns the cluster once it is founded.
    fn take(
        self: Arc<Self>,
        id: u32,
        number: u32,
        step: RestoreStep,
    ) -> BoxFuture<'static, Result<Option<Founded>, InitError>>;
}

struct StepBody(RestoreRequest);

impl Input for StepBody {
    fn describe(signature: &mut Signature) {
        signature.body::<RestoreRequest>(true);
    }

    async fn extract(request: &mut Incoming) -> Result<Self, ApiError> {
        Ok(Self(xcron_types::json::parse(
            &request.read_body(STEP_BYTES_MAX).await?,
        )?))
    }
}

/// What the handlers of a waiting node need.
#[derive(Clone)]
pub struct WaitingState {
    /// The state that `/readyz` reports.
    pub readiness: watch::Receiver<Readiness>,
    pub metrics_text: Arc<dyn Fn() -> String + Send + Sync>,
    /// Passes the operator's request to found a cluster to the node.
    pub init: Init,
    pub restores: Arc<dyn Restores>,
    /// Source of the request ids in the responses.
    pub entropy: Arc<dyn Entropy>,
}

impl std::fmt::Debug for WaitingState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("WaitingState").finish_non_exhaustive()
    }
}

impl RouteState for WaitingState {
    fn entropy(&self) -> &dyn Entropy {
        self.entropy.as_ref()
    }

    fn meter(&self) -> Option<(&Metrics, &dyn Clock)> {
        None
    }
}

impl Monitored for WaitingState {
    fn readiness(&self) -> Readiness {
        self.readiness.borrow().clone()
    }

    fn metrics_text(&self) -> String {
        (self.metrics_text)()
    }
}

/// The route for `init` on a node that has a cluster.
pub(crate) fn routes() -> Routes {
    Routes::default()
        .route(&INIT, init_again)
        .route(&RESTORE, restore_again)
}

/// The routes that initialise a cluster. Not inline, because a restore must decode its steps at full speed.
fn bootstrap_routes() -> Routes<WaitingState> {
    Routes::default().route(&INIT, init).route(&RESTORE, restore)
}

/// The routes of a waiting node. When `whole` is set, requests go to it. Only a node that has founded its cluster by itself goes on
/// answering `cluster init` here.
#[inline]
pub fn app_until(state: WaitingState, whole: Arc<OnceLock<Router>>) -> Router {
    let (founding, restores) = (state.init.clone(), state.restores.clone());
    let waiting = (bootstrap_routes().merge(health::routes()).merge(pages::routes()).router)
        .route(dashboard::ASSETS_PATH, get(dashboard::asset))
        .fallback(unavailable)
        .with_state(Arc::new(state));
    let switch = async move |request: Request| {
        let is_init = request.method() == INIT.method && request.uri().path() == INIT.path;
        let stays = (is_init && founding.has_founded_by_itself())
            || (request.uri().path() == RESTORE.path && restores.has_begun());
        let mut app = whole.get().filter(|_| !stays).unwrap_or(&waiting).clone();
        app.call(request).await
    };
    Router::new().fallback(switch)
}

async fn init(State(api): State<Arc<WaitingState>>) -> Result<Json<ClusterFounded>, ApiError> {
    Ok(Json(shown(api.init.found().await?)))
}

async fn restore(
    State(api): State<Arc<WaitingState>>,
    StepBody(request): StepBody,
) -> Result<Json<RestoreProgress>, ApiError> {
    let step = STANDARD
        .decode(&request.step)
        .ok()
        .and_then(|bytes| RestoreStep::decode(&bytes).ok());
    let step =
        step.ok_or_else(|| ApiError::malformed("`step` is invalid; use the command line of this node's release"))?;
    let mut progress = RestoreProgress::default();
    progress.founded = api
        .restores
        .clone()
        .take(request.restore, request.number, step)
        .await?
        .map(shown);
    Ok(Json(progress))
}

async fn restore_again(State(api): Shared, _: StepBody) -> Result<Json<RestoreProgress>, ApiError> {
    Err(InitError::Member(api.cluster.id()).into())
}

fn shown(founded: Founded) -> ClusterFounded {
    ClusterFounded {
        cluster: format!("{:032x}", founded.cluster),
        node: format!("{:016x}", founded.node),
        silent: founded.silent,
    }
}

async fn init_again(State(api): Shared) -> Result<Json<ClusterFounded>, ApiError> {
    Err(InitError::Member(api.cluster.id()).into())
}

impl From<InitError> for ApiError {
    fn from(error: InitError) -> Self {
        let code = match error {
            InitError::Member(_) => Code::AlreadyMember,
            InitError::Exists { .. } => Code::ClusterExists,
            InitError::Elsewhere { .. } => Code::InitElsewhere,
            InitError::Secret { .. } => Code::OtherSecret,
            InitError::Failed(_) | InitError::Stopping => Code::NotFounded,
        };
        Self::new(code, error.to_string())
    }
}

/// Any other request gets 503.
async fn unavailable(State(api): State<Arc<WaitingState>>, request: Request) -> Response {
    let readiness = api.readiness();
    let reason = readiness.reason().unwrap_or("the node is starting");
    let error = ApiError::new(Code::Unavailable, format!("nothing was done: {reason}"));
    let (path, id) = (request.uri().path(), Context::of(&request, api.entropy.as_ref()).id);
    if !path.starts_with("/v1/") && pages::is_wanted(&request) {
        return dashboard::not_ready(request.headers(), reason);
    }
    if path.starts_with("/xcron/") {
        return error.into_envelope(id);
    }
    error.with_original_code(503).refusal(path, id)
}
