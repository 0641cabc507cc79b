//! `/v1/operations`: shows the operations that this node has accepted, and cancels them.

use std::sync::Arc;

use axum::extract::rejection::PathRejection;
use axum::extract::{Path, State};
use axum::response::Response;
use hyper::{StatusCode, Uri};
use schemars::JsonSchema;
use serde::Serialize;
use uuid::Uuid;

use crate::ApiState;
use crate::compat::envelope::respond;
use crate::http::call::namespace;
use crate::http::error::ApiError;
use crate::http::problem::{codes, problem};
use crate::openapi::{Answer, Call, NAMESPACE, Parameter};
use crate::operations::{Operation, Status};
use crate::v1::answer;
use xcron_core::form::table::FieldKind;
use xcron_types::instant::rfc3339_ms;

type Id = Result<Path<String>, PathRejection>;

const ID: Parameter = Parameter::path("id", FieldKind::Text(36), "The id of the operation", UNKNOWN_ID);
/// No operation has it.
const UNKNOWN_ID: &str = "00000000-0000-4000-8000-000000000000";

pub(super) static LIST: Call = Call {
    id: "listOperations",
    title: "Lists the operations that this node has accepted, the newest first",
    parameters: &[NAMESPACE],
    answers: &[Answer::json::<Listed<'_>>(200, "The operations")],
    ..Call::get("/v1/operations")
};
pub(super) static SHOW: Call = Call {
    id: "getOperation",
    title: "Shows how far an operation is",
    parameters: &[ID, NAMESPACE],
    answers: &[Answer::json::<Shown<'_>>(200, "The operation")],
    problems: &[&[&codes::OPERATION_NOT_FOUND]],
    ..Call::get("/v1/operations/{id}")
};
pub(super) static CANCEL: Call = Call {
    id: "cancelOperation",
    title: "Cancels an operation",
    about: "What it has done stays done.",
    parameters: &[ID, NAMESPACE],
    answers: &[Answer::json::<Shown<'_>>(202, "It ends")],
    problems: &[&[&codes::OPERATION_NOT_FOUND]],
    ..Call::new("DELETE", "/v1/operations/{id}")
};

#[derive(JsonSchema)]
#[schemars(rename = "Operations")]
#[expect(dead_code, reason = "the operations are written one by one")]
struct Listed<'a> {
    operations: Vec<Shown<'a>>,
}

#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Operation")]
pub(super) struct Shown<'a> {
    id: String,
    action: &'a str,
    #[schemars(with = "serde_json::Value")]
    filter: &'a serde_json::value::RawValue,
    status: &'a str,
    started_at: String,
    ended_at: Option<String>,
    done: u64,
    refused: u64,
    errors: Vec<ShownError<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<&'a str>,
}

#[derive(Serialize, JsonSchema)]
struct ShownError<'a> {
    id: &'a str,
    code: &'a str,
    detail: &'a str,
}

/// An operation as JSON.
pub(super) fn json(operation: &Operation) -> Vec<u8> {
    let progress = operation.progress();
    let status = match progress.status {
        Status::Running => "running",
        Status::Done => "done",
        Status::Cancelled => "cancelled",
        Status::Failed => "failed",
    };
    let errors = progress.errors.iter().map(|error| ShownError {
        id: &error.id,
        code: &error.code,
        detail: &error.detail,
    });
    let shown = Shown {
        id: operation.id.to_string(),
        action: operation.action,
        filter: serde_json::from_str(&operation.filter).expect("it was read before"),
        status,
        started_at: rfc3339_ms(operation.started_ms),
        ended_at: progress.ended_ms.map(rfc3339_ms),
        done: progress.done,
        refused: progress.refused,
        errors: errors.collect(),
        reason: progress.reason.as_deref(),
    };
    serde_json::to_vec(&shown).expect("plain structs always encode")
}

/// `GET /v1/operations`: all operations of this node, the newest first.
pub(super) async fn list(State(api): State<Arc<ApiState>>, uri: Uri) -> Response {
    answer(&api, &LIST, async {
        let all = api.operations.all(&namespace(uri.query().unwrap_or_default())?);
        let all: Vec<Vec<u8>> = all.iter().map(|operation| json(operation)).collect();
        let body = [&br#"{"operations":["#[..], &all.join(&b","[..]), b"]}"].concat();
        Ok(respond(StatusCode::OK, body))
    })
    .await
}

/// `GET /v1/operations/{id}`.
pub(super) async fn show(State(api): State<Arc<ApiState>>, id: Id, uri: Uri) -> Response {
    answer(&api, &SHOW, async {
        let found = find(&api, id, &uri)?;
        Ok(found.map_or_else(unknown, |operation| respond(StatusCode::OK, json(&operation))))
    })
    .await
}

/// `DELETE /v1/operations/{id}`: cancels it. What it has done stays done.
pub(super) async fn cancel(State(api): State<Arc<ApiState>>, id: Id, uri: Uri) -> Response {
    answer(&api, &CANCEL, async {
        Ok(find(&api, id, &uri)?.map_or_else(unknown, |operation| {
            operation.cancel();
            respond(StatusCode::ACCEPTED, json(&operation))
        }))
    })
    .await
}

fn find(api: &ApiState, id: Id, uri: &Uri) -> Result<Option<Arc<Operation>>, ApiError> {
    let namespace = namespace(uri.query().unwrap_or_default())?;
    let id = id.ok().and_then(|Path(id)| Uuid::parse_str(&id).ok());
    Ok(id.and_then(|id| api.operations.get(id, &namespace)))
}

fn unknown() -> Response {
    let detail = "an operation lives on the node that accepted it, and ends with its process: ask that node, or send the bulk call \
                  again";
    problem(&codes::OPERATION_NOT_FOUND, detail)
}
