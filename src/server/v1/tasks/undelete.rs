//! `POST /v1/tasks/{id}/undelete`: undoes a delete, given the definition from a backup.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;

use crate::http::call::{within, write};
use crate::http::search::offload_if_slow;
use crate::http::{ApiError, Context, DEFINITIONS, Json, JsonBytes, Operation, Query, TaskInPath, WRITES};
use crate::v1::directory;
use crate::v1::reads::failed_read_error;
use crate::v1::tasks::checks::CallbackChecks;
use crate::v1::tasks::dry_run::{WriteSimulation, simulated_request};
use crate::v1::writes::error_wording;
use crate::{ApiState, Shared};
use xcron_cluster::router::Failed;
use xcron_core::directory::Directory;
use xcron_core::features::undelete::{check, was_deleted_in_bulk};
use xcron_core::form::read;
use xcron_core::intent::{self, Intent};
use xcron_core::task::{Definition, Life, TaskState};
use xcron_types::id::{Namespace, TaskId};
use xcron_types::imports::{UndeleteQuery, UndeleteResult, Undeleted};
use xcron_types::json::{Timestamp, must_be};
use xcron_types::problem::Code;
use xcron_types::tasks::WriteQuery;
use xcron_types::v1::TaskSpec;

pub(super) static UNDELETE: Operation = Operation {
    id: "undeleteTask",
    summary: "Undo the delete of a task",
    description: "For `xcron import --undelete`. The body is the exported definition, and the task continues from its state at the \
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
    Context { timeout, .. }: Context,
    TaskInPath(id): TaskInPath,
    Query(query): Query<UndeleteQuery>,
    Query(write_options): Query<WriteQuery>,
    checks: CallbackChecks,
    body: JsonBytes<TaskSpec>,
) -> Result<Json<Undeleted>, ApiError> {
    // A task id's namespace is already validated, so the default is never used.
    let namespace = Namespace::parse(id.namespace()).unwrap_or_default();
    let now_ms = api.clock.wall_ms();
    let (body_id, definition) = read::new_task(&body.bytes, &namespace, now_ms)?;
    // The body can be large, so free it before waiting for the reads and the write.
    drop(body);
    validate_request(&id, body_id.as_ref(), query.revision)?;

    let stored = read_state_and_delete_time(&api, timeout, &id).await?;
    let delete_to_undo = match check(&query, &definition, stored.state.as_ref(), stored.deleted_ms) {
        Ok(delete_to_undo) => delete_to_undo,
        Err(reason_to_leave_alone) => return Ok(Json(stored.response(reason_to_leave_alone))),
    };

    // Apply the same checks as for a new task: a long job needs a URL to report to, and the callback has size limits.
    // Its address is not checked, because the task was stored before.
    api.jobs.require_public_url_for_job(&definition)?;
    let task_to_replace = None;
    checks
        .check_size(&api, timeout, task_to_replace, &definition.callback)
        .await?;

    // The directory holds the cluster's settings, such as calendars, which the simulation below may need.
    let directory = read_directory_if_needed(&api, timeout, &definition).await?;
    let intent = Intent::Undelete(definition, delete_to_undo);

    // The real write does not return the state in which the task comes back, so the response comes from a simulation.
    let request = simulated_request(&api, id.clone(), intent.clone(), now_ms);
    let response = simulate_undelete(&api, id.namespace(), request, stored, directory).await?;

    if write_options.dry_run != Some(true) {
        let idempotency_key = None;
        let wording = error_wording("revived");
        Box::pin(write(&api, timeout, idempotency_key, id, intent, &wording)).await?;
    }
    Ok(Json(response))
}

/// Simulates the `request` that revives a deleted task, and returns the response that describes the revived task. Fails
/// if the write would be rejected, or if the schedule takes too many steps to evaluate.
async fn simulate_undelete(
    api: &ApiState,
    namespace: &str,
    request: intent::Request,
    stored: StoredState,
    directory: Arc<Directory>,
) -> Result<Undeleted, ApiError> {
    let mut response = stored.response(UndeleteResult::Revived);

    let simulation = WriteSimulation {
        request,
        stored_task: None,
        deleted_task: stored.state,
        directory,
    };
    let verb_in_errors = "revived";
    let simulate = move || simulation.run_with_step_limit(verb_in_errors);
    // `None` means that the simulation has left no task to describe, so the response gets no details of its state.
    if let Some(revived) = offload_if_slow(api, namespace, simulate).await? {
        add_revived_state(&mut response, &revived.state);
    }
    Ok(response)
}

/// Checks that the body does not name another task, and that the exported task's `revision` is plausible.
#[inline]
fn validate_request(path_id: &TaskId, body_id: Option<&TaskId>, revision: u32) -> Result<(), ApiError> {
    if body_id.is_some_and(|body_id| body_id != path_id) {
        return Err(must_be("id", "the id in the path").into());
    }
    // Accept only the lower half of the `u32` range, so that later edits can raise the revision without overflow.
    if !(1..=u32::MAX / 2).contains(&revision) {
        return Err(must_be("revision", "the revision of the exported task").into());
    }
    Ok(())
}

/// Reads the cluster's directory if the task uses one of the calendars in it. Otherwise returns an empty directory.
async fn read_directory_if_needed(
    api: &ApiState,
    timeout: Option<Duration>,
    definition: &Definition,
) -> Result<Arc<Directory>, ApiError> {
    if definition.bounds.calendar.is_none() {
        return Ok(Arc::default());
    }
    directory::load_directory(api, timeout).await
}

/// Adds the revived task's next due time, its pause, and its number of runs in doubt to the response.
#[inline]
fn add_revived_state(response: &mut Undeleted, state: &TaskState) {
    response.next_due_at = state.next_due_ms.map(Timestamp::from_millis);
    response.paused = state.pause.is_some();

    let failures = state.open_failures().iter();
    let doubtful = failures.filter(|failure| failure.outcome.is_in_doubt());
    response.in_doubt = doubtful.map(|failure| failure.runs).sum();
}

/// What the cluster has stored under a task id.
struct StoredState {
    /// The state of an existing or a deleted task. `None` if the cluster has neither.
    state: Option<TaskState>,
    /// When the task was deleted. `None` unless `state` is that of a deleted task.
    deleted_ms: Option<u64>,
}

impl StoredState {
    /// Builds a response with `result`, and with what is known about the delete.
    #[inline]
    fn response(&self, result: UndeleteResult) -> Undeleted {
        let mut response = Undeleted::new(result);
        response.deleted_at = self.deleted_ms.map(Timestamp::from_millis);
        response.bulk = self.state.as_ref().is_some_and(was_deleted_in_bulk);
        response
    }
}

/// Reads the state that is stored under `id`. If it is that of a deleted task, also reads the time of the delete.
async fn read_state_and_delete_time(
    api: &ApiState,
    timeout: Option<Duration>,
    id: &TaskId,
) -> Result<StoredState, ApiError> {
    let read = async {
        let state = api.tasks.stored_state(id.clone()).await?;
        let is_deleted = state.as_ref().is_some_and(|state| state.life == Life::Deleted);
        if !is_deleted {
            return Ok(StoredState {
                state,
                deleted_ms: None,
            });
        }

        let Some((at_ms, _)) = api.tasks.deletion(id.clone()).await? else {
            // The record expired, or the task was revived, between the two reads. This error asks the client to retry.
            return Err(Failed::Unknown);
        };
        Ok(StoredState {
            state,
            deleted_ms: Some(at_ms),
        })
    };

    match within(timeout, Box::pin(read)).await {
        Some(result) => result.map_err(failed_read_error),
        None => Err(failed_read_error(Failed::Unknown)),
    }
}
