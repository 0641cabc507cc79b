//! Finds out whether a request writes to a recurring task. Such writes are audited even without `audit_writes`, because
//! they are rare, and one of them can stop a job for good.
//!
//! Only the write knows its task, so the gate runs the handler with a task-local flag, and builds the entry afterwards.

use std::cell::Cell;
use std::time::Duration;

use crate::ApiState;
use crate::http::call::within;
use xcron_core::intent::Intent;
use xcron_types::id::TaskId;

tokio::task_local! {
    static WRITTEN: Cell<Option<TaskId>>;
}

/// Runs a handler, and returns its response with the recurring task that it has tried to write, if any.
pub(crate) async fn watch<T>(handler: impl Future<Output = T>) -> (T, Option<TaskId>) {
    let watched = async {
        let response = handler.await;
        (response, WRITTEN.with(Cell::take))
    };
    WRITTEN.scope(Cell::new(None), watched).await
}

pub(crate) fn is_watched() -> bool {
    WRITTEN.try_with(|_| ()).is_ok()
}

pub(crate) fn note(id: &TaskId) {
    WRITTEN.with(|written| written.set(Some(id.clone())));
}

/// Whether the task is recurring before or after the write. Asks the leader only if this node has no replica, and the
/// write brings no definition of its own.
pub(crate) async fn is_about_recurring_task(
    api: &ApiState,
    limit: Option<Duration>,
    id: &TaskId,
    intent: &Intent,
) -> bool {
    match intent.bare() {
        Intent::Create(definition) => definition.schedule.is_periodic(),
        Intent::Put(definition, _) | Intent::Arm(definition, ..) => {
            definition.schedule.is_periodic() || api.tasks.is_recurring_here(id) == Some(true)
        }
        _ => {
            if let Some(is_recurring) = api.tasks.is_recurring_here(id) {
                return is_recurring;
            }
            let stored = Box::pin(within(limit, api.tasks.stored_state(id.clone()))).await;
            matches!(stored, Some(Ok(Some(state))) if state.is_recurring())
        }
    }
}
