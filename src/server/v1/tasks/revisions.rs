//! The edits that a recurring task remembers, and the rollback to an earlier revision.

use std::time::Duration;

use axum::extract::State;

use crate::http::call::{timed_out, within};
use crate::http::{
    ApiError, Context, DEFINITIONS, IfMatch, Json, JsonBytes, Operation, READS, TaskInPath, WRITES, WithEtag,
};
use crate::v1::reads::{failed_read_error, read_task};
use crate::v1::tasks::checks::CallbackChecks;
use crate::v1::tasks::responses::WriteResponse;
use crate::v1::tasks::{CONDITIONS, EditOptions, apply_edit};
use crate::v1::writes::bind_key_to_request;
use crate::{ApiState, Shared};
use xcron_core::intent::{Arming, Intent};
use xcron_core::task::TaskView;
use xcron_core::task::revisions::Revisions;
use xcron_types::id::TaskId;
use xcron_types::json::{self, malformed};
use xcron_types::problem::Code;
use xcron_types::revisions::{RevisionList, RollbackRequest};

pub(super) static LIST: Operation = Operation {
    id: "listRevisions",
    summary: "List a task's edits",
    description: "A recurring task remembers its last 20 edits: who, when, the note, and what changed. Secrets are `***`.",
    problems: &[READS, &[Code::TaskNotFound]],
    ..Operation::get("/v1/tasks/{id}/revisions")
};

pub(super) async fn list(
    State(api): Shared,
    Context { timeout, .. }: Context,
    TaskInPath(id): TaskInPath,
) -> Result<Json<RevisionList>, ApiError> {
    let (revisions, view) = read(&api, timeout, &id).await?;
    Ok(Json(revisions.list(&view.task)))
}

pub(super) static ROLLBACK: Operation = Operation {
    id: "rollbackTask",
    summary: "Put an earlier revision back",
    description: "This is an edit like any other, and makes a new revision. Secrets keep their present values.",
    problems: &[WRITES, DEFINITIONS, CONDITIONS, &[Code::Finished, Code::AlreadySent]],
    examples: &[r#"{"revision":1}"#],
    ..Operation::post("/v1/tasks/{id}/rollback")
};

pub(super) async fn rollback(
    State(api): Shared,
    IfMatch(condition): IfMatch,
    mut options: EditOptions,
    checks: CallbackChecks,
    body: JsonBytes<RollbackRequest>,
    TaskInPath(id): TaskInPath,
) -> Result<WithEtag<Json<WriteResponse>>, ApiError> {
    let number = json::parse::<RollbackRequest>(&body.bytes)?.revision;
    let key = bind_key_to_request(options.write.idempotency_key, "ROLLBACK", condition, &body.bytes);
    options.write.idempotency_key = key;
    options.editor.rollback_to = Some(number);

    let timeout = options.write.timeout;
    let (revisions, view) = read(&api, timeout, &id).await?;
    // The first request may have pushed its own revision out of the record.
    if let Some(earlier) = key.and_then(|key| view.state.answer_to(key)) {
        let response = WriteResponse {
            id: Some(id.id().to_owned()),
            revision: Some(earlier.revision),
            ..WriteResponse::default()
        };
        return Ok(WithEtag(earlier.revision, Json(response)));
    }

    let rollback = revisions.rollback(number, &view.task)?;
    if rollback.is_unchanged && rollback.keeps_newer_secret {
        let message = format!(
            "`revision` {number} differs from the task only in secrets, which revisions do not keep: set them with an update"
        );
        return Err(malformed(message).into());
    }
    api.jobs.require_public_url_for_job(&rollback.definition)?;
    checks
        .check(&api, timeout, Some(&id), &rollback.definition.callback)
        .await?;

    let revives = false;
    let intent = Intent::Arm(rollback.definition, condition, Arming::keeping_run(revives));
    let WithEtag(revision, mut response) = apply_edit(&api, options, id, intent).await?;

    if rollback.keeps_newer_secret {
        let note = format!("A secret has changed since revision {number}, and keeps its present value.");
        response.body.notes.push(note);
    }
    Ok(WithEtag(revision, Json(response.body)))
}

/// Reads the record before the task, so that the task is at least as new.
async fn read(api: &ApiState, timeout: Option<Duration>, id: &TaskId) -> Result<(Revisions, TaskView), ApiError> {
    let revisions = within(timeout, api.tasks.revisions(id.clone())).await;
    let revisions = revisions.ok_or_else(|| timed_out(timeout, "could not read the revisions", "retry"))?;
    let revisions = revisions.map_err(failed_read_error)?;
    Ok((revisions, read_task(api, timeout, id.clone()).await?))
}
