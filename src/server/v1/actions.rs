//! The actions on one task: pause, resume, run, touch, skip-next and backfill. None of them changes its definition.

use std::time::Duration;

use axum::extract::State;
use bytes::Bytes;
use schemars::JsonSchema;
use serde::de::DeserializeOwned;

use crate::auth::audit::Change;
use crate::http::call::{random_key, read_if_exists, write};
use crate::http::error::ErrorWording;
use crate::http::output::WithExtension;
use crate::http::{
    ApiError, IdempotencyKey, Incoming, Input, Json, NoConditions, Operation, Routes, Signature, TaskInPath, WRITES,
    WithEtag,
};
use crate::v1::started_run;
use crate::v1::writes::{RETRY_NEEDS_KEY, bind_key_to_request, check_note, error_wording, error_wording_with_advice};
use crate::{ApiState, Shared};
use xcron_core::features::periods::notes;
use xcron_core::form::run_body;
use xcron_core::intent::{Condition, Intent, When, Written};
use xcron_core::task::{LiveFire, Phase, TaskState};
use xcron_types::id::TaskId;
use xcron_types::imports::TaskPosition;
use xcron_types::json::{self, Invalid, Timestamp, malformed};
use xcron_types::limits::REQUEST_BYTES_MAX;
use xcron_types::periods::RunPeriod;
use xcron_types::problem::Code;
use xcron_types::tasks::{EmptyRequest, RunTaskResponse};
use xcron_types::v1::{PauseRequest, TaskRevision, TouchRequest};

mod backfill;

pub(super) fn routes() -> Routes {
    Routes::default()
        .route(&PAUSE, pause)
        .route(&RESUME, resume)
        .route(&RUN, run)
        .route(&POSITION, position)
        .route(&TOUCH, touch)
        .route(&SKIP_NEXT, skip_next)
        .route(&backfill::BACKFILL, backfill::backfill)
}

/// The error codes that every task action can return, besides those of any write.
const ACTIONS: &[Code] = &[Code::TaskNotFound, Code::BadSchedule];

type ActionResult = Result<WithEtag<Json<TaskRevision>>, ApiError>;

/// Like [`error_wording`], but an error about a time names the request's `field`.
fn error_wording_for_time_field(done: &'static str, field: &'static str) -> ErrorWording {
    ErrorWording {
        instant: field,
        ..error_wording(done)
    }
}

static PAUSE: Operation = Operation {
    id: "pauseTask",
    summary: "Pause a task",
    description: "A recurring task skips the runs that are due during the pause. A timer and pending retries wait until it ends.",
    problems: &[WRITES, ACTIONS, &[Code::Finished, Code::Past]],
    examples: &[r#"{"until":"2100-01-01T08:00:00Z","note":"the target is moving"}"#],
    ..Operation::post("/v1/tasks/{id}/pause")
};

async fn pause(State(api): Shared, Action(action, request): Action<PauseRequest, BODY_OPTIONAL>) -> ActionResult {
    let words = error_wording_for_time_field("paused", "until");
    action.apply(&api, "paused", pause_intent(request)?, words).await
}

pub(super) fn pause_intent(request: PauseRequest) -> Result<Intent, Invalid> {
    let (until_ms, note) = xcron_core::form::outset::pause(request, "note")?;
    Ok(Intent::Pause { until_ms, note })
}

static RESUME: Operation = Operation {
    id: "resumeTask",
    summary: "Resume a task",
    problems: &[WRITES, ACTIONS],
    ..Operation::post("/v1/tasks/{id}/resume")
};

async fn resume(State(api): Shared, Action(action, _): Action<EmptyRequest, BODY_OPTIONAL>) -> ActionResult {
    action
        .apply(&api, "resumed", Intent::Resume, error_wording("resumed"))
        .await
}

static RUN: Operation = Operation {
    id: "runTask",
    summary: "Run a task now",
    description: "The run is in addition to the schedule, and works for paused and finished tasks too. Send an `Idempotency-Key` \
                  to make the request safe to retry. A task with `period` runs the named period, or else its oldest open one. \
                  For other tasks, `notes` warns if an earlier run is waiting for a retry, because both runs will be sent. \
                  With `body`, any task runs once with that body, and its definition and periods stay as they are.",
    problems: &[
        WRITES,
        ACTIONS,
        &[Code::NothingToRun, Code::PeriodClosed, Code::PeriodConflict],
    ],
    examples: &[r#"{"identify":true}"#],
    ..Operation::post("/v1/tasks/{id}/run")
};

/// Handles a request to run a task now, outside its schedule. If the request sets `identify`, the response names the
/// new run.
async fn run(
    State(api): Shared,
    Action(action, request): Action<RunPeriod, BODY_OPTIONAL>,
) -> Result<WithExtension<WithEtag<Json<RunTaskResponse>>, Change>, ApiError> {
    check_run_note(&request)?;

    let must_identify = request.identify;
    let (audit_change, intent) = if let Some(json) = run_body::given(&request.body)? {
        check_run_with_body(&request)?;
        // Bodies stay out of the audit log, because they may have personal data.
        let change = Change::of("run with its own body", &request.note.as_deref().unwrap_or_default());
        (Some(change), Intent::RunWithBody(json.to_owned(), request.note.clone()))
    } else if has_period_options(&request) {
        (Some(Change::of("run", &request)), Intent::RunPeriod(request))
    } else {
        (None, Intent::Run)
    };

    let task = action.task.clone();
    let id = task.id().to_owned();
    let timeout = action.timeout;
    let QueuedRun { revision, stored_key } = queue_run(&api, action, intent).await?;
    // Read the task, to name the new run if requested, and to warn if an earlier run is still waiting for a retry.
    // The idempotency key `stored_key` tells the new run from the others.
    let report = started_run::report_after_write(&api, timeout, task, stored_key, must_identify).await?;

    let mut body = RunTaskResponse::default();
    body.id = id;
    body.revision = revision;
    body.run = report.run;
    body.notes.extend(report.warning);
    Ok(WithExtension(WithEtag(revision, Json(body)), audit_change))
}

/// The result of the write that starts a manual run.
struct QueuedRun {
    revision: u32,
    /// The write's idempotency key, as the task stores it.
    stored_key: u128,
}

/// Asks the task's leader to start a manual run.
async fn queue_run(api: &ApiState, action: PreparedAction, intent: Intent) -> Result<QueuedRun, ApiError> {
    // The new run is later found by its idempotency key, so the write needs one even if the client has sent none.
    let key = action
        .idempotency_key
        .unwrap_or_else(|| random_key(api.entropy.as_ref()));
    // Hash the key with the action's name and body, so that the same key on another request does not count as a retry.
    let stored_key = action.key_to_store(Some(key), "run").expect("a key was given");

    // `wording` supplies the verb and the advice on retrying for the error message, should the write fail.
    let wording = action.error_wording_with_retry_warning("run");
    // Free the request's body before waiting for the write.
    drop(action.body);
    let written = write(api, action.timeout, Some(stored_key), action.task, intent, &wording).await?;
    Ok(QueuedRun {
        revision: written.revision,
        stored_key,
    })
}

/// Validates the note that explains a manual run. The note is required to repeat a period (`again`) or to run without
/// waiting for parent tasks (`ignore_needs`), and is otherwise optional.
fn check_run_note(request: &RunPeriod) -> Result<(), ApiError> {
    let is_note_required = request.again == Some(true) || request.ignore_needs == Some(true);
    if is_note_required || request.note.is_some() {
        check_note(request.note.as_deref().unwrap_or_default(), "why this run is needed")?;
    }
    Ok(())
}

fn check_run_with_body(request: &RunPeriod) -> Result<(), ApiError> {
    if request.period.is_some() || [request.again, request.early, request.ignore_needs].contains(&Some(true)) {
        let message =
            "`body` cannot be combined with `period`, `again`, `early` or `ignore_needs`: its run processes no period";
        return Err(malformed(message).into());
    }
    Ok(())
}

/// Whether a request without a body sets any option besides `identify`. All of those concern a period, and belong in the
/// audit log.
fn has_period_options(request: &RunPeriod) -> bool {
    let mut plain_request = RunPeriod::default();
    plain_request.identify = request.identify;
    *request != plain_request
}

static TOUCH: Operation = Operation {
    id: "touchTask",
    summary: "Reschedule the next run",
    description: "Use it to extend a timeout each time a client is active.",
    problems: &[WRITES, ACTIONS, &[Code::Finished, Code::Firing, Code::Past]],
    examples: &[r#"{"after":"30m"}"#, r#"{"at":"2100-01-01T08:00:00Z"}"#],
    ..Operation::post("/v1/tasks/{id}/touch")
};

/// Reschedules the task's next run to the time `at`, or to `after` from now. The API calls this a "touch".
async fn touch(State(api): Shared, Action(action, request): Action<TouchRequest, BODY_REQUIRED>) -> ActionResult {
    let when = match (request.at, request.after) {
        (Some(at), None) => When::At(at.as_millis()),
        (None, Some(after)) => When::After(after.as_millis()),
        _ => return Err(malformed("`at` or `after` is required, but not both").into()),
    };

    // An error message uses the verb "rescheduled", and names the field `at` if the time is invalid.
    let wording = error_wording_for_time_field("rescheduled", "at");
    // This name is only hashed into the idempotency key, to tell this action from others.
    let action_name = "touched";
    let task = action.task.clone();
    let timeout = action.timeout;
    let written = match action.write(&api, action_name, Intent::Touch(when), wording).await {
        Err(error) if error.code == Code::Finished => {
            return Err(Box::pin(reword_if_sent(&api, timeout, &task, error)).await);
        }
        written => written?,
    };

    let mut response = TaskRevision::new(task.id().to_owned(), written.revision);
    // A callback can contain the run's date, as `{{due}}`. A move to another day may then repeat or skip a date.
    response.notes.extend(warning_if_touch_changed_date(written));
    Ok(WithEtag(response.revision, Json(response)))
}

/// Names the cause if a touch has found no run to move because the task is a one-shot that was sent.
async fn reword_if_sent(api: &ApiState, timeout: Option<Duration>, id: &TaskId, mut error: ApiError) -> ApiError {
    if let Ok(Some(view)) = read_if_exists(api, timeout, id).await
        && !view.task.definition.schedule.is_periodic()
        && has_sent_run(&view.state)
    {
        error.message = "the timer was already sent, so it cannot be postponed: to send it again as a new run, update \
                         its time with `restart=true` (--restart)"
            .into();
    }
    error
}

fn has_sent_run(state: &TaskState) -> bool {
    let is_sent = |run: &LiveFire| run.is_running() || matches!(run.phase, Phase::Retrying { is_sent: true, .. });
    state.counts.delivered > 0 || state.outcomes.iter().any(|outcome| outcome.is_sent) || state.live.iter().any(is_sent)
}

/// Warns if a touch has changed the date that the run's callback will contain through the placeholder `{{due}}`.
fn warning_if_touch_changed_date(touch_result: Written) -> Option<String> {
    // For other writes, `is_new` means that the task was created. For a touch, it means that the date is new.
    let has_new_date = touch_result.is_new;
    if !has_new_date {
        return None;
    }
    Some(format!(
        "The run now renders `due` from another day, so a date may be repeated or dropped. {}",
        notes::ADVICE
    ))
}

static POSITION: Operation = Operation {
    id: "positionTask",
    summary: "Continue an exported task",
    description: "For imports: sets the next run, without replacing a later one as a touch would. It has no effect once the task has had a \
                  due time, or was touched.",
    problems: &[WRITES, ACTIONS, &[Code::Firing, Code::Past]],
    examples: &[r#"{"next_due_at":"2100-01-01T08:00:00Z"}"#],
    ..Operation::post("/v1/tasks/{id}/position")
};

async fn position(State(api): Shared, Action(action, request): Action<TaskPosition, BODY_REQUIRED>) -> ActionResult {
    let intent = Intent::Position {
        due_ms: request.next_due_at.as_millis(),
        restarts_since_ms: request.restarts_since.map(Timestamp::as_millis),
    };
    let words = error_wording_for_time_field("rescheduled", "next_due_at");
    action.apply(&api, "positioned", intent, words).await
}

static SKIP_NEXT: Operation = Operation {
    id: "skipNext",
    summary: "Skip the next run",
    problems: &[WRITES, ACTIONS, &[Code::Finished, Code::Firing]],
    ..Operation::post("/v1/tasks/{id}/skip-next")
};

async fn skip_next(State(api): Shared, Action(action, _): Action<EmptyRequest, BODY_OPTIONAL>) -> ActionResult {
    let words = action.error_wording_with_retry_warning("skipped");
    action.apply(&api, "skipped", Intent::SkipNext, words).await
}

/// The values of an [`Action`]'s `OPENAPI_REQUIRES_BODY`, which affects only the OpenAPI document.
pub(super) const BODY_REQUIRED: bool = true;
const BODY_OPTIONAL: bool = false;

/// Extracts the task and the parsed body of an action such as pause or run. An empty body counts as `{}`.
pub(super) struct Action<T, const OPENAPI_REQUIRES_BODY: bool>(pub(super) PreparedAction, pub(super) T);

pub(super) struct PreparedAction {
    task: TaskId,
    timeout: Option<Duration>,
    idempotency_key: Option<u128>,
    /// The raw request body, which is hashed into the stored idempotency key.
    body: Bytes,
}

impl<T: DeserializeOwned + JsonSchema + Send, const OPENAPI_REQUIRES_BODY: bool> Input
    for Action<T, OPENAPI_REQUIRES_BODY>
{
    fn describe(signature: &mut Signature) {
        TaskInPath::describe(signature);
        IdempotencyKey::describe(signature);
        signature.body::<T>(OPENAPI_REQUIRES_BODY);
    }

    /// Reads the task's id, the idempotency key, the request's timeout and the JSON body.
    async fn extract(request: &mut Incoming) -> Result<Self, ApiError> {
        // Actions check no preconditions, so refuse a request with `If-Match` or `If-None-Match`.
        NoConditions::extract(request).await?;
        let IdempotencyKey(idempotency_key) = IdempotencyKey::extract(request).await?;
        let body = request.read_body(REQUEST_BYTES_MAX).await?;
        let TaskInPath(task) = TaskInPath::extract(request).await?;

        // An empty body counts as `{}`, even with `OPENAPI_REQUIRES_BODY`. If the action needs a field, the error then
        // names that field.
        let fields = json::parse_optional(&body)?;
        let action = PreparedAction {
            task,
            timeout: request.context.timeout,
            idempotency_key,
            body,
        };
        Ok(Self(action, fields))
    }
}

impl PreparedAction {
    /// Returns the error wording for an action that is not idempotent. Without an `Idempotency-Key`, it warns that a
    /// retry may apply the action twice.
    fn error_wording_with_retry_warning(&self, done: &'static str) -> ErrorWording {
        match self.idempotency_key {
            Some(_) => error_wording(done),
            None => error_wording_with_advice(done, RETRY_NEEDS_KEY.to_owned()),
        }
    }

    /// Hashes the idempotency `key` together with the action's name and body, so that the same key on another request
    /// counts as a new one. Returns `None` without a key.
    fn key_to_store(&self, key: Option<u128>, action_name: &str) -> Option<u128> {
        let precondition = Condition::None;
        bind_key_to_request(key, action_name, precondition, &self.body)
    }

    /// Sends the action to the task's leader. `name` identifies the action, and is hashed into the stored idempotency
    /// key.
    async fn write(self, api: &ApiState, name: &str, intent: Intent, words: ErrorWording) -> Result<Written, ApiError> {
        let idempotency_key = self.key_to_store(self.idempotency_key, name);
        drop(self.body);
        write(api, self.timeout, idempotency_key, self.task, intent, &words).await
    }

    pub(super) async fn apply(self, api: &ApiState, name: &str, intent: Intent, words: ErrorWording) -> ActionResult {
        let id = self.task.id().to_owned();
        let revision = self.write(api, name, intent, words).await?.revision;
        Ok(WithEtag(revision, Json(TaskRevision::new(id, revision))))
    }
}
