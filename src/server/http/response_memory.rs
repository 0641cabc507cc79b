//! The step of every route that counts the memory of its request and its answer for the caller's namespace. `bodies.rs` has that memory.

use axum::extract::Request;
use axum::middleware::Next;
use axum::response::Response;
use uuid::Uuid;

use crate::http::context::Context;
use crate::http::error::ApiError;
use crate::http::health::is_monitoring;
use crate::http::shares::Tenant;
use crate::openapi::Call;

/// The calls that read many tasks or fires for one answer.
pub(crate) const COLLECTING_CALLS: [&str; 6] = ["listTasks", "listFailed", "listFires", "export", "bulk", "redrive"];

/// Runs the handler, unless there is no room for its answer. An error comes with the id of the request.
pub(crate) async fn within_share(call: &Call, mut request: Request, next: Next) -> Result<Response, (ApiError, Uuid)> {
    let tenant = Tenant::of(&request);
    // Health checks and revocations always get through. Only tests have no context.
    let is_free = call.method == "DELETE" || is_monitoring(call.path);
    let context = request.extensions_mut().get_mut::<Context>().filter(|_| !is_free);
    let Some(context) = context else {
        return Ok(next.run(request).await);
    };
    context.bodies.tenant = tenant;
    let (answers, limit, id) = (context.bodies.answers(), context.limit, context.id);
    let handler = next.run(request);
    let response = if COLLECTING_CALLS.contains(&call.id) {
        Box::pin(answers.collect(tenant, limit, handler)).await
    } else if call.method == "GET" || call.id == "queryTask" {
        answers.read(tenant, handler.await).await
    } else {
        answers.write(tenant, handler).await
    };
    response.map_err(|error| (error, id))
}
