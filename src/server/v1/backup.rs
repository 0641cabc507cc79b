//! `GET /v1/backup`: one group as it was at one position of its log, a part in each answer. Also the calls that record a finished
//! backup, and that end the hold on firing after a restore.
//!
//! `core/backup.rs` owns the bytes. `xcron backup create` is the client.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::response::Response;
use hyper::StatusCode;
use hyper::header::{CONTENT_TYPE, HeaderValue, LINK};
use schemars::JsonSchema;
use serde::Serialize;

use crate::ApiState;
use crate::compat::envelope::respond;
use crate::http::context::Context;
use crate::http::error::{ApiError, Kind};
use crate::http::problem;
use crate::http::problem::codes;
use crate::http::routes::Routes;
use crate::openapi::{Answer, Call, NEXT_PAGE, Parameter, READS};
use crate::v1::directory::edit;
use xcron_cluster::router::{BackupCursor, Failed, NotDone};
use xcron_core::access::Scope;
use xcron_core::directory::Edit;
use xcron_core::form::table::FieldKind;
use xcron_types::id::GroupId;
use xcron_types::instant::rfc3339_ms;

const BYTES: &str = "application/octet-stream";

static BACKUP: Call = Call {
    id: "backup",
    title: "Reads one group for a backup",
    about: "For `xcron backup create`. The header `Link` leads to the group's next part; it works once, within a minute.",
    parameters: &[
        Parameter::query(
            "group",
            FieldKind::Integer(0, 65_534),
            "Its number. The default is the directory",
            "0",
        ),
        Parameter::query(
            "cursor",
            FieldKind::Text(1_024),
            "From the header `Link` of the answer before",
            "",
        ),
    ],
    answers: &[Answer::text(BYTES, "A part").with_headers(&[NEXT_PAGE])],
    problems: &[READS],
    needs: Some(Scope::Admin),
    ..Call::get("/v1/backup")
};
static COMPLETE: Call = Call {
    id: "completeBackup",
    title: "Records that a backup was completed",
    about: "`xcron backup create` calls it last. The metric `xcron_last_backup_timestamp_seconds` shows the time.",
    answers: &[Answer::json::<BackupCompleted>(200, "It is recorded")],
    problems: &[&[&codes::UNKNOWN]],
    needs: Some(Scope::Admin),
    ..Call::post("/v1/backup/complete")
};
static RESUME_FIRING: Call = Call {
    id: "resumeFiring",
    title: "Ends the hold on firing after a restore or recovery",
    about: "Overdue tasks then fire as their `misfire` says. Without a hold it changes nothing.",
    answers: &[Answer::json::<FiringResumed>(200, "Firing is not held")],
    problems: &[&[&codes::UNKNOWN]],
    needs: Some(Scope::Operate),
    ..Call::post("/v1/cluster/resume-firing")
};

#[derive(Serialize, JsonSchema)]
struct BackupCompleted {
    completed_at: String,
}

#[derive(Serialize, JsonSchema)]
struct FiringResumed {
    firing_held: bool,
}

pub(crate) fn routes() -> Routes {
    Routes::default()
        .on(&BACKUP, part)
        .on(&COMPLETE, complete)
        .on(&RESUME_FIRING, resume_firing)
}

async fn complete(State(api): State<Arc<ApiState>>, request: Request) -> Response {
    let now_ms = api.clock.wall_ms();
    let completed_at = rfc3339_ms(now_ms);
    change(&api, request, Edit::backed_up(now_ms), BackupCompleted { completed_at }).await
}

async fn resume_firing(State(api): State<Arc<ApiState>>, request: Request) -> Response {
    change(
        &api,
        request,
        Edit::HoldFiring(None),
        FiringResumed { firing_held: false },
    )
    .await
}

/// Edits the directory, and responds with `done`.
async fn change(api: &ApiState, request: Request, wanted: Edit, done: impl Serialize) -> Response {
    let limit = Context::of(&request, api.entropy.as_ref()).limit;
    drop(request);
    match edit(api, limit, wanted, "it was not changed").await {
        Ok(()) => respond(
            StatusCode::OK,
            serde_json::to_vec(&done).expect("plain structs always encode"),
        ),
        Err(error) => problem::of(&error),
    }
}

async fn part(State(api): State<Arc<ApiState>>, request: Request) -> Response {
    let (start, (head, _)) = (api.clock.monotonic(), request.into_parts());
    let response = read(&api, head.uri.query().unwrap_or_default()).await;
    let response = response.unwrap_or_else(|error| problem::of(&error));
    let took = api.clock.monotonic().saturating_sub(start);
    api.metrics.answered(BACKUP.id, response.status().as_u16(), took);
    response
}

async fn read(api: &ApiState, query: &str) -> Result<Response, ApiError> {
    let wrong = |is_group| {
        let detail = if is_group {
            "`group` is no group of this cluster"
        } else {
            "`cursor` is not valid, or its node has lost it: begin the group again"
        };
        ApiError::new(Kind::Malformed, detail)
    };
    let (mut group, mut cursor) = (GroupId::DIRECTORY, None);
    for (name, value) in ::url::form_urlencoded::parse(query.as_bytes()) {
        if name == "group" {
            group = GroupId(value.parse().map_err(|_| wrong(true))?);
        } else {
            cursor = Some(BackupCursor::parse(&value).ok_or_else(|| wrong(false))?);
        }
    }
    let is_first = cursor.is_none();
    let page = api.tasks.backup(group, cursor).await.map_err(|failed| match failed {
        Failed::NotDone(NotDone::Unavailable(why)) => ApiError::new(Kind::Unavailable, why),
        _ => ApiError::new(Kind::Unavailable, "the group could not be read. Try again"),
    })?;
    let (part, next) = page.ok_or_else(|| wrong(is_first))?;
    let mut response = respond(StatusCode::OK, Vec::from(part));
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(BYTES));
    if let Some(next) = next {
        let link = format!("</v1/backup?cursor={}>; rel=\"next\"", next.text());
        headers.insert(LINK, HeaderValue::try_from(link).expect("base64"));
    }
    Ok(response)
}
