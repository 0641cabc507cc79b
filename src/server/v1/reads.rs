//! Helpers for the routes that read tasks. Their errors call the task's id `id`, as the paths under `/v1` do.

use std::time::Duration;

use crate::ApiState;
use crate::http::call::show;
use crate::http::error::{ApiError, read_error};
use xcron_cluster::router::{Consistency, Failed};
use xcron_core::task::TaskView;
use xcron_types::id::TaskId;

const ID_FIELD: &str = "id";

/// Reads a task from its leader, so that the result includes every acknowledged write.
pub(super) fn read_task(
    api: &ApiState,
    timeout: Option<Duration>,
    id: TaskId,
) -> impl Future<Output = Result<TaskView, ApiError>> {
    show(api, timeout, id, Consistency::Linearizable, ID_FIELD)
}

/// Converts a failed read into an API error. A rejection is reported as a missing task.
pub(super) fn failed_read_error(failed: Failed) -> ApiError {
    read_error(failed, ID_FIELD)
}
