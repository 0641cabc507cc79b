//! `/v1/operations`: lists the bulk operations of this node, and gets and cancels those of any node.

use axum::extract::State;
use uuid::Uuid;

use crate::http::{Accepted, ApiError, Json, Operation, Path, PathParameter, Routes};
use crate::operations::{Lookup, Report};
use crate::{ApiState, Shared};
use xcron_types::id::Namespace;
use xcron_types::operations::{self, OperationList};
use xcron_types::problem::Code;

#[inline]
pub(super) fn routes() -> Routes {
    Routes::default()
        .route(&LIST, list)
        .route(&GET, get)
        .route(&CANCEL, cancel)
}

static LIST: Operation = Operation {
    id: "listOperations",
    summary: "List bulk operations",
    description: "Only those that this node accepted, newest first.",
    ..Operation::get("/v1/operations")
};

async fn list(State(api): Shared, namespace: Namespace) -> Result<Json<OperationList>, ApiError> {
    let operations = api
        .operations
        .all(&namespace)
        .iter()
        .map(|job| job.snapshot())
        .collect();
    Ok(Json(OperationList { operations }))
}

static GET: Operation = Operation {
    id: "getOperation",
    summary: "Get the progress of a bulk operation",
    problems: &[&[Code::OperationNotFound]],
    ..Operation::get("/v1/operations/{id}")
};

async fn get(State(api): Shared, id: IdInPath, namespace: Namespace) -> Result<Json<operations::Operation>, ApiError> {
    let report = find(&api, lookup(id, &namespace)?).await.ok_or_else(not_found)?;
    Ok(Json(report.operation))
}

static CANCEL: Operation = Operation {
    id: "cancelOperation",
    summary: "Cancel a bulk operation",
    description: "Changes that it has already made are not undone.",
    problems: &[&[Code::OperationNotFound]],
    ..Operation::delete("/v1/operations/{id}")
};

async fn cancel(
    State(api): Shared,
    id: IdInPath,
    namespace: Namespace,
) -> Result<Accepted<operations::Operation>, ApiError> {
    let mut lookup = lookup(id, &namespace)?;
    lookup.cancels = true;
    let report = find(&api, lookup).await.ok_or_else(not_found)?;
    Ok(Accepted(report.operation))
}

/// An invalid id is reported as not found.
type IdInPath = Result<Path<OperationId>, ApiError>;

struct OperationId(Uuid);

impl PathParameter for OperationId {
    const DESCRIPTION: &str = "The operation id.";
    const EXAMPLE: &str = "00000000-0000-4000-8000-000000000000";

    fn parse(text: String) -> Result<Self, ApiError> {
        Uuid::parse_str(&text).map(Self).map_err(|_| not_found())
    }
}

fn lookup(id: IdInPath, namespace: &Namespace) -> Result<Lookup, ApiError> {
    let Path(OperationId(id)) = id.map_err(|_| not_found())?;
    Ok(lookup_of(id, namespace))
}

fn lookup_of(id: Uuid, namespace: &Namespace) -> Lookup {
    Lookup {
        id: id.to_string(),
        namespace: namespace.to_string(),
        cancels: false,
    }
}

/// Finds an operation on any node. An interrupted one may have been started again on another, so the latest counts.
async fn find(api: &ApiState, lookup: Lookup) -> Option<Report> {
    let own = api.operations.report(&lookup);
    if own.as_ref().is_some_and(|own| !own.is_interrupted) {
        return own;
    }

    let query = serde_json::to_string(&lookup).expect("plain structs always encode");
    let replies = api.cluster.find_operation_elsewhere(query).await;
    let others = replies
        .iter()
        .filter_map(|json| serde_json::from_str::<Report>(json).ok());
    others
        .chain(own)
        .max_by_key(|report| (!report.is_interrupted, report.operation.started_at))
}

/// The operation with this id, if it is running or complete on any node.
pub(super) async fn find_uninterrupted(
    api: &ApiState,
    id: Uuid,
    namespace: &Namespace,
) -> Option<operations::Operation> {
    let report = find(api, lookup_of(id, namespace)).await?;
    if report.is_interrupted {
        None
    } else {
        Some(report.operation)
    }
}

fn not_found() -> ApiError {
    let message = "operation not found; only the node that accepted it keeps it, and that node may have stopped";
    ApiError::new(Code::OperationNotFound, message)
}
