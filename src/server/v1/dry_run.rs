//! `?dry_run=true`: checks a write as its leader would, and answers with what would become of the task. Nothing is written.

use std::time::Duration;

use axum::extract::Request;
use axum::response::Response;
use schemars::JsonSchema;

use crate::ApiState;
use crate::http::call::{random_key, timed_out, within};
use crate::http::error::{ApiError, Words, read_error};
use crate::http::search::{bounded, searched};
use crate::openapi::{Call, Parameter};
use crate::v1::explain::{Explanation, explained};
use crate::v1::paging::{malformed, parameters};
use crate::v1::task::Written;
use xcron_cluster::router::{Consistency, Failed};
use xcron_core::form::table::FieldKind;
use xcron_core::intent::{self, Intent, Rejection, rehearse};
use xcron_types::id::TaskId;
use xcron_types::language::Language;

pub(super) const DRY_RUN: Parameter = Parameter::query(
    "dry_run",
    FieldKind::Boolean,
    "With `true` the request is only checked. The answer tells in words what the task would do, and when",
    "true",
);

/// The answer to a write that may be a dry run.
#[derive(JsonSchema)]
#[serde(untagged)]
#[expect(dead_code, reason = "describes the answers, which are written by others")]
pub(super) enum WrittenOrExplained<'a> {
    Written(Written<'a>),
    DryRun(Explanation<'a>),
}

/// Whether the request is a dry run. Any other parameter is an error, because a misspelt one would write.
pub(super) fn is_dry_run(request: &Request, call: &Call) -> Result<bool, ApiError> {
    let parameters = parameters(request.uri().query().unwrap_or_default(), call)?;
    let given = parameters.iter().find(|(name, _)| name == DRY_RUN.field.name);
    match given.map(|(_, value)| value.as_str()) {
        None | Some("false") => Ok(false),
        Some("true") => Ok(true),
        Some(other) => Err(malformed(format!("`dry_run` is {other:?}: give \"true\" or \"false\""))),
    }
}

/// The answer to a dry run. `id` is `None` if the node would make one.
pub(super) async fn answer(
    api: &ApiState,
    limit: Option<Duration>,
    namespace: &str,
    id: Option<TaskId>,
    intent: Intent,
    words: &Words,
) -> Result<Response, ApiError> {
    let stored = match &id {
        Some(id) => {
            let read = within(limit, api.tasks.read(id.clone(), Consistency::Linearizable)).await;
            match read.ok_or_else(|| timed_out(limit, "the task was not read", "try again"))? {
                Ok(view) => Some(view),
                Err(Failed::Rejected(Rejection::NotFound)) => None,
                Err(failed) => return Err(read_error(failed, "id")),
            }
        }
        None => None,
    };
    let now_ms = api.clock.wall_ms();
    let request = intent::Request {
        id: id.clone().unwrap_or_else(|| TaskId::generate(now_ms, [0; 10])),
        key: random_key(api.entropy.as_ref()),
        received_ms: now_ms,
        intent,
    };
    let rejected = |rejection| words.error(Failed::Rejected(rejection));
    let search = move || bounded("exclude less", || rehearse(&request, stored.clone(), now_ms));
    let view = searched(api, namespace, search).await?.map_err(rejected)?;
    let view = view.ok_or_else(|| rejected(Rejection::NotFound))?;
    explained(api, &view, id.as_ref().map(TaskId::id), Vec::new(), Language::English).await
}
