//! The middleware that charges the memory of a request and its response to the caller's namespace. `bodies.rs` does the
//! accounting.

use axum::response::Response;

use crate::http::error::ApiError;
use crate::http::input::Incoming;
use crate::http::operation::{Operation, is_monitoring};
use crate::http::shares::Tenant;

/// The operations that read many tasks or runs for one response.
pub(crate) const BULK_READ_OPERATIONS: [&str; 11] = [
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

/// Runs the handler within the limit on the memory that unsent responses may hold.
///
/// Each `tenant`, usually the caller's namespace, has a share of that memory. Returns an error if it is used up.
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

    // Charge the request's body to the same tenant.
    request.context.bodies.tenant = tenant;

    let response_memory = request.context.bodies.response_memory();
    let memory_wait_max = request.context.timeout;
    let response_future = handler(request);

    if BULK_READ_OPERATIONS.contains(&operation.id) {
        // Reading many tasks takes much memory before there is any response, so reserve the worst case first.
        Box::pin(response_memory.reserve_then_run(tenant, memory_wait_max, response_future)).await
    } else if operation.method == "GET" {
        // A read has no side effects, so it can still be refused once the size of its response is known.
        let response = response_future.await;
        response_memory.keep_if_fits(tenant, response).await
    } else {
        // A write cannot be undone, so it can be refused only before it runs.
        response_memory.run_unless_full(tenant, response_future).await
    }
}
