//! `/v1/cluster` and `/v1/clock`: the state of the cluster, and the operator's requests to it.

use std::sync::Arc;

use axum::extract::{Path, Request, State};
use axum::response::Response;
use hyper::{StatusCode, Uri};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ApiState;
use crate::compat::envelope::respond;
use crate::http::body::WholeBody;
use crate::http::call::{choice, read};
use crate::http::context::Context;
use crate::http::error::ApiError;
use crate::http::problem::{self, codes, problem};
use crate::http::waiting;
use crate::openapi::{Answer, BODIES, Body, CACHED, Call, Parameter};
use crate::v1::directory::edit;
use xcron_cluster::admin::activity::Activity;
use xcron_cluster::admin::init::InitError;
use xcron_cluster::admin::status::{ClusterStatus, fewer_replicas};
use xcron_cluster::admin::{DrainError, Removable, RemoveError};
use xcron_core::access::Scope;
use xcron_core::directory::Edit;
use xcron_core::form::invalid::malformed;
use xcron_core::form::table::{FieldKind, Form, FormField};
use xcron_types::limits::REPLICAS_MAX;

/// Suffix of the path that drains a node.
const DRAIN_SUFFIX: &str = ":drain";

pub(crate) static STATUS: Call = Call {
    id: "cluster",
    title: "Shows the whole cluster: its nodes, its groups, and what is wrong",
    answers: &[Answer::json::<ClusterStatus>(200, "The cluster as this node sees it")],
    parameters: &[CACHED],
    problems: &[&[&codes::MALFORMED]],
    ..Call::get("/v1/cluster")
};
pub(crate) static ACTIVITY: Call = Call {
    id: "activity",
    title: "Shows what the whole cluster does: fires, their lateness, what is due soon, elections",
    about: "The answer is about a second old at most. Its cost does not grow with the number of clients.",
    answers: &[Answer::json::<Activity>(200, "The last two minutes")],
    ..Call::get("/v1/activity")
};
pub(crate) static REPLICAS: Call = Call {
    id: "replicas",
    title: "Sets the number of replicas of every group",
    about: "An odd number. Null leaves it to the settings of the nodes.",
    body: Some(Body::new(
        &Form::new(
            "ReplicasWanted",
            &[FormField::required("replicas", ODD_OR_NULL, "1, 3, 5 or 7, or null")],
        ),
        &[r#"{"replicas":5}"#, r#"{"replicas":null}"#],
    )),
    answers: &[Answer::json::<Replicas>(200, "It is set")],
    problems: &[BODIES, &[&codes::UNKNOWN]],
    needs: Some(Scope::Operate),
    ..Call::new("PUT", "/v1/cluster/replicas")
};
const ODD_OR_NULL: FieldKind = FieldKind::Json;
const NODE: Parameter = Parameter::path(
    "id",
    FieldKind::Text(64),
    "The id of the node, as `GET /v1/cluster` shows it",
    "a",
);
pub(crate) static DRAIN: Call = Call {
    id: "drain",
    title: "Moves everything away from a node, and then stops it",
    parameters: &[NODE],
    answers: &[Answer::json::<Draining>(202, "The node has begun")],
    problems: &[&[&codes::NODE_NOT_FOUND, &codes::NODE_ALONE, &codes::NODE_UNREACHABLE]],
    needs: Some(Scope::Operate),
    ..Call::post("/v1/cluster/nodes/{id}:drain")
};
pub(crate) static REMOVE: Call = Call {
    id: "removeNode",
    title: "Removes a dead node for good",
    about: "Its replicas are replaced at once. If it starts again, it drains itself.",
    parameters: &[NODE],
    answers: &[Answer::json::<Removed>(202, "The other nodes take over its replicas")],
    problems: &[&[&codes::NODE_NOT_FOUND, &codes::NODE_ALIVE, &codes::UNKNOWN]],
    needs: Some(Scope::Operate),
    ..Call::new("DELETE", "/v1/cluster/nodes/{id}")
};
pub(crate) static ACCEPT_CLOCK: Call = Call {
    id: "acceptClock",
    title: "Accepts the wall clock of this one node after a large jump",
    answers: &[Answer::json::<Moved>(200, "The clock is trusted again")],
    problems: &[&[&codes::CLOCK_NOT_HELD]],
    needs: Some(Scope::Operate),
    ..Call::post("/v1/clock/accept")
};

#[derive(Serialize, JsonSchema)]
struct Draining {
    draining: bool,
}

#[derive(Serialize, JsonSchema)]
struct Removed {
    removed: bool,
    /// What the cluster gives up, if too few nodes are left.
    #[serde(skip_serializing_if = "Option::is_none")]
    warning: Option<String>,
}

#[derive(Serialize, JsonSchema)]
struct Moved {
    /// How far the clock has jumped, in milliseconds.
    moved_ms: i64,
}

/// `GET /v1/cluster`.
pub(crate) async fn status(State(api): State<Arc<ApiState>>, uri: Uri) -> Response {
    match choice(uri.query().unwrap_or_default(), &CACHED) {
        Ok(Some("true")) => json(StatusCode::OK, &api.cluster.observe().await.status),
        Ok(_) => json(StatusCode::OK, &api.cluster.status().await),
        Err(error) => problem::of(&error),
    }
}

/// `GET /v1/activity`.
pub(crate) async fn activity(State(api): State<Arc<ApiState>>) -> Response {
    json(StatusCode::OK, &api.cluster.observe().await.activity)
}

/// `POST /v1/cluster/init`. A node that serves this route already has a cluster.
pub(crate) async fn init(State(api): State<Arc<ApiState>>) -> Response {
    waiting::answer(Err(InitError::Member(api.cluster.id())))
}

/// `POST /v1/clock/accept`. It concerns this node only.
pub(crate) async fn accept_clock(State(api): State<Arc<ApiState>>) -> Response {
    match api.cluster.accept_clock() {
        Some(moved_ms) => json(StatusCode::OK, &Moved { moved_ms }),
        None => problem(
            &codes::CLOCK_NOT_HELD,
            "this node holds no clock jump; if the node is not ready, /readyz shows the reason",
        ),
    }
}

fn json(status: StatusCode, value: &impl Serialize) -> Response {
    respond(status, serde_json::to_vec(value).expect("plain structs always encode"))
}

/// The body of `PUT /v1/cluster/replicas`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct ReplicasWanted {
    /// Must be there, though it may be null.
    #[serde(deserialize_with = "Option::deserialize")]
    replicas: Option<u8>,
}

/// The answer of `PUT /v1/cluster/replicas`.
#[derive(Serialize, JsonSchema)]
struct Replicas {
    replicas: Option<u8>,
    /// What the cluster gives up, if the number is lower than before.
    #[serde(skip_serializing_if = "Option::is_none")]
    warning: Option<String>,
}

/// `PUT /v1/cluster/replicas`.
pub(crate) async fn replicas(State(api): State<Arc<ApiState>>, request: Request) -> Response {
    let context = Context::of(&request, api.entropy.as_ref());
    let before = api.cluster.wanted_replicas();
    match set_replicas(&api, &context, request).await {
        Ok(replicas) => {
            let after = replicas.map_or_else(|| api.cluster.wanted_replicas(), usize::from);
            let warning = fewer_replicas(before, after);
            json(StatusCode::OK, &Replicas { replicas, warning })
        }
        Err(error) => problem::of(&error),
    }
}

async fn set_replicas(api: &ApiState, context: &Context, request: Request) -> Result<Option<u8>, ApiError> {
    let WholeBody {
        bytes,
        reservation: _reservation,
    } = read(request, context).await?;
    let body: Result<ReplicasWanted, _> = serde_json::from_slice(&bytes);
    let wanted = body.ok().map(|body| body.replicas);
    let is_right = |replicas: u8| !replicas.is_multiple_of(2) && replicas <= REPLICAS_MAX;
    let replicas = wanted.filter(|wanted| wanted.is_none_or(is_right)).ok_or_else(|| {
        malformed(format!(
            "`replicas` must be an odd number from 1 to {REPLICAS_MAX}, or null for the most that any node was started with"
        ))
    })?;
    edit(api, context.limit, Edit::Replicas(replicas), "it was not changed").await?;
    Ok(replicas)
}

/// `POST /v1/cluster/nodes/{id}:drain`.
pub(crate) async fn drain(State(api): State<Arc<ApiState>>, Path(call): Path<String>) -> Response {
    let Some(node) = call.strip_suffix(DRAIN_SUFFIX) else {
        let detail = format!("{call:?} is not a call on a node; the only one is {{id}}{DRAIN_SUFFIX}");
        return problem(&codes::NOT_FOUND, detail);
    };
    match api.cluster.drain(node.to_owned()).await {
        Ok(()) => json(StatusCode::ACCEPTED, &Draining { draining: true }),
        Err(error @ DrainError::NotFound(_)) => problem(&codes::NODE_NOT_FOUND, error.to_string()),
        Err(error @ DrainError::Alone) => problem(&codes::NODE_ALONE, error.to_string()),
        Err(error @ DrainError::NoAnswer { .. }) => problem(&codes::NODE_UNREACHABLE, error.to_string()),
    }
}

/// `DELETE /v1/cluster/nodes/{id}`.
pub(crate) async fn remove(State(api): State<Arc<ApiState>>, Path(node): Path<String>, request: Request) -> Response {
    let limit = Context::of(&request, api.entropy.as_ref()).limit;
    let Removable { node, warning } = match api.cluster.removable(node).await {
        Ok(removable) => removable,
        Err(error @ RemoveError::NotFound(_)) => return problem(&codes::NODE_NOT_FOUND, error.to_string()),
        Err(error @ RemoveError::Alive(_)) => return problem(&codes::NODE_ALIVE, error.to_string()),
    };
    match edit(&api, limit, Edit::RemoveNode(node), "it was not removed").await {
        Ok(()) => json(StatusCode::ACCEPTED, &Removed { removed: true, warning }),
        Err(error) => problem::of(&error),
    }
}
