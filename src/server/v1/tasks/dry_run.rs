//! `?dry_run=true`: checks a write as the leader of the task's Raft group would, and explains the resulting task.
//! Nothing is written.

use std::sync::Arc;
use std::time::Duration;

use crate::ApiState;
use crate::http::call::{random_key, read_if_exists, within};
use crate::http::search::{COMPLEX_SCHEDULE_ADVICE, offload_if_slow, with_step_limit};
use crate::http::{ApiError, Upserted, WithEtag};
use crate::v1::directory;
use crate::v1::explain::explanation;
use crate::v1::reads::{failed_read_error, read_task};
use crate::v1::tasks::inspect::rendered;
use crate::v1::tasks::responses::WriteResponse;
use crate::v1::writes::{distant_retry_note, error_wording};
use xcron_cluster::router::Failed;
use xcron_cluster::router::NotDone;
use xcron_core::directory::Directory;
use xcron_core::features::periods::effect;
use xcron_core::form;
use xcron_core::intent::{self, Condition, Intent, Rejection, rehearse_over};
use xcron_core::quota::Exceeded;
use xcron_core::release::Feature;
use xcron_core::task::{Definition, FireKey, Task, TaskState, TaskView};
use xcron_types::id::{Namespace, TaskId};
use xcron_types::language::Language;
use xcron_types::ledgers::LedgerPreview;
use xcron_types::v1::TaskDiff;

/// A write, with everything that the task's leader would read to decide on it.
pub(super) struct WriteSimulation {
    pub(super) request: intent::Request,
    pub(super) stored_task: Option<TaskView>,
    /// The remaining state of a deleted task with the same id.
    pub(super) deleted_task: Option<TaskState>,
    /// Supplies the calendars.
    pub(super) directory: Arc<Directory>,
}

impl WriteSimulation {
    /// Returns the task as the write would leave it, or `None` if there would be none. This evaluates the task's
    /// schedule, which can be slow.
    pub(super) fn run(&self) -> Result<Option<TaskView>, Rejection> {
        let before = (self.stored_task.clone(), self.deleted_task.clone());
        rehearse_over(&self.request, before, &self.directory, self.request.received_ms)
    }
}

/// Simulates a write, and describes the task that it would produce. `id` is `None` if the node would generate one.
/// `verb` is the verb for error messages, such as "created".
pub(super) async fn explain(
    api: &ApiState,
    timeout: Option<Duration>,
    namespace: &str,
    id: Option<TaskId>,
    intent: Intent,
    verb: &'static str,
) -> Result<WithEtag<Upserted<WriteResponse>>, ApiError> {
    let stored = match &id {
        Some(id) => read_if_exists(api, timeout, id).await?,
        None => None,
    };

    let now_ms = api.clock.wall_ms();
    let request = intent::Request {
        id: id.clone().unwrap_or_else(|| placeholder_id(namespace, now_ms)),
        key: random_key(api.entropy.as_ref()),
        received_ms: now_ms,
        intent,
    };

    let rejected = |rejection| error_wording(verb).error(Failed::Rejected(rejection));
    // Each check has two errors: the outer one if it could not be made, and the inner one if it rejects the write.
    if stored.is_none() {
        check_not_deleted(api, timeout, &request).await?.map_err(rejected)?;
    }
    check_parent_tasks(api, timeout, &request).await?.map_err(rejected)?;

    let directory = if may_need_calendar(&request.intent, stored.as_ref()) {
        directory::fresh(api, timeout).await?
    } else {
        Arc::default()
    };

    // A task with `period` continues the ledger (the record of processed periods) of a deleted task with the same id.
    let deleted = match &id {
        Some(id) if stored.is_none() && request.intent.period().is_some() => {
            let result = within(timeout, api.tasks.deleted_with_ledger(id.clone())).await;
            result.unwrap_or(Err(Failed::Unknown)).map_err(failed_read_error)?
        }
        _ => None,
    };

    let old_task = stored.as_ref().map(|view| view.task.clone());
    let simulation = WriteSimulation {
        request,
        stored_task: stored,
        deleted_task: deleted,
        directory: directory.clone(),
    };
    let simulate_write = move || with_step_limit(COMPLEX_SCHEDULE_ADVICE, || simulation.run());
    let view = offload_if_slow(api, namespace, simulate_write)
        .await?
        .map_err(rejected)?;
    let mut view = view.ok_or_else(|| rejected(Rejection::NotFound))?;

    let is_new_definition = old_task
        .as_ref()
        .is_none_or(|old| old.definition != view.task.definition);
    if is_new_definition {
        check_size(api, &view)
            .map_err(|exceeded| error_wording(verb).error(Failed::NotDone(NotDone::Quota(exceeded))))?;
    }
    directory.attach_calendar(namespace, &mut view.task.definition.bounds);
    describe(api, view, id.as_ref(), old_task).await
}

/// Stands in for the id that the node would generate.
fn placeholder_id(namespace: &str, now_ms: u64) -> TaskId {
    let namespace = Namespace::parse(namespace).unwrap_or_default();
    TaskId::generate(now_ms, [0; 10]).within(&namespace)
}

/// Returns the definition of a `PUT` that has `restart=true` but lacks `revive=true`, and `None` for any other write.
fn restart_without_revive(intent: &Intent) -> Option<&Definition> {
    match intent.bare() {
        Intent::Arm(definition, _, arming) if !arming.revives => Some(definition),
        _ => None,
    }
}

/// Rejects a `PUT` that restarts a timer if its id is still reserved by a deleted task, unless it may revive that task.
/// The outer error means that the check itself failed.
async fn check_not_deleted(
    api: &ApiState,
    timeout: Option<Duration>,
    request: &intent::Request,
) -> Result<Result<(), Rejection>, ApiError> {
    let Some(definition) = restart_without_revive(&request.intent) else {
        return Ok(Ok(()));
    };

    // A read cannot distinguish a deleted id from an unused one, but the rejection of a write can. This write changes
    // nothing, because it requires revision 0, which no task has.
    let probe = intent::Request {
        intent: Intent::Put(definition.clone(), Condition::Revision(0)),
        ..request.clone()
    };

    match within(timeout, api.tasks.write(probe)).await {
        Some(Err(Failed::Rejected(reserved @ Rejection::Reserved { .. }))) => Ok(Err(reserved)),
        Some(Ok(_) | Err(Failed::Rejected(_))) => Ok(Ok(())),
        Some(Err(failed)) => Err(failed_read_error(failed)),
        None => Err(failed_read_error(Failed::Unknown)),
    }
}

/// Builds the response to a dry run. `view` is the task as the write would leave it, and `old` is the stored task.
async fn describe(
    api: &ApiState,
    view: TaskView,
    id: Option<&TaskId>,
    old: Option<Task>,
) -> Result<WithEtag<Upserted<WriteResponse>>, ApiError> {
    let now_ms = api.clock.wall_ms();
    let opening_sentences = Vec::new();
    let explained = explanation(api, &view, id, opening_sentences, Language::English).await?;
    let mut body = WriteResponse {
        id: explained.id,
        text: Some(explained.text),
        next: Some(explained.next),
        notes: explained.notes,
        ..WriteResponse::default()
    };

    let is_edited = old.as_ref().is_some_and(|old| old.revision != view.state.revision);
    let write_changed_task = old.is_none() || is_edited;
    let preview = effect_on_periods(api, &view, write_changed_task).await?;
    body.periods = preview.periods;
    body.notes.extend(preview.notes);
    if is_edited {
        body.notes.extend(edit_notes(api, &view));
        body.notes.extend(distant_retry_note(&view.task, &view.state, now_ms));
    }

    body.diff = old.and_then(|old| diff(&old, &view.task));
    if view.task.definition.callback.is_template() {
        let next_run = FireKey::scheduled(view.state.next_due_ms.unwrap_or(now_ms));
        body.request = Some(rendered(&view, next_run));
    }

    // Nothing was stored, and revision 0 omits the `ETag` header.
    Ok(WithEtag(0, Upserted { body, location: None }))
}

fn diff(old: &Task, new: &Task) -> Option<TaskDiff> {
    let changes = form::show::changes(&old.definition, &new.definition).ok()?;

    let mut diff = TaskDiff::default();
    diff.revision = old.revision;
    diff.changes = changes.into_iter().map(Into::into).collect();
    Some(diff)
}

/// Simulates a delete, and reports the periods (the days, weeks or months that runs process) that it would leave
/// unfinished.
pub(super) async fn delete(
    api: &ApiState,
    timeout: Option<Duration>,
    id: TaskId,
    condition: Condition,
) -> Result<LedgerPreview, ApiError> {
    let stored = read_task(api, timeout, id.clone()).await?;
    let directory = directory::fresh(api, timeout).await?;

    let now_ms = api.clock.wall_ms();
    let request = intent::Request {
        id: id.clone(),
        key: random_key(api.entropy.as_ref()),
        received_ms: now_ms,
        intent: Intent::Delete(condition),
    };

    let simulation = WriteSimulation {
        request,
        stored_task: Some(stored),
        deleted_task: None,
        directory,
    };
    let simulate_delete = move || match simulation.run() {
        Ok(Some(deleted)) => {
            let write_changed_task = true;
            Ok(effect::of_write(&deleted, write_changed_task, now_ms))
        }
        Ok(None) => Ok(LedgerPreview::default()),
        Err(rejection) => Err(error_wording("deleted").error(Failed::Rejected(rejection))),
    };
    offload_if_slow(api, id.namespace(), simulate_delete).await
}

/// Computes a write's effect on the task's periods with [`effect::of_write`], under the usual limits for schedule
/// searches.
pub(super) async fn effect_on_periods(
    api: &ApiState,
    view: &TaskView,
    write_changed_task: bool,
) -> Result<LedgerPreview, ApiError> {
    let task = view.clone();
    let now_ms = api.clock.wall_ms();
    let search = move || {
        with_step_limit(COMPLEX_SCHEDULE_ADVICE, || {
            effect::of_write(&task, write_changed_task, now_ms)
        })
    };
    offload_if_slow(api, view.task.id.namespace(), search).await
}

/// Validates the parent tasks that the write lists in `needs`. The outer error means that the check failed.
async fn check_parent_tasks(
    api: &ApiState,
    timeout: Option<Duration>,
    request: &intent::Request,
) -> Result<Result<(), Rejection>, ApiError> {
    match within(timeout, api.tasks.check_needs(request)).await {
        Some(Ok(())) => Ok(Ok(())),
        Some(Err(Failed::Rejected(rejection))) => Ok(Err(rejection)),
        Some(Err(failed)) => Err(failed_read_error(failed)),
        None => Err(failed_read_error(Failed::Unknown)),
    }
}

fn check_size(api: &ApiState, TaskView { task, .. }: &TaskView) -> Result<(), Exceeded> {
    let quota = api
        .directory
        .known()
        .and_then(|known| known.quota(task.id.namespace()).task_bytes);
    let bytes = xcron_core::stored::encode_task(task).len() as u64;

    match quota {
        Some(most) if bytes > u64::from(most) => Err(Exceeded::TaskBytes { bytes, most }),
        _ => Ok(()),
    }
}

fn may_need_calendar(intent: &Intent, stored: Option<&TaskView>) -> bool {
    let has_calendar = |definition: &Definition| definition.bounds.calendar.is_some();
    let (Intent::Create(new) | Intent::Put(new, _) | Intent::Arm(new, ..)) = intent.bare() else {
        return true;
    };
    has_calendar(new) || stored.is_some_and(|view| has_calendar(&view.task.definition))
}

fn edit_notes(api: &ApiState, TaskView { state, .. }: &TaskView) -> Vec<String> {
    if api.tasks.supports(Feature::Tracking) || (state.live.is_empty() && state.tracking.notes.is_empty()) {
        return state.tracking.notes.clone();
    }
    vec![
        "Until every node is upgraded, an edit gives open runs a new webhook-id, and a new schedule cancels them all."
            .to_owned(),
    ]
}
