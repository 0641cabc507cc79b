//! `GET /v1/tasks/{id}/fires`: the history of a task, newest first, with every attempt.

use std::time::Duration;

use axum::extract::{Request, State};
use axum::response::Response;
use hyper::StatusCode;
use schemars::JsonSchema;
use serde::Serialize;

use crate::ApiState;
use crate::compat::envelope::respond;
use crate::http::call::{timed_out, within};
use crate::http::context::Context;
use crate::http::error::{ApiError, read_error};
use crate::http::problem::codes;
use crate::openapi::{Answer, Call, NAMESPACE, NEXT_PAGE, PAGE_SIZE, PAGE_TOKEN, READS, TASK_ID};
use crate::v1::page_tokens::PageTokens;
use crate::v1::paging::{link_next, page_size, parameters, unknown};
use crate::v1::{Shared, TaskInPath, answer};
use xcron_cluster::router::EndedFire;
use xcron_core::form::OutcomeForm;
use xcron_core::task::AttemptRecord;
use xcron_types::id::{NodeHex, TaskKey};
use xcron_types::instant::rfc3339_ms;
use xcron_types::limits::LIST_TASKS_DEFAULT;

pub(super) static FIRES: Call = Call {
    id: "listFires",
    title: "Shows the past fires of a task with every attempt, the newest first",
    parameters: &[TASK_ID, NAMESPACE, PAGE_SIZE, PAGE_TOKEN],
    answers: &[Answer::json::<Page<'_>>(200, "A page of fires").with_headers(&[NEXT_PAGE])],
    problems: &[READS, &[&codes::TASK_NOT_FOUND]],
    ..Call::get("/v1/tasks/{id}/fires")
};

#[derive(Serialize, JsonSchema)]
#[schemars(rename = "FirePage")]
struct Page<'a> {
    fires: Vec<FireFields>,
    next_page_token: Option<&'a str>,
}

#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Fire")]
struct FireFields {
    #[serde(flatten)]
    outcome: OutcomeForm,
    /// The newest attempts, oldest first.
    log: Vec<AttemptFields>,
}

#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Attempt")]
struct AttemptFields {
    /// Its number in the fire, from 1.
    attempt: u16,
    started_at: String,
    took_ms: u64,
    reason: String,
    /// What was wrong with TLS, the proxy or the OAuth token, such as `certificate_expired`.
    #[serde(skip_serializing_if = "Option::is_none")]
    cause: Option<&'static str>,
    /// Whether a byte of it may have left the node.
    #[serde(rename = "sent")]
    is_sent: bool,
    node: String,
    /// The `xcron-generation` that it sent.
    generation: u64,
    /// The position in the log of the task's group at which its result was decided.
    log_index: u64,
}

/// `GET /v1/tasks/{id}/fires`.
pub(super) async fn fires(State(api): Shared, id: TaskInPath, request: Request) -> Response {
    let limit = Context::of(&request, api.entropy.as_ref()).limit;
    let query = request.uri().query().unwrap_or_default().to_owned();
    drop(request);
    answer(&api, &FIRES, page(&api, limit, id, &query)).await
}

async fn page(api: &ApiState, limit: Option<Duration>, id: TaskInPath, query: &str) -> Result<Response, ApiError> {
    let id = id.0?;
    let tokens = PageTokens::new(api, format!("{:x} {id}", api.cluster.id()));
    let (mut size, mut before) = (LIST_TASKS_DEFAULT, u64::MAX);
    for (name, value) in parameters(query, &FIRES)? {
        match name.as_str() {
            // It is a part of `id`.
            "namespace" => {}
            "page_size" => size = page_size(&value)?,
            "page_token" if value.is_empty() => {}
            "page_token" => before = tokens.read(&value, |before| before.parse().ok())?,
            other => return Err(unknown(other, &FIRES)),
        }
    }
    let found = within(limit, api.tasks.fires(id.clone(), before, size)).await;
    let found = found.ok_or_else(|| timed_out(limit, "the history was not read", "try again"))?;
    let found = found.map_err(|failed| read_error(failed, "id"))?;
    let token = found.next.map(|before| tokens.token(&before.to_string()));
    let page = Page {
        fires: found.fires.iter().map(|fire| fields(fire, id.key())).collect(),
        next_page_token: token.as_deref(),
    };
    let json = serde_json::to_vec(&page).expect("plain structs always encode");
    let mut response = respond(StatusCode::OK, json);
    if let Some(token) = &token {
        link_next(&mut response, &format!("/v1/tasks/{}/fires", id.id()), query, token);
    }
    Ok(response)
}

fn fields(fire: &EndedFire, task: TaskKey) -> FireFields {
    FireFields {
        outcome: OutcomeForm::new(&fire.outcome, task),
        log: fire.attempts.iter().map(attempt).collect(),
    }
}

fn attempt(attempt: &AttemptRecord) -> AttemptFields {
    AttemptFields {
        attempt: attempt.number,
        started_at: rfc3339_ms(attempt.at_ms.saturating_sub(attempt.took_ms)),
        took_ms: attempt.took_ms,
        reason: attempt.reason.name().into_owned(),
        cause: attempt.reason.cause(),
        is_sent: attempt.is_sent,
        node: NodeHex(attempt.node).to_string(),
        generation: attempt.generation,
        log_index: attempt.log_index,
    }
}
