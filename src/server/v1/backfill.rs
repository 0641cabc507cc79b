//! `POST /v1/tasks/{id}/backfill`: fires the due times of a span of the past once more, some at a time.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::response::Response;
use hyper::StatusCode;
use schemars::JsonSchema;
use serde::Serialize;

use crate::ApiState;
use crate::http::body::WholeBody;
use crate::http::call::{read, show, write};
use crate::http::context::Context;
use crate::http::error::{ApiError, Kind, Words};
use crate::http::problem::codes;
use crate::http::search::searched;
use crate::openapi::{Answer, BODIES, Body, Call, IDEMPOTENCY_KEY, NAMESPACE, REVISION, TASK_ID, WRITES};
use crate::v1::{Success, TaskInPath, answer, headers, words};
use xcron_cluster::router::Consistency;
use xcron_core::form::fields::Fields;
use xcron_core::form::invalid::{Invalid, malformed};
use xcron_core::form::table::{FieldKind, Form, FormField};
use xcron_core::intent::{Condition, Intent, dues_to_backfill};
use xcron_types::instant::rfc3339_ms;
use xcron_types::limits::REPLAYS_MAX;

const SPAN: Form = Form::new(
    "Span",
    &[
        FormField::required("from", FieldKind::Instant, "The due times from this instant on"),
        FormField::required("to", FieldKind::Instant, "and before this one"),
    ],
);

pub(super) static BACKFILL: Call = Call {
    id: "backfill",
    title: "Fires the due times of a span of the past once more",
    about: "If there are more than one call takes, `next_from` is the `from` of the next call.",
    parameters: &[TASK_ID, NAMESPACE, IDEMPOTENCY_KEY],
    body: Some(Body::new(
        &SPAN,
        &[r#"{"from":"2026-02-01T00:00:00Z","to":"2026-02-02T00:00:00Z"}"#],
    )),
    answers: &[Answer::json::<Filled<'_>>(200, "They are queued").with_headers(&[REVISION])],
    problems: &[BODIES, WRITES, &[&codes::TASK_NOT_FOUND, &codes::BAD_SCHEDULE]],
    ..Call::post("/v1/tasks/{id}/backfill")
};

#[derive(Serialize, JsonSchema)]
struct Filled<'a> {
    id: &'a str,
    revision: u32,
    /// Number of due times that are fired once more.
    fires: usize,
    /// The `from` of the next call; `None` if these were all.
    next_from: Option<String>,
}

/// `POST /v1/tasks/{id}/backfill`.
pub(super) async fn backfill(State(api): State<Arc<ApiState>>, id: TaskInPath, request: Request) -> Response {
    let context = Context::of(&request, api.entropy.as_ref());
    let limit = context.limit;
    answer(&api, &BACKFILL, async {
        headers::refuse_conditions(request.headers())?;
        let key = headers::idempotency_key(request.headers())?;
        let WholeBody {
            bytes,
            reservation: _reservation,
        } = read(request, &context).await?;
        let id = id.0?;
        let key = headers::request_key(key, "backfill", Condition::None, &bytes);
        let (from_ms, to_ms) = span(&bytes)?;
        let view = show(&api, limit, id.clone(), Consistency::Linearizable, "id").await?;
        if !view.task.definition.schedule.is_periodic() {
            return Err(ApiError::new(
                Kind::BadSchedule,
                "a one-shot has no due times to repeat: POST /run fires it once more",
            ));
        }
        let to_ms = to_ms.min(api.clock.wall_ms());
        let (task, mut revision) = (view.task, view.state.revision);
        let search =
            move || dues_to_backfill(&task, from_ms, to_ms).map_err(|why| ApiError::new(Kind::BadSchedule, why));
        let dues = searched(&api, id.namespace(), search).await?;
        let next_ms = dues.get(REPLAYS_MAX).copied();
        if !dues.is_empty() {
            let to_ms = next_ms.unwrap_or(to_ms);
            let words = Words {
                if_unknown: "Only a request that had an Idempotency-Key can be repeated safely".to_owned(),
                ..words("backfilled")
            };
            let intent = Intent::Backfill { from_ms, to_ms };
            revision = write(&api, limit, key, id.clone(), intent, &words).await?.revision;
        }
        let filled = Filled {
            id: id.id(),
            revision,
            fires: dues.len().min(REPLAYS_MAX),
            next_from: next_ms.map(rfc3339_ms),
        };
        Ok(Success {
            status: StatusCode::OK,
            revision,
            location: None,
            json: serde_json::to_vec(&filled).expect("plain structs always encode"),
        })
    })
    .await
}

fn span(bytes: &[u8]) -> Result<(u64, u64), Invalid> {
    let fields = Fields::of_request(bytes, &SPAN)?;
    match (fields.instant_ms("from")?, fields.instant_ms("to")?) {
        (Some(from_ms), Some(to_ms)) if from_ms < to_ms => Ok((from_ms, to_ms)),
        _ => Err(malformed(
            "`from` and `to` must be two instants, the earlier first: the due times from the first on and before the second are fired once more",
        )),
    }
}
