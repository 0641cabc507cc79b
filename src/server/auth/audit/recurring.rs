//! Finds out whether a request writes to a recurring task. Such writes are audited even without `audit_writes`, because
//! they are rare, and one of them can stop a job for good.
//!
//! Only the write knows its task, so the gate runs the handler with a task-local flag, and builds the entry afterwards.
//! A batch or a bulk action outlives its handler, so it gets a [`RecurringTrail`] instead.

use std::cell::Cell;
use std::time::Duration;

use futures_util::future::join_all;
use hyper::StatusCode;

use crate::ApiState;
use crate::auth::audit::AuditedAction;
use crate::auth::audit::trail::Trail;
use crate::http::call::within;
use xcron_core::intent::{Intent, Request};
use xcron_core::task::Life;
use xcron_types::id::TaskId;

tokio::task_local! {
    static WRITTEN: Cell<Option<TaskId>>;
    static TRAIL: RecurringTrail;
}

/// Records the writes to recurring tasks among the many writes of one request.
#[derive(Clone)]
pub(crate) struct RecurringTrail(Trail);

impl RecurringTrail {
    /// Runs a handler, which can then find `trail` with [`Self::current`].
    pub(crate) async fn run_handler<T>(trail: Trail, handler: impl Future<Output = T>) -> T {
        trail.expect_no_entry();
        TRAIL.scope(Self(trail), handler).await
    }

    /// `None` if all writes of the request are audited anyway.
    pub(crate) fn current() -> Option<Self> {
        TRAIL.try_with(Self::clone).ok()
    }

    pub(crate) fn record(&self, action: &'static str, id: &TaskId, result: &str) {
        let audited = AuditedAction {
            action: Some(action),
            result: result.to_owned(),
            ..AuditedAction::unknown(Some(id))
        };
        self.0.record(StatusCode::OK.as_u16(), &audited);
    }
}

/// Returns the indexes of the requests that write to recurring tasks, in no particular order. Where this node cannot
/// tell, it asks the task's leader, and waits up to `timeout`.
pub(crate) async fn among(api: &ApiState, timeout: Option<Duration>, requests: &[Request]) -> Vec<usize> {
    let mut recurring = Vec::new();
    let mut lookups = Vec::new();
    for (index, Request { id, intent, .. }) in requests.iter().enumerate() {
        match is_known_as_recurring(api, id, intent) {
            Some(true) => recurring.push(index),
            Some(false) => {}
            None => lookups.push(async move { is_stored_as_recurring(api, timeout, id).await.then_some(index) }),
        }
    }

    recurring.extend(join_all(lookups).await.into_iter().flatten());
    recurring
}

/// Runs a handler, and returns its response with the recurring task that it has tried to write, if any.
pub(crate) async fn run_and_detect_write<T>(handler: impl Future<Output = T>) -> (T, Option<TaskId>) {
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

/// Takes back a [`note`], because the write has changed nothing.
pub(crate) fn forget() {
    WRITTEN.with(|written| written.set(None));
}

/// The revision of the recurring task that a `PUT` is about to replace. If the task keeps it, nothing has changed.
///
/// The SDKs put their tasks every minute, and those entries would push out the real changes.
pub(crate) async fn revision_before_put(
    api: &ApiState,
    timeout: Option<Duration>,
    id: &TaskId,
    intent: &Intent,
) -> Option<u32> {
    let is_put = matches!(intent.bare(), Intent::Put(..) | Intent::Arm(..));
    if !is_put || api.tasks.is_recurring_here(id) == Some(false) {
        return None;
    }

    let stored = within(timeout.map(|timeout| timeout / 4), api.tasks.stored_state(id.clone())).await;
    let state = stored?.ok()??;
    (state.life == Life::Pending).then_some(state.revision)
}

/// Whether the task is recurring before or after the write. Asks the leader only if this node's replica cannot tell, and
/// the write brings no definition of its own.
pub(crate) async fn is_about_recurring_task(
    api: &ApiState,
    timeout: Option<Duration>,
    id: &TaskId,
    intent: &Intent,
) -> bool {
    match is_known_as_recurring(api, id, intent) {
        Some(is_recurring) => is_recurring,
        None => is_stored_as_recurring(api, timeout.map(|timeout| timeout / 4), id).await,
    }
}

/// `None` if only the leader knows.
fn is_known_as_recurring(api: &ApiState, id: &TaskId, intent: &Intent) -> Option<bool> {
    match intent.bare() {
        Intent::Create(definition) => Some(definition.schedule.is_periodic()),
        Intent::Put(definition, _) | Intent::Arm(definition, ..) => {
            Some(definition.schedule.is_periodic() || api.tasks.is_recurring_here(id) == Some(true))
        }
        _ if api.tasks.may_lag_behind_create(id) => None,
        _ => api.tasks.is_recurring_here(id),
    }
}

async fn is_stored_as_recurring(api: &ApiState, timeout: Option<Duration>, id: &TaskId) -> bool {
    let stored = Box::pin(within(timeout, api.tasks.stored_state(id.clone()))).await;
    matches!(stored, Some(Ok(Some(state))) if state.is_recurring())
}
