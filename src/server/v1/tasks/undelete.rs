//! `POST /v1/tasks/{id}/undelete`: undoes a delete, given the definition from a backup.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;

use crate::http::call::{random_key, within, write};
use crate::http::search::{COMPLEX_SCHEDULE_ADVICE, offload_if_slow, with_step_limit};
use crate::http::{ApiError, Context, DEFINITIONS, Json, JsonBytes, Operation, Query, TaskInPath, WRITES};
use crate::v1::directory;
use crate::v1::reads::failed_read_error;
use crate::v1::tasks::dry_run::WriteSimulation;
use crate::v1::tasks::sizes::SizeLimits;
use crate::v1::writes::error_wording;
use crate::{ApiState, Shared};
use xcron_cluster::router::Failed;
use xcron_core::features::undelete::{check, was_deleted_in_bulk};
use xcron_core::form::read;
use xcron_core::intent::{self, Intent};
use xcron_core::task::{Life, TaskState, TaskView};
use xcron_types::id::{Namespace, TaskId};
use xcron_types::imports::{UndeleteQuery, UndeleteResult, Undeleted};
use xcron_types::json::{Timestamp, must_be};
use xcron_types::problem::Code;
use xcron_types::tasks::WriteQuery;
use xcron_types::v1::TaskSpec;

pub(super) static UNDELETE: Operation = Operation {
    id: "undeleteTask",
    summary: "Undo the delete of a task",
    description: "For `xcron import --revive`. The body is the exported definition, and the task continues from its state at the \
                  delete. Runs that may have been sent are in doubt, and are not sent again. An existing task is never changed, so \
                  the request is safe to repeat. Repeat it after `outdated`, which means that another write came in between.",
    problems: &[WRITES, DEFINITIONS, &[Code::Outdated]],
    examples: &[r#"{"schedule":{"at":"2100-01-01T08:00:00Z"},"callback":{"url":"http://127.0.0.1:9000/release"}}"#],
    ..Operation::post("/v1/tasks/{id}/undelete")
};

/// Brings a deleted task back. A delete discards the definition but keeps the state for a while, so the client sends
/// the definition from an export.
///
/// If the task must be left alone, for example because it exists, the response is still a success, and gives the
/// reason.
pub(super) async fn undelete(
    State(api): Shared,
    Context { limit: timeout, .. }: Context,
    TaskInPath(id): TaskInPath,
    Query(query): Query<UndeleteQuery>,
    Query(mode): Query<WriteQuery>,
    sizes: SizeLimits,
    body: JsonBytes<TaskSpec>,
) -> Result<Json<Undeleted>, ApiError> {
    let namespace = Namespace::parse(id.namespace()).unwrap_or_default();
    let now_ms = api.clock.wall_ms();
    let (body_id, definition) = read::new_task(&body.bytes, &namespace, now_ms)?;
    drop(body);

    if body_id.is_some_and(|body_id| body_id != id) {
        return Err(must_be("id", "the id in the path").into());
    }
    // Accept only the lower half of the `u32` range, so that later edits can raise the revision without overflow.
    if !(1..=u32::MAX / 2).contains(&query.revision) {
        return Err(must_be("revision", "the revision of the exported task").into());
    }

    let (stored_state, deleted_ms) = read_tombstone(&api, timeout, &id).await?;
    // Check that this delete may be undone with this definition. An `Err` is the reason to leave the task alone.
    let eligibility = check(&query, &definition, stored_state.as_ref(), deleted_ms);
    let mut response = Undeleted::new(eligibility.err().unwrap_or(UndeleteResult::Revived));
    response.deleted_at = deleted_ms.map(Timestamp::from_millis);
    response.bulk = stored_state.as_ref().is_some_and(was_deleted_in_bulk);
    let Ok(delete_to_undo) = eligibility else {
        return Ok(Json(response));
    };

    api.jobs.require_public_url_for_job(&definition)?;
    let existing_task = None;
    sizes.check(&api, timeout, existing_task, &definition.callback).await?;
    // The simulation needs the cluster's settings (the directory) only to look up the task's calendar.
    let directory = match definition.bounds.calendar {
        Some(_) => directory::fresh(&api, timeout).await?,
        None => Arc::default(),
    };

    // Simulate the write first, because only that shows the state in which the task comes back.
    let intent = Intent::Undelete(definition, delete_to_undo);
    let request = intent::Request {
        id: id.clone(),
        key: random_key(api.entropy.as_ref()),
        received_ms: now_ms,
        intent: intent.clone(),
    };
    let simulation = WriteSimulation {
        request,
        stored_task: None,
        deleted_task: stored_state,
        directory,
    };
    let simulate_write = move || with_step_limit(COMPLEX_SCHEDULE_ADVICE, || simulation.run());
    let revived = offload_if_slow(&api, id.namespace(), simulate_write).await?;

    let error_words = error_wording("revived");
    if let Some(TaskView { state, .. }) = revived.map_err(|rejection| error_words.error(Failed::Rejected(rejection)))? {
        response.next_due_at = state.next_due_ms.map(Timestamp::from_millis);
        response.paused = state.pause.is_some();
        let doubtful_runs = state.failed.iter().filter(|failed| failed.is_in_doubt());
        response.in_doubt = doubtful_runs.map(|failed| failed.count).sum();
    }

    if mode.dry_run != Some(true) {
        let idempotency_key = None;
        Box::pin(write(&api, timeout, idempotency_key, id, intent, &error_words)).await?;
    }
    Ok(Json(response))
}

/// Returns the stored state for `id`, if any. If that state is a tombstone (the record of a deleted task), also returns
/// the time of the delete.
async fn read_tombstone(
    api: &ApiState,
    timeout: Option<Duration>,
    id: &TaskId,
) -> Result<(Option<TaskState>, Option<u64>), ApiError> {
    let read = async {
        let state = api.tasks.stored_state(id.clone()).await?;
        if state.as_ref().is_none_or(|state| state.life != Life::Deleted) {
            return Ok((state, None));
        }

        // If no deletion is found, the tombstone expired or the task was revived between the two reads.
        // `Failed::Unknown` stands for an unknown result, here and after a timeout: the client is told to try again.
        let (at_ms, _) = api.tasks.deletion(id.clone()).await?.ok_or(Failed::Unknown)?;
        Ok((state, Some(at_ms)))
    };

    within(timeout, Box::pin(read))
        .await
        .unwrap_or(Err(Failed::Unknown))
        .map_err(failed_read_error)
}
