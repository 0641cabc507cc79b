//! `?dry_run=true`: checks a write as the leader of the task's Raft group would, and explains the resulting task.
//! Nothing is written.

use std::sync::Arc;
use std::time::Duration;

use crate::ApiState;
use crate::http::call::{final_health, random_key, read_if_exists, within};
use crate::http::search::{COMPLEX_SCHEDULE_ADVICE, offload_if_slow, with_step_limit};
use crate::http::{ApiError, Upserted, WithEtag};
use crate::v1::directory;
use crate::v1::explain::explanation;
use crate::v1::reads::{failed_read_error, read_task};
use crate::v1::tasks::NO_ETAG;
use crate::v1::tasks::inspect::render_request;
use crate::v1::tasks::responses::WriteResponse;
use crate::v1::writes::{distant_retry_note, error_wording};
use xcron_cluster::router::Failed;
use xcron_cluster::router::NotDone;
use xcron_core::directory::Directory;
use xcron_core::features::periods::effect;
use xcron_core::form;
use xcron_core::intent::{self, Condition, Intent, Rejection, rehearse_over};
use xcron_core::quota::Exceeded;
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
    /// Sets up a write to a task that exists, so that no earlier, deleted task with its id plays a part.
    #[inline]
    fn on_existing_task(request: intent::Request, stored: TaskView, directory: Arc<Directory>) -> Self {
        Self {
            request,
            stored_task: Some(stored),
            deleted_task: None,
            directory,
        }
    }

    /// Returns the task as the write would leave it, or `None` if there would be none. This evaluates the task's
    /// schedule, which can be slow.
    fn run(&self) -> Result<Option<TaskView>, Rejection> {
        let before = (self.stored_task.clone(), self.deleted_task.clone());
        rehearse_over(&self.request, before, &self.directory, self.request.received_ms)
    }

    /// Like [`Self::run`], but fails if the schedule takes too many steps to evaluate, and turns a rejection into an
    /// API error. `verb` is the verb for that error, such as "created".
    #[inline]
    pub(super) fn run_with_step_limit(&self, verb: &'static str) -> Result<Option<TaskView>, ApiError> {
        let outcome = with_step_limit(COMPLEX_SCHEDULE_ADVICE, || self.run())?;
        outcome.map_err(|rejection| rejection_error(verb, rejection))
    }

    /// Runs a simulated delete, and reports the periods that it would leave unfinished.
    #[inline]
    fn preview_periods_after_delete(&self) -> Result<LedgerPreview, ApiError> {
        match self.run() {
            // A deleted task leaves its state behind, which records its periods.
            Ok(Some(deleted)) => {
                let is_task_changed = true;
                Ok(effect::of_write(&deleted, is_task_changed, self.request.received_ms))
            }
            // If nothing is left of the task, there are no periods to report.
            Ok(None) => Ok(LedgerPreview::default()),
            Err(rejection) => Err(rejection_error("deleted", rejection)),
        }
    }
}

/// Builds the request for a simulated write. Its idempotency key is random, so it never counts as a retry.
#[inline]
pub(super) fn simulated_request(api: &ApiState, id: TaskId, intent: Intent, now_ms: u64) -> intent::Request {
    intent::Request {
        id,
        key: random_key(api.entropy.as_ref()),
        received_ms: now_ms,
        intent,
    }
}

/// Returns the error with which a real write would report `rejection`. `verb` completes "the task was not ...".
#[inline]
fn rejection_error(verb: &'static str, rejection: Rejection) -> ApiError {
    error_wording(verb).error(Failed::Rejected(rejection))
}

/// Simulates a write, and describes the task that it would produce. `id` is `None` if the node would generate one.
/// `verb` is the verb for error messages, such as "created".
pub(super) async fn simulate_write(
    api: &ApiState,
    timeout: Option<Duration>,
    namespace: &str,
    id: Option<TaskId>,
    intent: Intent,
    verb: &'static str,
) -> Result<WithEtag<Upserted<WriteResponse>>, ApiError> {
    let simulation = prepare_simulation(api, timeout, namespace, id.as_ref(), intent, verb).await?;
    let before = simulation.stored_task.clone();
    let directory = simulation.directory.clone();

    let result = offload_if_slow(api, namespace, move || simulation.run_with_step_limit(verb)).await?;
    // The simulation returns `None` if no task exists after the write.
    let mut after = result.ok_or_else(|| rejection_error(verb, Rejection::NotFound))?;

    let has_new_definition = before
        .as_ref()
        .is_none_or(|old| old.task.definition != after.task.definition);
    if has_new_definition {
        check_size_quota(api, &after, verb)?;
    }

    // The task's `bounds` only name its calendar. Listing the next runs needs the calendar's dates, so copy them from
    // the directory, which holds the cluster's settings.
    directory.attach_calendar(namespace, &mut after.task.definition.bounds);
    build_response(api, after, id.as_ref(), before).await
}

/// Reads everything that the task's leader would need to decide on a write. `id` is `None` if the node would generate
/// one.
///
/// The simulation itself reads nothing, so the checks that need further reads happen here. `verb` is the verb for their
/// error messages.
async fn prepare_simulation(
    api: &ApiState,
    timeout: Option<Duration>,
    namespace: &str,
    id: Option<&TaskId>,
    intent: Intent,
    verb: &'static str,
) -> Result<WriteSimulation, ApiError> {
    let stored_task = match id {
        Some(id) => read_if_exists(api, timeout, id).await?,
        None => None,
    };
    let is_new_task = stored_task.is_none();

    let now_ms = api.clock.wall_ms();
    let simulated_id = id.cloned().unwrap_or_else(|| placeholder_id(namespace, now_ms));
    let request = simulated_request(api, simulated_id, intent, now_ms);

    if is_new_task {
        check_id_not_reserved(api, timeout, &request, verb).await?;
    }
    check_parent_tasks(api, timeout, &request, verb).await?;

    // The simulation reads only calendars from the cluster's directory, so an empty one often suffices.
    let directory = if may_need_calendar(&request.intent, stored_task.as_ref()) {
        directory::load_directory(api, timeout).await?
    } else {
        Arc::default()
    };

    // A task with a `period` keeps a ledger of the days, weeks or months that it has processed. A new task inherits the
    // ledger of a deleted task with the same id.
    let may_inherit_periods = is_new_task && request.intent.period().is_some();
    let deleted_task = match id {
        Some(id) if may_inherit_periods => read_deleted_with_ledger(api, timeout, id).await?,
        _ => None,
    };

    Ok(WriteSimulation {
        request,
        stored_task,
        deleted_task,
        directory,
    })
}

/// Reads the state of the deleted task with this id, if it has left a ledger of its periods.
async fn read_deleted_with_ledger(
    api: &ApiState,
    timeout: Option<Duration>,
    id: &TaskId,
) -> Result<Option<TaskState>, ApiError> {
    match within(timeout, api.tasks.deleted_with_ledger(id.clone())).await {
        Some(result) => result.map_err(failed_read_error),
        None => Err(failed_read_error(Failed::Unknown)),
    }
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

/// Fails if a `PUT` with `restart=true` uses the id of a recently deleted task. `verb` is the verb for the error.
///
/// Such an id stays reserved for a while, so that a late restart cannot bring a deleted timer back by accident. The
/// client can override that with `revive=true`.
async fn check_id_not_reserved(
    api: &ApiState,
    timeout: Option<Duration>,
    request: &intent::Request,
    verb: &'static str,
) -> Result<(), ApiError> {
    let Some(definition) = restart_without_revive(&request.intent) else {
        return Ok(());
    };

    // A read cannot distinguish a reserved id from an unused one, but the rejection of a write can: the leader checks
    // the reservation before the revision. This write changes nothing, because it requires revision 0, which no task
    // has.
    let probe = intent::Request {
        intent: Intent::Put(definition.clone(), Condition::Revision(0)),
        ..request.clone()
    };
    let Some(reply) = within(timeout, api.tasks.write(probe)).await else {
        return Err(failed_read_error(Failed::Unknown));
    };

    match reply {
        Err(Failed::Rejected(reserved @ Rejection::Reserved { .. })) => Err(rejection_error(verb, reserved)),
        // Any other decision of the leader means that the id is not reserved.
        Ok(_) | Err(Failed::Rejected(_)) => Ok(()),
        // The leader could not be asked.
        Err(failed) => Err(failed_read_error(failed)),
    }
}

/// Builds the response to a dry run. `view` is the task as the write would leave it, and `old` is the stored task.
/// `id` is `None` if the node would generate one.
async fn build_response(
    api: &ApiState,
    view: TaskView,
    id: Option<&TaskId>,
    old: Option<TaskView>,
) -> Result<WithEtag<Upserted<WriteResponse>>, ApiError> {
    let now_ms = api.clock.wall_ms();

    // Describe the task in words, and list its next runs.
    let opening_sentences = Vec::new();
    let explained = explanation(api, &view, id, opening_sentences, Language::English).await?;
    let mut body = WriteResponse {
        id: explained.id,
        text: Some(explained.text),
        next: Some(explained.next),
        notes: explained.notes,
        ..WriteResponse::default()
    };

    // A write that changes nothing keeps the revision.
    let is_edited = old.as_ref().is_some_and(|old| old.task.revision != view.state.revision);
    let is_task_changed = old.is_none() || is_edited;
    if !is_task_changed {
        body.finished = final_health(&view.state);
    }

    // Add the effects on the task's unfinished runs, and on its periods: the days, weeks or months that runs process.
    let preview = effect_on_periods(api, &view, is_task_changed).await?;
    body.periods = preview.periods;
    body.notes.extend(preview.notes);
    if is_edited && let Some(old) = &old {
        body.notes.extend(view.state.tracking.notes.clone());
        body.notes.extend(distant_retry_note(&view.task, &view.state, now_ms));
        body.notes.extend(form::side_effects::of_task(old, &view));
    }

    body.diff = old.and_then(|old| diff(&old.task, &view.task));

    // If the callback has placeholders, show the values that they would have in the next run.
    if view.task.definition.callback.is_template() {
        let next_run = FireKey::scheduled(view.state.next_due_ms.unwrap_or(now_ms));
        body.request = Some(render_request(&view, next_run));
    }

    // Nothing was stored, so the response has no `ETag` or `Location` header.
    Ok(WithEtag(NO_ETAG, Upserted { body, location: None }))
}

fn diff(old: &Task, new: &Task) -> Option<TaskDiff> {
    let changes = form::show::changes(&old.definition, &new.definition).ok()?;

    let mut diff = TaskDiff::default();
    diff.revision = old.revision;
    diff.changes = changes;
    Some(diff)
}

/// Simulates a delete, and reports the periods (the days, weeks or months that runs process) that it would leave
/// unfinished.
pub(super) async fn simulate_delete(
    api: &ApiState,
    timeout: Option<Duration>,
    id: TaskId,
    condition: Condition,
) -> Result<LedgerPreview, ApiError> {
    let stored = read_task(api, timeout, id.clone()).await?;
    let directory = directory::load_directory(api, timeout).await?;

    let request = simulated_request(api, id.clone(), Intent::Delete(condition), api.clock.wall_ms());
    let simulation = WriteSimulation::on_existing_task(request, stored, directory);

    // Finding the periods evaluates the task's schedule, which can be slow.
    offload_if_slow(api, id.namespace(), move || simulation.preview_periods_after_delete()).await
}

/// Computes a write's effect on the task's periods with [`effect::of_write`], under the usual limits for schedule
/// searches.
pub(super) async fn effect_on_periods(
    api: &ApiState,
    view: &TaskView,
    is_task_changed: bool,
) -> Result<LedgerPreview, ApiError> {
    let task = view.clone();
    let now_ms = api.clock.wall_ms();
    let search = move || {
        with_step_limit(COMPLEX_SCHEDULE_ADVICE, || {
            effect::of_write(&task, is_task_changed, now_ms)
        })
    };
    offload_if_slow(api, view.task.id.namespace(), search).await
}

/// Validates the parent tasks that the write lists in `needs`. `verb` is the verb for the error message.
async fn check_parent_tasks(
    api: &ApiState,
    timeout: Option<Duration>,
    request: &intent::Request,
    verb: &'static str,
) -> Result<(), ApiError> {
    match within(timeout, api.tasks.check_needs(request)).await {
        Some(Ok(())) => Ok(()),
        Some(Err(Failed::Rejected(rejection))) => Err(rejection_error(verb, rejection)),
        Some(Err(failed)) => Err(failed_read_error(failed)),
        None => Err(failed_read_error(Failed::Unknown)),
    }
}

/// Fails if the stored task would be larger than its namespace's quota allows. `verb` says in the error what was not
/// done, such as "created".
fn check_size_quota(api: &ApiState, TaskView { task, .. }: &TaskView, verb: &'static str) -> Result<(), ApiError> {
    // No quota applies until this node has loaded the directory, which holds the cluster's settings.
    let quota = api
        .directory
        .known()
        .and_then(|known| known.quota(task.id.namespace()).task_bytes);
    let bytes = xcron_core::stored::encode_task(task).len() as u64;

    match quota {
        Some(most) if bytes > u64::from(most) => {
            // Return the same error as the real write would.
            let exceeded = NotDone::Quota(Exceeded::TaskBytes { bytes, most });
            Err(error_wording(verb).error(Failed::NotDone(exceeded)))
        }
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
