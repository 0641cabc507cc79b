//! `GET /v1/fires`: the failed fires of all tasks, in the order in which they have ended. `redrive.rs` sends them again.

use std::time::Duration;

use axum::extract::{Request, State};
use axum::response::Response;
use hyper::StatusCode;
use schemars::JsonSchema;
use serde::Serialize;

use crate::ApiState;
use crate::compat::envelope::respond;
use crate::http::call::{namespace, timed_out, within};
use crate::http::context::Context;
use crate::http::error::ApiError;
use crate::openapi::{Answer, Call, LABEL, NAMESPACE, NEXT_PAGE, PAGE_SIZE, PAGE_TOKEN, Parameter, READS, TARGET};
use crate::v1::page_tokens::PageTokens;
use crate::v1::paging::{
    Incomplete, due_text, instant, label, link_next, malformed, page_size, parameters, read_due, target, unknown,
};
use crate::v1::{Shared, answer};
use xcron_cluster::router::{DueCursor, FailedFire};
use xcron_core::form::OutcomeForm;
use xcron_core::form::table::FieldKind;
use xcron_core::secondary_index::label as label_hash;
use xcron_core::target::Target;
use xcron_types::id::Namespace;
use xcron_types::limits::LIST_TASKS_DEFAULT;

pub(super) static FAILED: Call = Call {
    id: "listFailed",
    title: "Lists the failed fires of all tasks, in the order in which they have ended",
    parameters: &[
        Parameter::query(
            "verdict",
            FieldKind::Choice(|| vec!["failed"]),
            "There are no others here",
            "failed",
        ),
        Parameter::query(
            "since",
            FieldKind::Instant,
            "Failed at this instant or later",
            "2026-01-01T00:00:00Z",
        ),
        NAMESPACE,
        LABEL,
        TARGET,
        PAGE_SIZE,
        PAGE_TOKEN,
    ],
    answers: &[Answer::json::<Page<'_>>(200, "A page of fires").with_headers(&[NEXT_PAGE])],
    problems: &[READS],
    ..Call::get("/v1/fires")
};

/// Which failed fires are wanted. It is the same for all pages. Page tokens depend on its `Debug` form, so that is frozen.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Wanted {
    pub(super) namespace: Namespace,
    /// They have failed at this instant or later, in milliseconds since the Unix epoch.
    pub(super) since_ms: u64,
    /// The hashes of labels that the task has.
    pub(super) labels: Vec<u64>,
    pub(super) target: Option<Target>,
}

#[derive(Serialize, JsonSchema)]
#[schemars(rename = "FailedPage")]
struct Page<'a> {
    fires: Vec<FailedFields<'a>>,
    next_page_token: Option<&'a str>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    incomplete: Vec<Incomplete<'a>>,
}

#[derive(Serialize, JsonSchema)]
#[schemars(rename = "FailedFire")]
struct FailedFields<'a> {
    task: &'a str,
    namespace: &'a str,
    #[serde(flatten)]
    outcome: OutcomeForm,
}

impl Wanted {
    pub(super) fn add_label(&mut self, text: &str) -> Result<(), ApiError> {
        let (name, value) = label(text)?;
        self.labels.push(label_hash(&name, &value));
        Ok(())
    }

    pub(super) fn includes(&self, fire: &FailedFire) -> bool {
        self.namespace.as_str() == fire.task.namespace()
            && self.labels.iter().all(|label| fire.labels.contains(label))
            && self.target.is_none_or(|target| target == fire.target)
    }

    pub(super) fn tokens<'a>(&self, api: &'a ApiState) -> PageTokens<'a> {
        PageTokens::new(api, format!("fires {:x} {self:?}", api.cluster.id()))
    }
}

/// `GET /v1/fires`.
pub(super) async fn fires(State(api): Shared, request: Request) -> Response {
    let limit = Context::of(&request, api.entropy.as_ref()).limit;
    let query = request.uri().query().unwrap_or_default().to_owned();
    drop(request);
    answer(&api, &FAILED, page(&api, limit, &query)).await
}

async fn page(api: &ApiState, limit: Option<Duration>, query: &str) -> Result<Response, ApiError> {
    let (mut wanted, mut size, mut token) = (Wanted::default(), LIST_TASKS_DEFAULT, String::new());
    for (name, value) in parameters(query, &FAILED)? {
        match name.as_str() {
            "verdict" if value == "failed" => {}
            "verdict" => {
                return Err(malformed(format!(
                    "`verdict` is {value:?}: only \"failed\" fires are listed over all tasks; GET /v1/tasks/{{id}}/fires has all of one"
                )));
            }
            "namespace" => wanted.namespace = namespace(query)?,
            "since" => wanted.since_ms = instant(&name, &value)?,
            "label" => wanted.add_label(&value)?,
            "target" => wanted.target = Some(target(&namespace(query)?, &value)?),
            "page_size" => size = page_size(&value)?,
            "page_token" => token = value,
            other => return Err(unknown(other, &FAILED)),
        }
    }
    let tokens = wanted.tokens(api);
    let from = if token.is_empty() {
        DueCursor::at(wanted.since_ms)
    } else {
        tokens.read(&token, read_due)?
    };
    let found = within(limit, api.tasks.failures_of(&wanted.namespace, from, u64::MAX, size)).await;
    let found = found.ok_or_else(|| timed_out(limit, "the fires were not read", "try again"))?;
    let next = found.next.map(|next| tokens.token(&due_text(next)));
    let fires = found.fires.iter().filter(|fire| wanted.includes(fire));
    let page = Page {
        fires: fires.map(fields).collect(),
        next_page_token: next.as_deref(),
        incomplete: found.missing.iter().map(Incomplete::from).collect(),
    };
    let json = serde_json::to_vec(&page).expect("plain structs always encode");
    let mut response = respond(StatusCode::OK, json);
    if let Some(next) = &next {
        link_next(&mut response, "/v1/fires", query, next);
    }
    Ok(response)
}

fn fields(fire: &FailedFire) -> FailedFields<'_> {
    FailedFields {
        task: fire.task.id(),
        namespace: fire.task.namespace(),
        outcome: OutcomeForm::new(&fire.outcome, fire.task.key()),
    }
}
