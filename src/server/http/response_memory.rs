//! The middleware that charges the memory of a request and its response to the caller's namespace. `bodies.rs` does the
//! accounting.

use axum::response::Response;

use crate::http::error::ApiError;
use crate::http::input::Incoming;
use crate::http::operation::{Operation, is_monitoring};
use crate::http::shares::Tenant;

/// The operations that read many tasks or runs for one response.
pub(crate) const COLLECTING_CALLS: [&str; 11] = [
    "listTasks",
    "countTasks",
    "listFailed",
    "listRuns",
    "getStats",
    "listFires",
    "export",
    "bulk",
    "redrive",
    "resolveFires",
    "retryRuns",
];

/// Runs the handler, and charges its response to the share of response memory that `tenant` (usually the caller's
/// namespace) may use. Returns an error if that share is used up.
pub(crate) async fn within_share<Fut: Future<Output = Response>>(
    operation: &Operation,
    tenant: Tenant,
    mut request: Incoming,
    handler: impl FnOnce(Incoming) -> Fut,
) -> Result<Response, ApiError> {
    // Exempt monitoring and deletes, so that health checks and token revocations always get through.
    if operation.method == "DELETE" || is_monitoring(operation.path) {
        return Ok(handler(request).await);
    }

    request.context.bodies.tenant = tenant;
    let response_memory = request.context.bodies.answers();
    let timeout = request.context.limit;
    let handler = handler(request);

    if COLLECTING_CALLS.contains(&operation.id) {
        Box::pin(response_memory.collect(tenant, timeout, handler)).await
    } else if operation.method == "GET" {
        response_memory.read(tenant, handler.await).await
    } else {
        response_memory.write(tenant, handler).await
    }
}
