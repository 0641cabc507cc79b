//! `GET /v1/limits`: the limits on requests to this node.

use axum::extract::State;

use crate::Shared;
use crate::http::{ApiError, Json, Operation, Routes};
use xcron_types::cluster::RequestLimits;
use xcron_types::limits::{
    BATCH_ITEM_BYTES_MAX, BATCH_REQUEST_BYTES_MAX, BODY_BYTES_MAX, LABELS_MAX, LIST_TASKS_MAX, REQUEST_BYTES_MAX,
};

#[inline]
pub(crate) fn routes() -> Routes {
    Routes::default().route(&LIMITS, limits)
}

static LIMITS: Operation = Operation {
    id: "limits",
    summary: "Get this node's request limits",
    description: "A request that exceeds a limit gets an error that names it. For quotas, see `/v1/namespaces/{name}`; for limits on \
                  callbacks, `/v1/flows`.",
    ..Operation::public("/v1/limits")
};

async fn limits(State(api): Shared) -> Result<Json<RequestLimits>, ApiError> {
    Ok(Json(RequestLimits {
        requests_per_second: Some(api.requests_per_second).filter(|limit| *limit > 0),
        request_bytes: REQUEST_BYTES_MAX,
        batch_bytes: BATCH_REQUEST_BYTES_MAX,
        batch_item_bytes: BATCH_ITEM_BYTES_MAX,
        callback_body_bytes: BODY_BYTES_MAX,
        labels: LABELS_MAX,
        page_size: LIST_TASKS_MAX,
    }))
}
