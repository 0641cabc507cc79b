//! Reads and writes one task within the time limit of a request.

use std::borrow::Cow;
use std::pin::pin;
use std::time::Duration;

use crate::ApiState;
use crate::auth::audit::recurring;
use crate::auth::audit::trail::AuditedWrite;
use crate::http::error::{ApiError, ErrorWording, read_error};
use xcron_cluster::peer::BoxFuture;
use xcron_cluster::router::{CallResult, Consistency};
use xcron_core::intent::{self, Intent, Written};
use xcron_core::task::{Life, TaskState, TaskView};
use xcron_fire::throttle::ITEMS_PER_CREATE;
use xcron_runtime::entropy::Entropy;
use xcron_types::id::{DEFAULT, Namespace, TaskId};
use xcron_types::problem::Code;
use xcron_types::v1::Health;

pub(crate) use crate::http::context::within;

/// The error for a step that took longer than `limit`.
pub(crate) fn timed_out(limit: Option<Duration>, what: &str, retry: &str) -> ApiError {
    let within_ms = limit.unwrap_or_default().as_millis();
    ApiError::new(
        Code::Unknown,
        format!("{what}: timed out after {within_ms} ms; {retry}"),
    )
}

/// An idempotency key for a request without one.
pub(crate) fn random_key(entropy: &dyn Entropy) -> u128 {
    let mut key = [0; 16];
    entropy.fill(&mut key);
    // 0 stands for "no key".
    u128::from_be_bytes(key).max(1)
}

/// An id for a task whose client has not given one.
pub(crate) fn random_id(api: &ApiState, namespace: &Namespace) -> TaskId {
    let mut random = [0; 10];
    api.entropy.fill(&mut random);
    TaskId::generate(api.clock.wall_ms(), random).within(namespace)
}

/// Waits before so many items of a batch are created, if runs need the CPU.
pub(crate) async fn throttle_creates(api: &ApiState, namespace: &str, items: usize) {
    if let Some(wait) = throttling(api, namespace, items) {
        tokio::time::sleep(wait).await;
    }
}

fn throttling(api: &ApiState, namespace: &str, items: usize) -> Option<Duration> {
    let wait = api.pace.wait_in(namespace, items, api.clock.monotonic());
    // A timer cannot wait less than a millisecond. The time is not lost: later creates wait for it.
    if wait < Duration::from_millis(1) {
        return None;
    }

    api.metrics.give_way.add(wait);
    Some(wait)
}

/// Waits for `pause`, but leaves half of the request's time limit for its work.
pub(crate) async fn slowed_down(limit: Option<Duration>, pause: impl Future<Output = ()>) {
    within(limit.map(|limit| limit / 2), pause).await;
}

/// Sends a write to its group. `key` is the client's idempotency key.
pub(crate) fn write(
    api: &ApiState,
    limit: Option<Duration>,
    key: Option<u128>,
    id: TaskId,
    intent: Intent,
    words: &ErrorWording,
) -> impl Future<Output = Result<Written, ApiError>> {
    write_with(api, limit, key, id, intent, words, |request| api.tasks.write(request))
}

/// Like [`write()`], but `send` takes the request to its group.
pub(crate) async fn write_with<'a>(
    api: &ApiState,
    limit: Option<Duration>,
    key: Option<u128>,
    id: TaskId,
    intent: Intent,
    words: &ErrorWording,
    send: impl FnOnce(intent::Request) -> BoxFuture<'a, CallResult<Written>>,
) -> Result<Written, ApiError> {
    api.busy_threads.keep_in_step().await;

    let mut revision_before = None;
    if recurring::is_watched() && recurring::is_about_recurring_task(api, limit, &id, &intent).await {
        recurring::note(&id);
        revision_before = Box::pin(recurring::revision_before_put(api, limit, &id, &intent)).await;
    }

    let begun = AuditedWrite::begin(&id);
    let created_in = is_create(&intent).then(|| match id.namespace() {
        DEFAULT => Cow::Borrowed(DEFAULT),
        other => Cow::Owned(other.to_owned()),
    });
    let request = intent::Request {
        id,
        key: key.unwrap_or_else(|| random_key(api.entropy.as_ref())),
        received_ms: api.clock.wall_ms(),
        intent,
    };
    let write = async {
        if matches!(request.intent, Intent::Create(_))
            && let Some(wait) = throttling(api, request.id.namespace(), ITEMS_PER_CREATE)
        {
            Box::pin(slowed_down(limit, tokio::time::sleep(wait))).await;
        }
        send(request).await
    };
    let written = within(limit, pin!(write)).await;
    let written = written.ok_or_else(|| {
        let what = format!("the task may or may not have been {}", words.done);
        timed_out(limit, &what, &words.if_unknown)
    })?;
    let written = written.map_err(|failed| words.error(failed));
    if let (Err(error), Some(namespace)) = (&written, created_in) {
        let clients = &api.risk_monitor.clients;
        clients.note_refused_create(&namespace, &error.code, api.clock.wall_ms());
    }
    if let Ok(written) = &written
        && !written.is_new
        && revision_before == Some(written.revision)
    {
        recurring::forget();
    }
    begun.end(written)
}

fn is_create(intent: &Intent) -> bool {
    matches!(intent.bare(), Intent::Create(_) | Intent::Put(..) | Intent::Arm(..))
}

/// How the task ended, if it has finished.
pub(crate) fn final_health(state: &TaskState) -> Option<Health> {
    (state.life == Life::Finished).then(|| state.health())
}

/// Reads the [`final_health`] of a task that a create has found to exist already.
///
/// A failed read fails the create, which is safe to repeat. A plain success would suggest that the task is going to run.
pub(crate) async fn read_final_health(
    api: &ApiState,
    limit: Option<Duration>,
    id: &TaskId,
) -> Result<Option<Health>, ApiError> {
    if let Some(Ok(Some(state))) = within(limit, api.tasks.stored_state(id.clone())).await {
        return Ok(final_health(&state));
    }

    let message = format!(
        "the task {} already exists, but its status could not be read. It is safe to retry with that id",
        id.id()
    );
    Err(ApiError::new(Code::Unknown, message))
}

/// Reads a task. `id_field` is the name of the id in the error text.
pub(crate) async fn show(
    api: &ApiState,
    limit: Option<Duration>,
    id: TaskId,
    consistency: Consistency,
    id_field: &str,
) -> Result<TaskView, ApiError> {
    let view = within(limit, api.tasks.read(id, consistency)).await;
    let view = view.ok_or_else(|| timed_out(limit, "the task was not read", "try again"))?;
    let mut view = view.map_err(|failed| read_error(failed, id_field))?;
    // The reply of another node has no calendar. Without it here too, a handler works alike on one node and on many.
    if let Some(used) = &mut view.task.definition.bounds.calendar {
        used.attached = None;
    }
    Ok(view)
}

/// Reads a task from its leader. Returns `None` if no task has this id.
pub(crate) async fn read_if_exists(
    api: &ApiState,
    limit: Option<Duration>,
    id: &TaskId,
) -> Result<Option<TaskView>, ApiError> {
    match show(api, limit, id.clone(), Consistency::Linearizable, "id").await {
        Ok(view) => Ok(Some(view)),
        Err(error) if error.code == Code::TaskNotFound => Ok(None),
        Err(error) => Err(error),
    }
}
