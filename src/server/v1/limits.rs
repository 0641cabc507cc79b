//! `GET /v1/limits`: the limits that a client of this node meets.

use axum::extract::{Request, State};
use axum::response::Response;
use hyper::StatusCode;
use schemars::JsonSchema;
use serde::Serialize;

use crate::Shared;
use crate::compat::envelope::respond;
use crate::http::routes::Routes;
use crate::openapi::{Answer, Call};
use xcron_types::limits::{
    BATCH_ITEM_BYTES_MAX, BATCH_REQUEST_BYTES_MAX, BODY_BYTES_MAX, LABELS_MAX, LIST_TASKS_MAX, REQUEST_BYTES_MAX,
};

static LIMITS: Call = Call {
    id: "limits",
    title: "Shows the limits of requests to this node",
    about: "An answer that refuses a request names the limit. Those of a namespace are at `/v1/namespaces/{name}`, those of callbacks at \
            `/v1/flows`.",
    answers: &[Answer::json::<RequestLimits>(200, "The limits")],
    needs: None,
    ..Call::get("/v1/limits")
};

pub(crate) fn routes() -> Routes {
    Routes::default().on(&LIMITS, limits)
}

#[derive(Serialize, JsonSchema)]
struct RequestLimits {
    /// Of one token, or of one address without a token. Null: no limit.
    requests_per_second: Option<u32>,
    request_bytes: usize,
    /// Of a batch as a JSON array. Lines of JSON have no such limit.
    batch_bytes: usize,
    batch_item_bytes: usize,
    callback_body_bytes: usize,
    labels: usize,
    page_size: usize,
}

async fn limits(State(api): Shared, _: Request) -> Response {
    let limits = RequestLimits {
        requests_per_second: Some(api.requests_per_second).filter(|limit| *limit > 0),
        request_bytes: REQUEST_BYTES_MAX,
        batch_bytes: BATCH_REQUEST_BYTES_MAX,
        batch_item_bytes: BATCH_ITEM_BYTES_MAX,
        callback_body_bytes: BODY_BYTES_MAX,
        labels: LABELS_MAX,
        page_size: LIST_TASKS_MAX,
    };
    respond(
        StatusCode::OK,
        serde_json::to_vec(&limits).expect("numbers always encode"),
    )
}
