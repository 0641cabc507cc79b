//! Routes for inspecting a task before acting on it: the HTTP request of one of its runs, and whether its callback was
//! sent before its delete.

use std::time::Duration;

use axum::extract::State;
use xcron_core::task::{BodyForm, FireKey, HIDDEN, Outcome, TaskView, Trigger, secret};
use xcron_core::template;
use xcron_types::failures::RequestQuery;
use xcron_types::id::FireId;
use xcron_types::json::{Timestamp, must_be};
use xcron_types::limits::LIST_TASKS_MAX;
use xcron_types::problem::Code;
use xcron_types::tasks::TaskDeletion;
use xcron_types::v1::RenderedRequest;

use crate::http::call::{timed_out, within};
use crate::http::search::offload_if_slow;
use crate::http::{ApiError, Context, Json, Operation, Query, READS, TaskInPath};
use crate::v1::directory;
use crate::v1::reads::{failed_read_error, read_task};
use crate::{ApiState, Shared};

pub(super) static REQUEST: Operation = Operation {
    id: "getRequest",
    summary: "Show the request of a run",
    description: "The task's present callback, with the values that its placeholders have for this run, and without secrets. A \
                  retry sends exactly this. `last_success` is known only for runs that are in progress or open failures.",
    problems: &[READS, &[Code::TaskNotFound, Code::NotFailed]],
    ..Operation::get("/v1/tasks/{id}/request")
};

/// Shows the HTTP request that one run would send with the task's current callback. Nothing is sent.
pub(super) async fn request(
    State(api): Shared,
    Context { timeout, .. }: Context,
    TaskInPath(id): TaskInPath,
    Query(query): Query<RequestQuery>,
) -> Result<Json<RenderedRequest>, ApiError> {
    let parse_id = |text: String| FireId::parse(&text).ok_or_else(|| must_be("fire_id", "32 hexadecimal digits"));
    let requested_run = query.fire_id.map(parse_id).transpose()?;

    let mut view = read_task(&api, timeout, id.clone()).await?;
    // Placeholders can count business days, so they need the dates of the task's calendar.
    directory::load_directory(&api, timeout)
        .await?
        .attach_calendar(id.namespace(), &mut view.task.definition.bounds);

    let fire = match requested_run {
        Some(fire_id) => find_fire_key(&api, timeout, &view, fire_id).await?,
        // Without an id, show the request that "run now" would send.
        None => FireKey {
            due_ms: api.clock.wall_ms(),
            trigger: Trigger::Manual,
            number: view.state.manual_fires.saturating_add(1),
        },
    };

    let request = offload_if_slow(&api, id.namespace(), move || Ok(render_request(&view, fire))).await?;
    Ok(Json(request))
}

/// Finds the key (due time and trigger) with which to fill in the callback's placeholders for the run `fire_id`. "Fire"
/// is the internal word for a run.
///
/// The id is a hash and cannot be decoded. So this compares it with the ids of the task's unfinished runs, its
/// failures, and its recent history. A run from the history has finished, so it gets the key that its retry would have.
async fn find_fire_key(
    api: &ApiState,
    timeout: Option<Duration>,
    TaskView { task, state }: &TaskView,
    fire_id: FireId,
) -> Result<FireKey, ApiError> {
    let task_key = task.id.key();

    if let Some(live) = state
        .live
        .iter()
        .find(|live| state.run(live.fire).id(task_key) == fire_id)
    {
        return Ok(live.fire);
    }
    if let Some(failure) = state.open_failures().get_by_id(task_key, fire_id) {
        return Ok(failure.outcome.fire);
    }

    // The history does not record the value of the placeholder `last_success`, so a callback that uses it cannot be
    // filled in for a run from the history.
    if template::uses_last_success(&task.definition.callback) {
        return Err(unknown_run_error());
    }

    let start_at_newest = u64::MAX;
    let history = within(
        timeout,
        api.tasks.fires(task.id.clone(), start_at_newest, LIST_TASKS_MAX),
    )
    .await
    .ok_or_else(|| timed_out(timeout, "could not read the history", "retry"))?
    .map_err(failed_read_error)?;

    let mut outcomes = history.fires.into_iter().map(|run| run.outcome);
    let outcome = outcomes
        .find(|outcome| outcome.run().id(task_key) == fire_id)
        .ok_or_else(unknown_run_error)?;
    // Only a retry can send a finished run again, so show the request that its retry would make.
    Ok(key_of_retry(&outcome))
}

/// The key that a manual retry of a finished run would have. That retry is never queued, so it needs no real number.
fn key_of_retry(outcome: &Outcome) -> FireKey {
    let number = 0;
    outcome.fire.again(outcome.id_revision(), number)
}

/// The error has the same code as that for retrying an unknown run.
fn unknown_run_error() -> ApiError {
    ApiError::new(Code::NotFailed, "the task does not know the values of this run")
}

/// Returns the HTTP request of a run, with its placeholders filled in and its secrets masked.
pub(super) fn render_request(TaskView { task, state }: &TaskView, fire: FireKey) -> RenderedRequest {
    let stored = &task.definition.callback;
    let callback = if stored.is_template() {
        template::render(task, state, fire)
    } else {
        stored.clone()
    };
    let mask_header = |(name, value): &(String, String)| {
        let value = if callback.is_secret(name) { HIDDEN } else { value };
        (name.clone(), value.to_owned())
    };

    let mut request = RenderedRequest::default();
    request.url = secret::masked(&callback.url);
    request.headers = callback.headers.iter().map(mask_header).collect();
    // The response shows the body as text, so a binary body is left out.
    if fire.has_own_body() {
        request.body = state.own_body(fire).map(|body| body.json.clone());
    } else if callback.form != BodyForm::Bytes {
        request.body = Some(String::from_utf8_lossy(&callback.body).into_owned());
    }
    request
}

pub(super) static DELETION: Operation = Operation {
    id: "getDeletion",
    summary: "Show when a task was deleted",
    description: "And whether its callback came first. It is known until the task's id is free again.",
    problems: &[READS, &[Code::TaskNotFound]],
    ..Operation::get("/v1/tasks/{id}/deletion")
};

pub(super) async fn deletion(
    State(api): Shared,
    Context { timeout, .. }: Context,
    TaskInPath(id): TaskInPath,
) -> Result<Json<TaskDeletion>, ApiError> {
    let deletion = within(timeout, api.tasks.deletion(id)).await;
    let deletion = deletion.ok_or_else(|| timed_out(timeout, "could not read the task", "retry"))?;
    let deletion = deletion.map_err(failed_read_error)?;

    let (at_ms, fired) =
        deletion.ok_or_else(|| ApiError::new(Code::TaskNotFound, "no recently deleted task has this id"))?;
    Ok(Json(TaskDeletion::new(Timestamp::from_millis(at_ms), fired)))
}
