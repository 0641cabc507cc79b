//! Routes for inspecting a task before acting on it: the HTTP request of one of its runs, and whether its callback was
//! sent before its delete.

use axum::extract::State;
use xcron_cluster::router::Consistency;
use xcron_core::task::{BodyForm, FireKey, HIDDEN, TaskView, Trigger, secret};
use xcron_core::template;
use xcron_types::failures::RequestQuery;
use xcron_types::id::FireId;
use xcron_types::json::{Timestamp, must_be};
use xcron_types::limits::LIST_TASKS_MAX;
use xcron_types::problem::Code;
use xcron_types::tasks::TaskDeletion;
use xcron_types::v1::RenderedRequest;

use crate::Shared;
use crate::http::call::{show, timed_out, within};
use crate::http::error::read_error;
use crate::http::search::run_search;
use crate::http::{ApiError, Context, Json, Operation, Query, READS, TaskInPath};
use crate::v1::directory::fresh;

pub(super) static REQUEST: Operation = Operation {
    id: "getRequest",
    summary: "Show the request of a run",
    description: "The task's present callback, with the values that its placeholders have for this run, and without secrets. A \
                  redrive sends exactly this. `last_success` is known only for runs that are in progress or open failures.",
    problems: &[READS, &[Code::TaskNotFound, Code::NotFailed]],
    ..Operation::get("/v1/tasks/{id}/request")
};

pub(super) async fn request(
    State(api): Shared,
    Context { limit, .. }: Context,
    TaskInPath(id): TaskInPath,
    Query(query): Query<RequestQuery>,
) -> Result<Json<RenderedRequest>, ApiError> {
    let parse = |text: String| FireId::parse(&text).ok_or_else(|| must_be("fire_id", "32 hexadecimal digits"));
    let wanted = query.fire_id.map(parse).transpose()?;
    let mut view = show(&api, limit, id.clone(), Consistency::Linearizable, "id").await?;
    fresh(&api, limit)
        .await?
        .attach_calendar(id.namespace(), &mut view.task.definition.bounds);
    let (state, key) = (&view.state, id.key());
    let manual = FireKey {
        due_ms: api.clock.wall_ms(),
        trigger: Trigger::Manual,
        number: state.manual_fires.saturating_add(1),
    };
    let live = state.live.iter().map(|live| (state.run(live.fire), live.fire));
    let mut fire = wanted.map_or(Some(manual), |wanted| {
        let mut open = live.chain(state.all_failures().map(|failed| (failed.run(), failed.fire)));
        Some(open.find(|(run, _)| run.id(key) == wanted)?.1)
    });
    if fire.is_none() && !template::uses_last_success(&view.task.definition.callback) {
        let history = within(limit, api.tasks.fires(id.clone(), u64::MAX, LIST_TASKS_MAX)).await;
        let history = history.ok_or_else(|| timed_out(limit, "could not read the history", "retry"))?;
        let mut ended = history
            .map_err(|failed| read_error(failed, "id"))?
            .fires
            .into_iter()
            .map(|ended| ended.outcome);
        fire = ended
            .find(|ended| Some(ended.run().id(key)) == wanted)
            .map(|ended| ended.fire.again(ended.id_revision(), 0));
    }
    let fire = fire.ok_or_else(|| ApiError::new(Code::NotFailed, "the task does not know the values of this run"))?;
    run_search(&api, id.namespace(), move || Ok(rendered(&view, fire)))
        .await
        .map(Json)
}

pub(super) fn rendered(TaskView { task, state }: &TaskView, fire: FireKey) -> RenderedRequest {
    let stored = &task.definition.callback;
    let callback = if stored.is_template() {
        template::render(task, state, fire)
    } else {
        stored.clone()
    };
    let shown = |(name, value): &(String, String)| {
        (
            name.clone(),
            if callback.is_secret(name) { HIDDEN } else { value }.to_owned(),
        )
    };

    let mut request = RenderedRequest::default();
    request.url = secret::masked(&callback.url);
    request.headers = callback.headers.iter().map(shown).collect();
    request.body = (callback.form != BodyForm::Bytes).then(|| String::from_utf8_lossy(&callback.body).into_owned());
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
    Context { limit, .. }: Context,
    TaskInPath(id): TaskInPath,
) -> Result<Json<TaskDeletion>, ApiError> {
    let found = within(limit, api.tasks.deletion(id)).await;
    let found = found.ok_or_else(|| timed_out(limit, "could not read the task", "retry"))?;
    let found = found.map_err(|failed| read_error(failed, "id"))?;
    let (at_ms, fired) =
        found.ok_or_else(|| ApiError::new(Code::TaskNotFound, "no recently deleted task has this id"))?;
    Ok(Json(TaskDeletion::new(Timestamp::from_millis(at_ms), fired)))
}
