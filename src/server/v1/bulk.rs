//! `POST /v1/tasks:bulk`: pauses, resumes, deletes, runs or updates every task that matches a filter.
//!
//! A dry run counts the tasks and returns a token. A request with that token starts an operation (`server/operations.rs`), which
//! works through the pages of the list. The operation's id follows from the token, so a repeated request finds it.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::response::Response;
use hyper::StatusCode;
use hyper::header::{HeaderValue, LOCATION};
use order::{Action, Order};
use schemars::JsonSchema;
use serde::Deserialize;
use update::Updater;
use work::Work;

use crate::auth::access::Caller;
use crate::auth::audit::AuditedAction;
use crate::auth::audit::recurring::RecurringTrail;
use crate::auth::audit::trail::{self, Trail};
use crate::http::call::random_key;
use crate::http::{
    Accepted, ApiError, Context, Either, IdempotencyKey, Json, JsonBytes, NoConditions, Operation, Output, Query,
    Routes, Signature,
};
use crate::operations::{Begun, Job};
use crate::v1::actions::pause_intent;
use crate::v1::editor::check_editor;
use crate::v1::list::Matching;
use crate::v1::operations::find_uninterrupted;
use crate::v1::writes::location;
use crate::{ApiState, Shared};
use xcron_core::intent::{Condition, Intent};
use xcron_core::task::revisions::Editor;
use xcron_types::id::{Namespace, TaskId};
use xcron_types::json::{self, Invalid, malformed, must_be, one_of};
use xcron_types::limits::{BULK_IDS_MAX, CLOCK_OFFSET_MS_MAX};
use xcron_types::operations::{self, BulkAction, BulkPreview, BulkRequest, OperationStatus};
use xcron_types::problem::Code;
use xcron_types::v1::PauseRequest;

mod filter;
mod order;
mod update;
mod work;

/// A dry run ends after this time, even if there are more tasks.
const COUNT_TIME: Duration = Duration::from_secs(1);
const CLOCKS_APART_MS: u64 = 2 * CLOCK_OFFSET_MS_MAX;
const SAMPLES: usize = 10;
const RETRY_AFTER_MS: u64 = 10_000;
const SECOND_RUN_WARNING: &str = "A task whose run is waiting for a retry gets a second run with a new webhook-id, so its work may \
                                  be done twice. To send the waiting runs instead, use `xcron task retry` or POST /v1/fires:retry.";
const OWN_PAUSE_WARNING: &str =
    "Some tasks are paused already, and still resume by themselves when their own pause ends.";

pub(super) fn routes() -> Routes {
    Routes::default().route(&BULK, bulk)
}

static BULK: Operation = Operation {
    id: "bulk",
    summary: "Pause, resume, delete, run or update all matching tasks",
    description: "Send the request with `dry_run` first: the response (200) counts the matching tasks. Then send it again with \
                  that response's `confirm`, which starts an operation (202). Repeating that returns the same operation, and \
                  starts it again only if it was interrupted.",
    problems: &[&[Code::OtherNamespace, Code::BadUrl, Code::NoPublicUrl]],
    examples: &[
        r#"{"filter":{"label":"team=billing"},"action":"pause","dry_run":true}"#,
        r#"{"filter":{},"action":"update","update":{"from":"https://old.example","to":"https://new.example"},"dry_run":true}"#,
    ],
    ..Operation::post("/v1/tasks:bulk")
};

#[derive(Deserialize, JsonSchema)]
struct PreviewQuery {
    /// A dry run stops counting at about this many tasks, and after a second at the latest. The operation itself still
    /// reaches all tasks.
    #[schemars(example = 1000)]
    count_up_to: Option<u64>,
}

/// Parses the body, which must have an update exactly if its action is `update`.
fn parse(body: &[u8]) -> Result<BulkRequest<json::RawJson>, Invalid> {
    let request: BulkRequest<json::RawJson> = json::parse(body)?;
    if request.update.is_some() != (request.action == BulkAction::Update) {
        return Err(malformed("`update` and the action \"update\" require each other"));
    }
    Ok(request)
}

async fn bulk(
    State(api): Shared,
    context: Context,
    (_, IdempotencyKey(key)): (NoConditions, IdempotencyKey),
    (caller, editor): (Caller, Editor),
    Query(PreviewQuery { count_up_to }): Query<PreviewQuery>,
    namespace: Namespace,
    body: JsonBytes<BulkRequest>,
) -> Result<Either<Json<BulkPreview>, StartedOperation>, ApiError> {
    let mut request = parse(&body.bytes)?;
    drop(body);
    let confirm = match (request.dry_run, request.confirm.take()) {
        (Some(true), _) => None,
        (_, Some(token)) => Some(token),
        (_, None) => {
            let message = "`confirm` is required: send the request with \"dry_run\": true first, then send it again with the \
                           `confirm` of that response";
            return Err(malformed(message).into());
        }
    };
    let (query, mut filter) = filter::parse(&request.filter, &namespace)?;
    let ids = parse_ids(request.ids.take(), &namespace)?;
    let action = match request.update.take() {
        Some(update) => {
            refuse_pause_options(&request)?;
            let editor = Editor {
                note: request.note.take(),
                ..editor
            };
            check_editor(&editor)?;
            let updater = Updater::new(&api, &caller, &namespace, &update, &mut filter).await?;
            Action::Update(Box::new(updater), editor)
        }
        None => Action::Uniform(request.action, Box::new(intent_of(&request)?)),
    };
    let order = Order {
        namespace: namespace.clone(),
        query: with_ids(query, ids.as_deref()),
        action,
        filter: request.filter,
    };
    let matching = Matching::new(namespace, filter, ids)?;
    let mut audited = AuditedAction {
        action: Some(order.action.name()),
        filter: Some(order.query.clone()),
        what: match &order.action {
            Action::Update(updater, _) => Some(updater.summary().into()),
            Action::Uniform(..) => None,
        },
        ..AuditedAction::default()
    };
    let (response, success) = if let Some(token) = confirm {
        let started = start(&api, context, &caller, order, matching, &token, &mut audited).await;
        let is_repeated = started.as_ref().is_ok_and(|started| started.is_repeated);
        let success = if is_repeated { trail::NOTHING_DONE } else { trail::BEGUN };
        (started.map(Either::Right), success)
    } else {
        let preview = preview(&api, &order, matching, count_up_to, key).await;
        (preview.map(Either::Left), trail::DRY_RUN)
    };
    if let Some(trail) = Trail::current() {
        let result = response.as_ref().map_or_else(|error| error.code.name(), |_| success);
        trail.note(AuditedAction {
            result: result.to_owned(),
            ..audited
        });
    }
    response
}

fn parse_ids(ids: Option<Vec<String>>, namespace: &Namespace) -> Result<Option<Vec<TaskId>>, Invalid> {
    let Some(mut ids) = ids else { return Ok(None) };
    if !(1..=BULK_IDS_MAX).contains(&ids.len()) {
        return Err(malformed(format!("`ids` must have 1 to {BULK_IDS_MAX} items")));
    }

    ids.sort_unstable();
    ids.dedup();
    let mut parsed = Vec::new();
    for id in ids {
        let id = TaskId::parse(&id).map_err(|error| malformed(format!("an item of `ids` {error}")))?;
        parsed.push(id.within(namespace));
    }
    Ok(Some(parsed))
}

/// Appends the ids to a filter's query string, which the token and the audit log are made from.
fn with_ids(query: String, ids: Option<&[TaskId]>) -> String {
    let Some(ids) = ids else { return query };
    let ids: Vec<&str> = ids.iter().map(TaskId::id).collect();
    let separator = if query.is_empty() { "" } else { "&" };
    format!("{query}{separator}ids={}", ids.join(","))
}

/// The write for each task.
fn intent_of<F>(request: &BulkRequest<F>) -> Result<Intent, Invalid> {
    refuse_pause_options(request)?;

    match request.action {
        BulkAction::Pause => {
            let mut pause = PauseRequest::default();
            pause.until = request.until;
            pause.note.clone_from(&request.note);
            pause_intent(pause)
        }
        // An update has another write for each task, so it never gets here.
        BulkAction::Update | BulkAction::Unknown => {
            Err(must_be("action", one_of(&BulkAction::ALL.map(|(name, _)| name))))
        }
        BulkAction::Resume => Ok(Intent::Resume),
        BulkAction::Delete => Ok(Intent::Delete(Condition::None)),
        BulkAction::Run => Ok(Intent::Run),
    }
}

fn refuse_pause_options<F>(request: &BulkRequest<F>) -> Result<(), Invalid> {
    match request.action {
        BulkAction::Pause => Ok(()),
        _ if request.until.is_some() => Err(malformed("`until` is only allowed with the action \"pause\"")),
        BulkAction::Update => Ok(()),
        _ if request.note.is_some() => Err(malformed(
            "`note` is only allowed with the action \"pause\" or \"update\"",
        )),
        _ => Ok(()),
    }
}

/// Counts the matching tasks. Dry runs with the same idempotency `key` confirm the same operation.
async fn preview(
    api: &ApiState,
    order: &Order,
    mut matching: Matching,
    count_up_to: Option<u64>,
    key: Option<u128>,
) -> Result<Json<BulkPreview>, ApiError> {
    let began = api.clock.monotonic();
    let mut preview = BulkPreview::new(order.action.kind(), String::new());
    let mut newest_ms = 0;
    let mut has_waiting_run = false;
    let mut has_shorter_pause = false;
    while let Some(mut tasks) = matching.next(api).await? {
        // A task that will be refused counts too, so that nobody takes an unfinished update for a finished one.
        let now_ms = api.clock.wall_ms();
        tasks.retain(|view| !matches!(order.action.intent_for(view, now_ms), Ok(None)));

        has_waiting_run |= tasks
            .iter()
            .any(|view| view.state.ledger.is_none() && view.state.retrying().next().is_some());
        has_shorter_pause |= tasks.iter().any(|view| order.action.keeps_shorter_pause(view));
        preview.count += tasks.len() as u64;
        preview.unchanged += tasks.iter().filter(|view| order.action.is_done_for(view)).count() as u64;
        newest_ms = tasks.iter().map(|view| view.task.created_ms).fold(newest_ms, u64::max);
        let ids = tasks.iter().take(SAMPLES - preview.samples.len());
        preview.samples.extend(ids.map(|view| view.task.id.id().to_owned()));
        if api.clock.monotonic().saturating_sub(began) >= COUNT_TIME
            || count_up_to.is_some_and(|enough| preview.count >= enough)
        {
            break;
        }
        tokio::task::yield_now().await;
    }
    // Every counted task is older than the dry run, even if a node with a faster clock has accepted it.
    let now_ms = api.clock.wall_ms();
    let counted_ms = newest_ms.clamp(now_ms, now_ms + CLOCKS_APART_MS);
    preview.more = !matching.is_over();

    let nonce = key.unwrap_or_else(|| random_key(api.entropy.as_ref()));
    let confirmation = order.confirmation(api.cluster.id(), counted_ms, nonce);
    if key.is_some() {
        let earlier = find_uninterrupted(api, confirmation.operation_id(), &order.namespace).await;
        preview.operation = earlier.map(|operation| operation.id);
    }
    preview.confirm = confirmation.token;

    preview.notes = order.action.notes();
    if matches!(order.action, Action::Uniform(BulkAction::Run, _)) && (has_waiting_run || preview.more) {
        preview.notes.push(SECOND_RUN_WARNING.to_owned());
    }
    if has_shorter_pause {
        preview.notes.push(OWN_PAUSE_WARNING.to_owned());
    }
    Ok(Json(preview))
}

struct StartedOperation {
    operation: operations::Operation,
    path: String,
    /// Whether an earlier request has started it.
    is_repeated: bool,
}

impl Output for StartedOperation {
    fn describe(signature: &mut Signature) {
        Accepted::<operations::Operation>::describe(signature);
        signature.response_header("Location", "The path of the operation.");
    }

    fn into_response(self) -> Response {
        let mut response = Accepted(self.operation).into_response();
        let path = HeaderValue::try_from(self.path).expect("plain characters");
        response.headers_mut().insert(LOCATION, path);
        response
    }
}

/// Starts the operation unless it is running or complete, and names it in `audited`.
async fn start(
    api: &Arc<ApiState>,
    context: Context,
    caller: &Caller,
    order: Order,
    matching: Matching,
    token: &str,
    audited: &mut AuditedAction,
) -> Result<StartedOperation, ApiError> {
    let now_ms = api.clock.wall_ms();
    let confirmation = order.check(token, api.cluster.id(), now_ms)?;
    let id = confirmation.operation_id();
    audited.operation = Some(id);

    let path = location("operations", &id.to_string(), order.namespace.as_str());
    let response = |operation, is_repeated| StartedOperation {
        operation,
        path,
        is_repeated,
    };
    if let Some(earlier) = find_uninterrupted(api, id, &order.namespace).await {
        return Ok(response(earlier, true));
    }

    if let Action::Update(updater, _) = &order.action {
        updater.record_move(api, caller, context.timeout).await?;
    }
    let begun = api
        .operations
        .begin(id, order.action.kind(), order.namespace, order.filter, now_ms);
    let operation = match begun {
        Ok(Begun::New(operation)) => operation,
        Ok(Begun::Already(earlier)) => return Ok(response(earlier.snapshot(), true)),
        Err(too_many) => {
            audited.operation = None;
            return Err(ApiError::new(Code::TooManyRequests, too_many.to_string()).retry_after(RETRY_AFTER_MS));
        }
    };

    let work = Work {
        api: api.clone(),
        operation: operation.clone(),
        action: order.action,
        confirmation,
        recurring_trail: RecurringTrail::current(),
    };
    let recorded = Trail::current().map(|trail| (trail, audited.clone()));
    tokio::spawn(async move {
        let end = tokio::select! {
            end = work.run(matching) => end,
            () = work.operation.cancelled() => (OperationStatus::Cancelled, None),
            () = context.stopped() => (OperationStatus::Failed, Some("the node is shutting down".to_owned())),
        };
        work.operation.end(end.0, end.1, work.api.clock.wall_ms());
        if let Some((trail, audited)) = recorded {
            trail.record(StatusCode::ACCEPTED.as_u16(), &ended(audited, &work.operation));
        }
    });
    Ok(response(operation.snapshot(), false))
}

/// The audit entry at the end of an operation.
fn ended(begun: AuditedAction, operation: &Job) -> AuditedAction {
    let progress = operation.snapshot();
    AuditedAction {
        result: progress.status.name().to_owned(),
        tasks: Some((progress.changed(), progress.refused)),
        ..begun
    }
}
