//! `POST /v1/tasks/{id}/import`: creates a task from its line in an export, with its pause and its unfinished runs.

use axum::extract::State;
use bytes::Bytes;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::Shared;
use crate::http::call::write;
use crate::http::{
    ApiError, Context, DEFINITIONS, Incoming, Input, Json, Operation, Path, PathParameter, Query, Signature, WRITES,
};
use crate::v1::tasks::checks::CallbackChecks;
use crate::v1::writes::error_wording;
use xcron_core::export::{ImportRequest, LINE_BYTES_MAX};
use xcron_types::id::{Namespace, TaskId};
use xcron_types::json::RawJson;
use xcron_types::problem::Code;
use xcron_types::v1::{TaskRevision, TaskSpec};

pub(super) static IMPORT: Operation = Operation {
    id: "importTask",
    summary: "Import a task",
    description: "The body is the task's line from `GET /v1/export`. The task continues with its pause, its unfinished runs and \
                  its open failures, which keep their `webhook-id`. The request is safe to repeat.",
    problems: &[WRITES, DEFINITIONS, &[Code::IdTaken]],
    examples: &[
        r#"{"v":1,"task":{"schedule":{"at":"2100-01-01T08:00:00Z"},"callback":{"url":"http://127.0.0.1:9000/release"}},"state":{"life":"pending"}}"#,
    ],
    ..Operation::post("/v1/tasks/{id}/import")
};

/// A task's line in an export. Send it as it is.
#[derive(JsonSchema)]
#[expect(dead_code, reason = "it only describes the body, which the core parses")]
struct ExportedTask {
    /// The version of the format.
    v: u32,
    /// The definition.
    task: TaskSpec,
    /// The task's place in its schedule, and its pause.
    state: RawJson,
    /// The exact text of a JSON body with control characters.
    body: Option<String>,
    /// The schedule as it was written, and its progress.
    original: Option<RawJson>,
    /// The unfinished runs and open failures.
    runs: Option<String>,
}

/// The options of an import.
#[derive(Deserialize, JsonSchema)]
pub(super) struct ImportQuery {
    /// Send the overdue runs that the old cluster may have sent since the export. Defaults to `false`.
    #[schemars(example = true)]
    run_overdue: Option<bool>,
}

/// The id in the path. Unlike that of other routes, its example names a task that does not exist yet.
pub(super) struct NewId(TaskId);

impl PathParameter for NewId {
    const DESCRIPTION: &str = TaskId::DESCRIPTION;
    const EXAMPLE: &str = "order-4711";

    fn parse(text: String) -> Result<Self, ApiError> {
        <TaskId as PathParameter>::parse(text).map(Self)
    }
}

/// The body, which may be larger than a definition.
pub(super) struct Line(Bytes);

impl Input for Line {
    fn describe(signature: &mut Signature) {
        signature.body::<ExportedTask>(true);
    }

    async fn extract(request: &mut Incoming) -> Result<Self, ApiError> {
        Ok(Self(request.read_body(LINE_BYTES_MAX).await?))
    }
}

pub(super) async fn import(
    State(api): Shared,
    Context { timeout, .. }: Context,
    Path(NewId(id)): Path<NewId>,
    namespace: Namespace,
    Query(query): Query<ImportQuery>,
    checks: CallbackChecks,
    Line(line): Line,
) -> Result<Json<TaskRevision>, ApiError> {
    let id = id.within(&namespace);
    let runs_overdue = query.run_overdue == Some(true);
    let request = ImportRequest::read(&line, &id, runs_overdue, api.clock.wall_ms())?;
    // The body can be large, so free it before waiting for the write.
    drop(line);

    api.jobs.require_public_url_for_job(&request.definition)?;
    checks
        .check(&api, timeout, Some(&id), &request.definition.callback)
        .await?;

    let wording = error_wording("imported");
    let intent = request.into_intent();
    let written = Box::pin(write(&api, timeout, None, id.clone(), intent, &wording)).await?;
    Ok(Json(TaskRevision::new(id.id().to_owned(), written.revision)))
}
