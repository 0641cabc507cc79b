//! `GET /v1/audit`: the audit log of this node.

use axum::extract::State;

use crate::Shared;
use crate::http::{ApiError, JsonBytes, Operation, Routes};
use xcron_types::audit::AuditLog;
use xcron_types::tokens::Scope;

#[inline]
pub(crate) fn routes() -> Routes {
    Routes::default().route(&LIST, list)
}

static LIST: Operation = Operation {
    id: "audit",
    summary: "List this node's audit log",
    description: "Returns the last 1,000 changes and the last 1,000 denied requests, newest first. The caller with the most entries \
                  loses them first. `audit.log` and `refused.log` in the data directory hold more. Writes to one-time tasks and the \
                  items of batches are recorded only if `audit_writes` is set.",
    scope: Some(Scope::Admin),
    ..Operation::get("/v1/audit")
};

async fn list(State(api): Shared) -> Result<JsonBytes<AuditLog>, ApiError> {
    Ok(JsonBytes::new(api.audit.newest()))
}
