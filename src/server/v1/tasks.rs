//! `/v1/tasks`: create, get, replace, update and delete one task.

use std::time::Duration;

use arming::PutMode;
use axum::extract::State;
use checks::CallbackChecks;
use notes::{ResponseNotes, read_notes_on_runs};
use responses::{TaskDeleted, WriteResponse};

use crate::auth::url_visibility::UrlVisibility;
use crate::http::call::{self, random_id, random_key, write};
use crate::http::objections::Objections;
use crate::http::{
    ApiError, Conditions, Context, DEFINITIONS, IdempotencyKey, IfMatch, Incoming, Input, Json, JsonBytes, Operation,
    Query, QueryFirst, READS, Routes, Signature, TaskInPath, Upserted, WRITES, WithEtag,
};
use crate::v1::defaults::complete;
use crate::v1::editor::check_editor;
use crate::v1::replacement::Replacement;
use crate::v1::writes::{
    bind_key_to_request, error_wording, error_wording_with_advice, id_from_key, location, patched_schedule_notes,
    reword_if_id_taken,
};
use crate::{ApiState, Shared};
use xcron_core::form::defaults::Defaults;
use xcron_core::form::read;
use xcron_core::intent::{Condition, Intent, Written};
use xcron_core::task::revisions::Editor;
use xcron_types::failures::{DeleteQuery, EditQuery, OpenRuns};
use xcron_types::id::{Namespace, TaskId};
use xcron_types::problem::Code;
use xcron_types::tasks::{ReadQuery, UpdateQuery, WriteQuery};
use xcron_types::v1::{Health, TaskInfo, TaskPatch, TaskSpec};

mod arming;
mod checks;
mod dry_run;
mod import;
mod inspect;
mod notes;
mod previous;
mod responses;
mod revisions;
mod running;
mod undelete;
pub(super) mod view;

pub(super) fn routes() -> Routes {
    Routes::default()
        .route(&CREATE, create)
        .route(&GET, get)
        .route(&REPLACE, replace)
        .route(&UPDATE, update)
        .route(&DELETE, delete)
        .route(&inspect::REQUEST, inspect::request)
        .route(&inspect::DELETION, inspect::deletion)
        .route(&revisions::LIST, revisions::list)
        .route(&revisions::ROLLBACK, revisions::rollback)
        .route(&import::IMPORT, import::import)
        .route(&undelete::UNDELETE, undelete::undelete)
}

/// The error codes of a write with a precondition.
const CONDITIONS: &[Code] = &[Code::TaskNotFound, Code::Outdated, Code::Exists];

/// The revision for a response without an `ETag` header. No task has this revision.
const NO_ETAG: u32 = 0;

static CREATE: Operation = Operation {
    id: "postTask",
    summary: "Create a task",
    description: "With an `id` or an `Idempotency-Key`, the request is safe to retry: if the same task already exists, the \
                  response is 200 and no second task is created. If that task has finished, it does not run again, and \
                  `finished` says how it ended.",
    problems: &[WRITES, DEFINITIONS, &[Code::IdTaken]],
    examples: &[
        r#"{"schedule":{"after":"5s"},"callback":{"url":"http://127.0.0.1:9000/"}}"#,
        r#"{"id":"price-4711","schedule":{"at":"2100-01-01T08:00:00Z"},"callback":{"url":"http://127.0.0.1:9000/price","body":{"sku":4711}}}"#,
        r#"{"id":"invoices","name":"invoice run","labels":{"team":"billing"},"schedule":{"cron":"0 9 * * MON-FRI","timezone":"Europe/Berlin"},"callback":{"url":"https://billing.example/run","headers":{"x-api-key":"k"},"timeout":"30s"},"retry":{"max_attempts":4},"overlap":"queue_one"}"#,
    ],
    ..Operation::post("/v1/tasks")
};

/// Creates a task or, in a dry run, explains what it would do. The response has notes about likely mistakes.
async fn create(
    State(api): Shared,
    options: WriteOptions,
    checks: CallbackChecks,
    namespace: Namespace,
    body: JsonBytes<TaskSpec>,
) -> Result<WithEtag<Upserted<WriteResponse>>, ApiError> {
    let WriteOptions {
        timeout,
        idempotency_key,
        is_dry_run,
    } = options;
    let now_ms = api.clock.wall_ms();
    let (client_id, mut definition) = read::new_task(&body.bytes, &namespace, now_ms)?;
    let defaults = Defaults::of(&definition, &body.bytes, now_ms);
    // The body can be large, so free it before waiting for the write.
    drop(body);
    api.jobs.require_public_url_for_job(&definition)?;

    // If the client chose no id, derive one from its idempotency key, so that a retry finds the same task.
    let is_id_from_key = client_id.is_none() && idempotency_key.is_some();
    let stable_id = client_id.or_else(|| idempotency_key.map(|key| id_from_key(key, &namespace)));
    if let Some(defaults) = defaults {
        complete(&api, timeout, stable_id.as_ref(), &mut definition, defaults).await?;
    }
    checks
        .check(&api, timeout, stable_id.as_ref(), &definition.callback)
        .await?;

    let intent = Intent::Create(definition);
    let verb_in_errors = "created";
    if is_dry_run {
        return Box::pin(dry_run::simulate_write(
            &api,
            timeout,
            namespace.as_str(),
            stable_id,
            intent,
            verb_in_errors,
        ))
        .await;
    }

    // With neither an id nor a key from the client, the id is random.
    let is_id_random = stable_id.is_none();
    let id = stable_id.unwrap_or_else(|| random_id(&api, &namespace));
    let wording = error_wording_with_advice(verb_in_errors, format!("It is safe to retry with the id {}", id.id()));
    // Some notes need the definition, which the write consumes, so begin them now and finish them afterwards.
    let notes = ResponseNotes::before_write(&api, &id, &intent);

    let written = match write(&api, timeout, idempotency_key, id.clone(), intent, &wording).await {
        Ok(written) => written,
        // The client did not choose this id, so report a conflict as a reuse of its idempotency key.
        Err(error) if is_id_from_key => return Err(reword_if_id_taken(error)),
        Err(error) => return Err(error),
    };

    let finished = if written.is_new || is_id_random {
        None
    } else {
        Box::pin(call::read_final_health(&api, timeout, &id)).await?
    };
    let note_texts = notes.complete_after_write(&api, timeout, &id, written.is_new).await;
    Ok(response(&id, written, finished, note_texts))
}

static GET: Operation = Operation {
    id: "getTask",
    summary: "Get a task",
    description: "Returns the definition, the state and the latest outcomes. Unknown query parameters are ignored, and listed in \
                  the `xcron-ignored-parameters` header.",
    problems: &[READS, &[Code::TaskNotFound]],
    is_lenient: true,
    ..Operation::get("/v1/tasks/{id}")
};

async fn get(
    State(api): Shared,
    context: Context,
    visibility: UrlVisibility,
    TaskInPath(id): TaskInPath,
    QueryFirst(query): QueryFirst<ReadQuery>,
) -> Result<WithEtag<Json<TaskInfo>>, ApiError> {
    let consistency = query.consistency.unwrap_or_default();
    let stored = call::show(&api, context.timeout, id, consistency, "id").await?;
    let task = view::detailed_task_info(&api, &stored, visibility, query.describe)?;
    Ok(WithEtag(task.revision, Json(task)))
}

static REPLACE: Operation = Operation {
    id: "putTask",
    summary: "Create or replace a task",
    description: "After the response, no attempt starts with the old definition. A request that changes nothing succeeds and \
                  keeps the revision. An edited `GET` response with an unchanged schedule keeps the task's due time, and \
                  does not run a finished task again. It is refused if its `revision` is outdated, or if it would send a \
                  timer again without `restart`. `revive` reuses the id of a deleted task, and `restart` makes a debounce timer. \
                  An omitted field that a client may not know, such as `period`, may keep its stored value, which \
                  `notes` then says. To remove such a field, set it to `null`, or send the header `xcron-known-fields: *`.",
    problems: &[
        WRITES,
        DEFINITIONS,
        CONDITIONS,
        &[Code::Deleted, Code::Finished, Code::AlreadySent],
    ],
    examples: &[r#"{"schedule":{"after":"1h"},"callback":{"url":"http://127.0.0.1:9000/clear","body":{"day":"new"}}}"#],
    ..Operation::put("/v1/tasks/{id}")
};

/// Creates the task, or replaces its definition. Fields that the client does not know keep their stored values.
async fn replace(
    State(api): Shared,
    Conditions(sent_condition): Conditions,
    mut edit_options: EditOptions,
    put_mode: PutMode,
    checks: CallbackChecks,
    body: Replacement,
    TaskInPath(id): TaskInPath,
) -> Result<WithEtag<Upserted<WriteResponse>>, ApiError> {
    // Hash the request into the key, so that a different request with the same key does not count as a retry.
    let options = &mut edit_options.write;
    options.idempotency_key = bind_key_to_request(
        options.idempotency_key,
        &put_mode.request_name(),
        sent_condition,
        &body.json.bytes,
    );

    let keeps_run = body.was_read_from(&id);
    let read_revision = body.revision_read_from(&id);

    let (definition, kept_fields_note) = body.parse_keeping_unknown_fields(&api, &id).await?;
    api.jobs.require_public_url_for_job(&definition)?;
    checks
        .check(&api, options.timeout, Some(&id), &definition.callback)
        .await?;

    let mut condition = tighten_create_only_condition(options, sent_condition);
    // A task that is written back must not undo a newer edit. If it does not exist, as in another cluster, it is created.
    if let (Condition::None, Some(revision)) = (condition, read_revision)
        && call::read_if_exists(&api, options.timeout, &id).await?.is_some()
    {
        condition = Condition::Revision(revision);
    }

    let intent = put_mode.intent(definition, condition, keeps_run);
    let WithEtag(revision, mut response) = apply_edit(&api, edit_options, id, intent).await?;

    response.body.notes.extend(kept_fields_note);
    Ok(WithEtag(revision, response))
}

/// Tightens the precondition of a create-only `PUT` that has an idempotency key, and returns any other unchanged.
///
/// The key distinguishes a retry by the task's creator from another client's request for an identical task. If the task
/// exists, `Condition::Unclaimed` lets only the former succeed.
fn tighten_create_only_condition(options: &WriteOptions, condition: Condition) -> Condition {
    let is_keyed_create = condition == Condition::Absent && options.idempotency_key.is_some() && !options.is_dry_run;
    if is_keyed_create {
        Condition::Unclaimed
    } else {
        condition
    }
}

static UPDATE: Operation = Operation {
    id: "patchTask",
    summary: "Update a task",
    description: "The body is a JSON merge patch (RFC 7396): omitted fields are kept, and `null` resets a field to its default. \
                  Another kind of schedule replaces the stored kind. A timer that was or may have been sent gets a new \
                  run only with `restart`.",
    problems: &[WRITES, DEFINITIONS, CONDITIONS, &[Code::Finished, Code::AlreadySent]],
    examples: &[r#"{"callback":{"body":{"day":null,"night":1}}}"#],
    ..Operation::patch("/v1/tasks/{id}")
};

/// Applies a JSON merge patch to the task's definition.
async fn update(
    State(api): Shared,
    IfMatch(condition): IfMatch,
    mut edit_options: EditOptions,
    Query(query): Query<UpdateQuery>,
    body: JsonBytes<TaskPatch>,
    TaskInPath(id): TaskInPath,
) -> Result<WithEtag<Json<WriteResponse>>, ApiError> {
    // Hash the request into the key, so that a different request with the same key does not count as a retry.
    let restarts = query.restart == Some(true);
    let request_name = if restarts { "PATCH restart" } else { "PATCH" };
    let options = &mut edit_options.write;
    options.idempotency_key = bind_key_to_request(options.idempotency_key, request_name, condition, &body.bytes);

    let patch = read::check_patch(&body.bytes, id.namespace())?;
    api.jobs.require_public_url_for_patch(&patch)?;
    // The body can be large, so free it before waiting for the write.
    drop(body);
    if let Some(objections) = Objections::to_patch(&api, &patch) {
        objections
            .refuse_unless_stored(&api, options.timeout, Some(&id))
            .await?;
    }

    let mut intent = Intent::Patch(patch, condition);
    if restarts {
        intent = Intent::Restarting(Box::new(intent));
    }
    let WithEtag(revision, response) = apply_edit(&api, edit_options, id, intent).await?;
    Ok(WithEtag(revision, Json(response.body)))
}

static DELETE: Operation = Operation {
    id: "dropTask",
    summary: "Delete a task",
    description: "After the response, no attempt starts. `fired` says whether the delete came before the callback. Repeating \
                  the request gives the same response until the task's retention ends. A dry run lists the periods that would stay unfinished, and ignores `if_unsent`.",
    problems: &[WRITES, CONDITIONS, &[Code::BadSchedule, Code::AlreadySent]],
    ..Operation::delete("/v1/tasks/{id}")
};

/// Deletes a task, and reports in `fired` whether its callback had already been sent. With `if_unsent`, a task whose
/// callback has been sent is not deleted. A dry run only previews the delete.
async fn delete(
    State(api): Shared,
    Context { timeout, .. }: Context,
    TaskInPath(id): TaskInPath,
    IfMatch(condition): IfMatch,
    Query(query): Query<DeleteQuery>,
    Query(mode): Query<WriteQuery>,
    IdempotencyKey(idempotency_key): IdempotencyKey,
) -> Result<WithEtag<Json<TaskDeleted>>, ApiError> {
    if mode.dry_run == Some(true) {
        let preview = Box::pin(dry_run::simulate_delete(&api, timeout, id, condition)).await?;
        let response = TaskDeleted {
            preview,
            ..TaskDeleted::default()
        };
        return Ok(WithEtag(NO_ETAG, Json(response)));
    }

    let (request_name, intent) = match query.if_unsent {
        Some(true) => ("DELETE if unsent", Intent::DeleteIfUnsent(condition)),
        _ => ("DELETE", Intent::Delete(condition)),
    };

    // Hash the request into the key, so that a different request with the same key does not count as a retry.
    let empty_body = b"";
    let idempotency_key = bind_key_to_request(idempotency_key, request_name, condition, empty_body);
    let Written { revision, fired, .. } =
        write(&api, timeout, idempotency_key, id, intent, &error_wording("deleted")).await?;

    let response = TaskDeleted {
        deleted: true,
        fired,
        ..TaskDeleted::default()
    };
    Ok(WithEtag(revision, Json(response)))
}

/// The options that create, replace and update share: the timeout, the idempotency key and `dry_run`.
#[derive(Clone, Copy)]
struct WriteOptions {
    timeout: Option<Duration>,
    idempotency_key: Option<u128>,
    is_dry_run: bool,
}

impl Input for WriteOptions {
    fn describe(signature: &mut Signature) {
        IdempotencyKey::describe(signature);
        Query::<WriteQuery>::describe(signature);
    }

    async fn extract(request: &mut Incoming) -> Result<Self, ApiError> {
        Ok(Self {
            timeout: request.context.timeout,
            idempotency_key: IdempotencyKey::extract(request).await?.0,
            is_dry_run: Query::<WriteQuery>::extract(request).await?.0.dry_run == Some(true),
        })
    }
}

struct EditOptions {
    write: WriteOptions,
    /// The client's choice of what happens to the task's unfinished runs, if it has made one.
    open_runs: Option<OpenRuns>,
    editor: Editor,
}

impl EditOptions {
    /// Adds the editor, unless this is a dry run, and the choice for unfinished runs to the `edit`.
    fn wrap(self, mut edit: Intent) -> Intent {
        if !self.write.is_dry_run {
            edit = Intent::By(Box::new(edit), Box::new(self.editor));
        }
        match self.open_runs {
            Some(choice) => Intent::WithOpenRuns(Box::new(edit), choice),
            None => edit,
        }
    }
}

impl Input for EditOptions {
    fn describe(signature: &mut Signature) {
        WriteOptions::describe(signature);
        Query::<EditQuery>::describe(signature);
    }

    async fn extract(request: &mut Incoming) -> Result<Self, ApiError> {
        let write = WriteOptions::extract(request).await?;
        let Query(query) = Query::<EditQuery>::extract(request).await?;
        let editor = Editor {
            note: query.note,
            ..Editor::extract(request).await?
        };
        Ok(Self {
            write,
            open_runs: query.open_runs,
            editor,
        })
    }
}

/// Applies a replace, an update or a rollback, or explains it in a dry run.
async fn apply_edit(
    api: &ApiState,
    options: EditOptions,
    id: TaskId,
    intent: Intent,
) -> Result<WithEtag<Upserted<WriteResponse>>, ApiError> {
    let WriteOptions {
        timeout,
        idempotency_key,
        is_dry_run,
    } = options.write;
    check_editor(&options.editor)?;
    let intent = options.wrap(intent);
    let verb_in_errors = "updated";
    if is_dry_run {
        return Box::pin(dry_run::simulate_write(
            api,
            timeout,
            id.namespace(),
            Some(id.clone()),
            intent,
            verb_in_errors,
        ))
        .await;
    }

    // The response has notes that warn of likely mistakes, and of unexpected effects on the task's runs. Collect the
    // mistakes now, because the write consumes `intent`.
    let mut notes = ResponseNotes::before_write(api, &id, &intent);
    let is_timer_restart = restarts_timer(&intent);
    let is_create_only = previous::is_create_only(&intent);
    let patch = match intent.bare() {
        Intent::Patch(patch, _) => Some(patch.clone()),
        _ => None,
    };

    // Use a key even if the client sent none: `read_notes_on_runs` finds this edit in the task's state by its key.
    let idempotency_key = idempotency_key.unwrap_or_else(|| random_key(api.entropy.as_ref()));

    // The other notes cost a read before the write and one after it. Skip those for a `PUT` with `restart=true`, which
    // applications send very often in order to postpone a timer.
    let mut before = None;
    let slot = &mut before;
    let wording = error_wording(verb_in_errors);
    let written = call::write_with(
        api,
        timeout,
        Some(idempotency_key),
        id.clone(),
        intent,
        &wording,
        move |request| {
            if is_timer_restart {
                api.tasks.write(request)
            } else {
                Box::pin(previous::read_and_write(api, request, slot))
            }
        },
    )
    .await?;

    if let (Some(patch), Some(before)) = (&patch, &before) {
        notes.add_missing(patched_schedule_notes(
            &before.task.definition,
            patch,
            api.clock.wall_ms(),
        ));
    }
    if may_have_changed_existing_task(written) && !is_timer_restart {
        let notes_on_runs = Box::pin(read_notes_on_runs(api, timeout, &id, idempotency_key, before.as_ref())).await;
        notes.add_missing(notes_on_runs);
    }

    let finished = match &before {
        _ if written.is_new => None,
        Some(before) if before.state.revision == written.revision => call::final_health(&before.state),
        None if is_create_only => Box::pin(call::read_final_health(api, timeout, &id)).await?,
        _ => None,
    };
    let note_texts = notes.complete_after_write(api, timeout, &id, written.is_new).await;
    Ok(response(&id, written, finished, note_texts))
}

/// Whether a write may have changed a task that existed before it.
#[inline]
fn may_have_changed_existing_task(written: Written) -> bool {
    // A task starts at revision 1, and every change raises that. If it is still 1, this write has changed nothing.
    !written.is_new && written.revision > 1
}

/// Whether the write is a `PUT` with `restart=true`.
fn restarts_timer(intent: &Intent) -> bool {
    matches!(intent.bare(), Intent::Arm(_, _, arming) if arming.restarts)
}

fn response(
    id: &TaskId,
    Written { revision, is_new, .. }: Written,
    finished: Option<Health>,
    notes: Vec<String>,
) -> WithEtag<Upserted<WriteResponse>> {
    let location = is_new.then(|| location("tasks", id.id(), id.namespace()));
    let body = WriteResponse {
        id: Some(id.id().to_owned()),
        revision: Some(revision),
        finished,
        notes,
        ..WriteResponse::default()
    };
    WithEtag(revision, Upserted { body, location })
}
