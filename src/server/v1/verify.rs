//! `POST /v1/cluster/verify`: checks and compares the replicas of all groups.

use std::sync::Arc;

use axum::extract::State;
use axum::response::Response;
use hyper::{StatusCode, Uri};

use crate::ApiState;
use crate::compat::envelope::respond;
use crate::http::problem::{codes, problem};
use crate::openapi::{Answer, Call, Parameter};
use xcron_cluster::admin::verify::Verification;
use xcron_core::access::Scope;
use xcron_core::form::table::FieldKind;

pub(crate) static VERIFY: Call = Call {
    id: "verifyCluster",
    title: "Checks the rows of every replica, compares the replicas of each group, and repairs damaged ones",
    about: "Responds at once. Repeat the request with the `run` of the response until `pending` is 0.",
    parameters: &[Parameter::query(
        "run",
        FieldKind::Pattern("^[0-9a-f]{16}$"),
        "Continues this verification instead of starting one",
        "5f1c0e7a9b3d2468",
    )],
    answers: &[Answer::json::<Verification>(200, "The results so far")],
    problems: &[&[&codes::MALFORMED]],
    needs: Some(Scope::Operate),
    ..Call::post("/v1/cluster/verify")
};

pub(crate) async fn verify(State(api): State<Arc<ApiState>>, uri: Uri) -> Response {
    let mut query = url::form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes());
    let run = match query.find(|(name, _)| name == "run") {
        None => Some(api.entropy.next_u64()),
        Some((_, text)) => (u64::from_str_radix(&text, 16).ok()).filter(|run| format!("{run:016x}") == text),
    };
    let Some(run) = run else {
        return problem(
            &codes::MALFORMED,
            "`run` must be the `run` of an earlier response: 16 hex digits",
        );
    };
    let body = serde_json::to_vec(&api.cluster.verify(run).await);
    respond(StatusCode::OK, body.expect("plain structs always encode"))
}
