//! `/v1/cluster`, `/v1/activity` and `/v1/clock`: the status of the cluster, and the operator's requests to it.

use axum::extract::State;

use crate::http::{Accepted, ApiError, Context, Json, JsonBytes, Operation, Path, PathParameter, QueryFirst, Routes};
use crate::v1::directory::edit;
use crate::{ApiState, Shared};
use xcron_cluster::admin::status::{drain_obstacle, fewer_replicas};
use xcron_cluster::admin::{DrainError, Removable, RemoveError};
use xcron_core::directory::Edit;
use xcron_types::cluster::{
    Activity, ClockAccepted, ClusterProblem, ClusterSettings, ClusterStatus, DrainQuery, NodeDraining, NodeRemoved,
    Replicas, SetReplicas, StatusQuery, Verification, VerifyQuery,
};
use xcron_types::json::{self, must_be};
use xcron_types::limits::REPLICAS_MAX;
use xcron_types::problem::Code;
use xcron_types::tokens::Scope;

#[inline]
pub(crate) fn routes() -> Routes {
    Routes::default()
        .route(&STATUS, status)
        .route(&SETTINGS, settings)
        .route(&ACTIVITY, activity)
        .route(&VERIFY, verify)
        .route(&REPLICAS, set_replicas)
        .route(&DRAIN, drain)
        .route(&REMOVE, remove)
        .route(&ACCEPT_CLOCK, accept_clock)
}

/// A node's id or name in the path, as the client wrote it.
struct NodeInPath(String);

impl PathParameter for NodeInPath {
    const DESCRIPTION: &str = "The node's id or name, as shown by `GET /v1/cluster`.";
    const EXAMPLE: &str = "a";

    fn parse(text: String) -> Result<Self, ApiError> {
        Ok(Self(text))
    }
}

/// The id of the node with the name `text`, or else `text` itself.
async fn node_id(api: &ApiState, text: &str, prefers_alive: bool) -> Result<String, ApiError> {
    let names = api.cluster.names();
    if names.values().all(|name| name != text) {
        return Ok(text.to_owned());
    }
    let status = api.cluster.status().await;
    let id = status
        .id_of(text, prefers_alive)
        .map_err(|error| ApiError::malformed(error.to_string()))?;
    Ok(id.unwrap_or(text).to_owned())
}

static STATUS: Operation = Operation {
    id: "cluster",
    summary: "Get the cluster's status",
    description: "Returns the nodes, groups and problems as this node sees them.",
    is_lenient: true,
    ..Operation::get("/v1/cluster")
};

async fn status(
    State(api): Shared,
    QueryFirst(query): QueryFirst<StatusQuery>,
) -> Result<Json<ClusterStatus>, ApiError> {
    let mut status = if query.cached == Some(true) {
        api.cluster.cached_status().await
    } else {
        api.cluster.status().await
    };

    let directory = api.directory.known().unwrap_or_default();
    let fingerprints = crate::v1::backup::cluster_secret_fingerprints(&api);
    for problem in directory.backup_findings(&fingerprints, api.clock.wall_ms()) {
        status.push_problem(problem);
    }

    let expiry_secs = api.metrics.certificate_expiry.get().unsigned_abs();
    if let Some(message) = api.risk_monitor.certificate_problem(expiry_secs, api.clock.real_ms()) {
        status.push_problem(ClusterProblem::Other { message });
    }
    Ok(Json(status))
}

static SETTINGS: Operation = Operation {
    id: "clusterSettings",
    summary: "Get the settings of all nodes",
    description: "Returns the settings that do not depend on the machine, and fingerprints of the keys. `xcron join` copies them.",
    scope: Some(Scope::Admin),
    ..Operation::get("/v1/cluster/settings")
};

async fn settings(State(api): Shared) -> Result<Json<ClusterSettings>, ApiError> {
    let mut response = ClusterSettings::default();
    response.nodes = api.cluster.node_settings().await;
    Ok(Json(response))
}

static ACTIVITY: Operation = Operation {
    id: "activity",
    summary: "Get the cluster's recent activity",
    description: "Returns the runs of the last two minutes and their lateness, the tasks due soon, and recent elections. The response \
                  is at most about a second old, and its cost does not grow with the number of clients.",
    ..Operation::get("/v1/activity")
};

async fn activity(State(api): Shared) -> Result<Json<Activity>, ApiError> {
    Ok(Json(api.cluster.observe().await.activity.clone()))
}

static VERIFY: Operation = Operation {
    id: "verifyCluster",
    summary: "Verify and repair all replicas",
    description: "Checks the rows of every replica, compares the replicas of each group, and repairs damaged ones. Returns \
                  immediately: poll with the response's `run` until `pending` is 0.",
    scope: Some(Scope::Operate),
    ..Operation::post("/v1/cluster/verify")
};

async fn verify(
    State(api): Shared,
    QueryFirst(query): QueryFirst<VerifyQuery>,
) -> Result<Json<Verification>, ApiError> {
    let run = match query.run {
        None => api.entropy.next_u64(),
        Some(text) => u64::from_str_radix(&text, 16)
            .ok()
            .filter(|run| format!("{run:016x}") == text)
            .ok_or_else(|| ApiError::malformed("`run` must be the 16 hex digits from an earlier response"))?,
    };
    Ok(Json(api.cluster.verify(run).await))
}

static REPLICAS: Operation = Operation {
    id: "replicas",
    summary: "Set the number of replicas",
    description: "Applies to every group. Null leaves it to the nodes' settings.",
    scope: Some(Scope::Operate),
    problems: &[&[Code::Unknown]],
    examples: &[r#"{"replicas":5}"#, r#"{"replicas":null}"#],
    ..Operation::put("/v1/cluster/replicas")
};

async fn set_replicas(
    State(api): Shared,
    context: Context,
    body: JsonBytes<SetReplicas>,
) -> Result<Json<Replicas>, ApiError> {
    // Every invalid body gets the same error, which points to the only field.
    let is_valid = |count: u8| !count.is_multiple_of(2) && count <= REPLICAS_MAX;
    let wanted = json::parse::<SetReplicas>(&body.bytes).ok();
    let Some(SetReplicas { replicas }) = wanted.filter(|wanted| wanted.replicas.is_none_or(is_valid)) else {
        let valid = format!("an odd number from 1 to {REPLICAS_MAX}, or null to use the nodes' settings");
        return Err(must_be("replicas", valid).into());
    };
    let before = api.cluster.wanted_replicas();
    edit(&api, context.timeout, Edit::Replicas(replicas)).await?;
    let after = replicas.map_or_else(|| api.cluster.wanted_replicas(), usize::from);
    let warning = fewer_replicas(before, after);
    Ok(Json(Replicas { replicas, warning }))
}

const BACKUP_DEPENDS_ON_NODE: &str = "The continuous backup reads through this node. Point 'xcron backup follow' at another node, \
                                      and move it if it runs on the same machine.";

static DRAIN: Operation = Operation {
    id: "drain",
    summary: "Drain a node",
    description: "The node moves its replicas to the other nodes, and then exits.",
    scope: Some(Scope::Operate),
    problems: &[&[Code::NodeNotFound, Code::NodeAlone, Code::NodeUnreachable]],
    ..Operation::post("/v1/cluster/nodes/{id}:drain")
};

async fn drain(
    State(api): Shared,
    Path(NodeInPath(segment)): Path<NodeInPath>,
    QueryFirst(query): QueryFirst<DrainQuery>,
) -> Result<Accepted<NodeDraining>, ApiError> {
    let node = segment.strip_suffix(":drain").ok_or_else(|| {
        let message = format!("unknown node action {segment:?}; expected {{id}}:drain");
        ApiError::new(Code::NotFound, message)
    })?;
    let node = node_id(&api, node, true).await?;

    // The status writes each id with 16 digits.
    let full_id = format!("{:0>16}", node.to_lowercase());
    if query.allow_fewer_replicas != Some(true)
        && let Some(obstacle) = drain_obstacle(&api.cluster.status().await, &full_id)
    {
        return Err(ApiError::new(Code::NodeAlone, obstacle));
    }

    let mut notes = Vec::new();
    if api.directory.known().unwrap_or_default().is_followed_through(&node) {
        notes.push(BACKUP_DEPENDS_ON_NODE.to_owned());
    }

    api.cluster.drain(node).await.map_err(|error| {
        let code = match error {
            DrainError::NotFound(_) => Code::NodeNotFound,
            DrainError::Alone => Code::NodeAlone,
            DrainError::NoAnswer { .. } => Code::NodeUnreachable,
        };
        ApiError::new(code, error.to_string())
    })?;
    Ok(Accepted(NodeDraining::new(notes)))
}

static REMOVE: Operation = Operation {
    id: "removeNode",
    summary: "Remove a dead node",
    description: "Its replicas are replaced immediately. If it starts again, it drains itself.",
    scope: Some(Scope::Operate),
    problems: &[&[Code::NodeNotFound, Code::NodeAlive, Code::Unknown]],
    ..Operation::delete("/v1/cluster/nodes/{id}")
};

async fn remove(
    State(api): Shared,
    context: Context,
    Path(NodeInPath(node)): Path<NodeInPath>,
) -> Result<Accepted<NodeRemoved>, ApiError> {
    let node = node_id(&api, &node, false).await?;
    let Removable { node, warning } = api.cluster.removable(node).await.map_err(|error| {
        let code = match error {
            RemoveError::NotFound(_) => Code::NodeNotFound,
            RemoveError::Alive(_) => Code::NodeAlive,
        };
        ApiError::new(code, error.to_string())
    })?;
    edit(&api, context.timeout, Edit::RemoveNode(node)).await?;
    Ok(Accepted(NodeRemoved { removed: true, warning }))
}

static ACCEPT_CLOCK: Operation = Operation {
    id: "acceptClock",
    summary: "Accept a clock jump",
    description: "Trusts the wall clock again after a large jump. Affects only this node.",
    scope: Some(Scope::Operate),
    problems: &[&[Code::ClockNotHeld]],
    ..Operation::post("/v1/clock/accept")
};

async fn accept_clock(State(api): Shared) -> Result<Json<ClockAccepted>, ApiError> {
    let moved_ms = api.cluster.accept_clock().ok_or_else(|| {
        let message = "no clock jump to accept; if this node is not ready, /readyz shows why";
        ApiError::new(Code::ClockNotHeld, message)
    })?;
    Ok(Json(ClockAccepted { moved_ms }))
}
