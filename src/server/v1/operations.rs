//! `/v1/operations`: lists, gets and cancels the bulk operations of this node.

use std::sync::Arc;

use axum::extract::State;
use uuid::Uuid;

use crate::http::{Accepted, ApiError, Json, Operation, Path, PathParameter, Routes};
use crate::operations::Job;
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
    let job = find(&api, id, &namespace)?;
    let mut operation = job.snapshot();
    operation.notes = job.notes();
    Ok(Json(operation))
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
    let job = find(&api, id, &namespace)?;
    job.cancel();
    Ok(Accepted(job.snapshot()))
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

fn find(api: &ApiState, id: IdInPath, namespace: &Namespace) -> Result<Arc<Job>, ApiError> {
    let job = id.ok().and_then(|Path(id)| api.operations.get(id.0, namespace));
    job.ok_or_else(not_found)
}

fn not_found() -> ApiError {
    let message = "operation not found; an operation exists only on the node that accepted it, until that node stops";
    ApiError::new(Code::OperationNotFound, message)
}
