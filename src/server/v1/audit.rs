//! `GET /v1/audit`: shows the audit log of this node.

use axum::extract::State;
use axum::response::Response;
use hyper::StatusCode;
use schemars::JsonSchema;

use crate::Shared;
use crate::auth::audit::Entry;
use crate::compat::envelope::respond;
use crate::http::routes::Routes;
use crate::openapi::{Answer, Call};
use xcron_core::access::Scope;

static LIST: Call = Call {
    id: "audit",
    title: "Lists who has changed something through this node, or was refused, the newest first",
    about: "The last 1,000 that were done, and the last 1,000 that were refused; whoever has the most of them loses theirs first. The \
            files `audit.log` and `refused.log` in the data directory have more. Writes on tasks are recorded if `audit_writes` is set.",
    answers: &[Answer::json::<Listed<'_>>(200, "The entries")],
    needs: Some(Scope::Admin),
    ..Call::get("/v1/audit")
};

pub(crate) fn routes() -> Routes {
    Routes::default().on(&LIST, list)
}

#[derive(JsonSchema)]
#[schemars(rename = "Audit")]
#[expect(dead_code, reason = "the entries are written one by one")]
struct Listed<'a> {
    entries: Vec<Entry<'a>>,
    /// Entries since the start of the node that are not listed any more.
    omitted: u64,
}

/// `GET /v1/audit`.
async fn list(State(api): Shared) -> Response {
    respond(StatusCode::OK, api.audit.newest())
}
