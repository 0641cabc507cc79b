//! `POST /v1/tasks:bulk`: pauses, resumes, deletes or runs every task that matches a filter.
//!
//! A dry run counts the tasks and returns a token. A request with that token starts an operation (`server/operations.rs`), which
//! works through the pages of the list.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::response::Response;
use hyper::StatusCode;
use hyper::header::{HeaderValue, LOCATION};
use sha2::{Digest, Sha256};

use crate::auth::audit::AuditedAction;
use crate::auth::audit::recurring::RecurringTrail;
use crate::auth::audit::trail::{self, Trail};
use crate::http::context::new_id;
use crate::http::headers::key_of;
use crate::http::{
    Accepted, ApiError, Context, Either, Json, JsonBytes, NoConditions, Operation, Output, Routes, Signature,
};
use crate::operations::Job;
use crate::v1::actions::pause_intent;
use crate::v1::list::Matching;
use crate::v1::writes::{error_wording, location};
use crate::{ApiState, Shared};
use xcron_cluster::router::Failed;
use xcron_core::features::undelete::bulk_delete_key;
use xcron_core::intent::{self, Condition, Intent, Rejection};
use xcron_core::task::TaskView;
use xcron_types::id::Namespace;
use xcron_types::json::{self, Invalid, malformed, must_be, one_of};
use xcron_types::limits::{BULK_CONFIRM_MS, CLOCK_OFFSET_MS_MAX};
use xcron_types::operations::{self, BulkAction, BulkPreview, BulkRequest, OperationError, OperationStatus};
use xcron_types::problem::Code;
use xcron_types::tasks::PauseRequest;
use xcron_types::widened::{Notes, Widened};

mod filter;

/// A dry run ends after this time, even if there are more tasks.
const COUNT_TIME: Duration = Duration::from_secs(1);
const CLOCKS_APART_MS: u64 = 2 * CLOCK_OFFSET_MS_MAX;
const SAMPLES: usize = 10;
/// How often an operation retries after a temporary failure, and the pause before each retry.
const TRIES_MAX: u32 = 60;
const TRY_PAUSE: Duration = Duration::from_secs(1);
const RETRY_AFTER_MS: u64 = 10_000;
const SECOND_RUN_WARNING: &str = "A task whose run is waiting for a retry gets a second run with a new webhook-id, so its work may \
                                  be done twice. To send the waiting runs instead, use `xcron task retry` or POST /v1/fires:retry.";

pub(super) fn routes() -> Routes {
    Routes::default().route(&BULK, bulk)
}

static BULK: Operation = Operation {
    id: "bulk",
    summary: "Pause, resume, delete or run all matching tasks",
    description: "Send the request with `dry_run` first: the response (200) counts the matching tasks. Then send it again with \
                  that response's `confirm`, which starts an operation (202).",
    problems: &[&[Code::OtherNamespace]],
    examples: &[r#"{"filter":{"label":"team=billing"},"action":"pause","dry_run":true}"#],
    ..Operation::post("/v1/tasks:bulk")
};

/// A checked request.
struct Order {
    namespace: Namespace,
    /// The filter as the query string of a list.
    query: String,
    /// The filter as the client wrote it.
    filter: json::RawJson,
    action: BulkAction,
    intent: Intent,
}

async fn bulk(
    State(api): Shared,
    context: Context,
    _: NoConditions,
    namespace: Namespace,
    body: JsonBytes<BulkRequest>,
) -> Result<Either<Json<Widened<BulkPreview, Notes>>, StartedOperation>, ApiError> {
    let mut request: BulkRequest<json::RawJson> = json::parse(&body.bytes)?;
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
    let (query, filter) = filter::parse(&request.filter, &namespace)?;
    let order = Order {
        namespace: namespace.clone(),
        query,
        action: request.action,
        intent: intent_of(&request)?,
        filter: request.filter,
    };
    let matching = Matching::new(namespace, filter)?;
    let mut audited = AuditedAction {
        action: Some(order.action.name()),
        filter: Some(order.query.clone()),
        ..AuditedAction::default()
    };
    let (response, success) = match confirm {
        None => (preview(&api, &order, matching).await.map(Either::Left), trail::DRY_RUN),
        Some(token) => (
            start(&api, context, order, matching, &token, &mut audited).map(Either::Right),
            trail::BEGUN,
        ),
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

/// The write for each task.
fn intent_of<F>(request: &BulkRequest<F>) -> Result<Intent, Invalid> {
    let (until, note) = (request.until, request.note.clone());
    match request.action {
        BulkAction::Pause => pause_intent(PauseRequest { until, note }),
        BulkAction::Unknown => Err(must_be("action", one_of(&BulkAction::ALL.map(|(name, _)| name)))),
        _ if until.is_some() => Err(malformed("`until` is only allowed with the action \"pause\"")),
        _ if note.is_some() => Err(malformed("`note` is only allowed with the action \"pause\"")),
        BulkAction::Resume => Ok(Intent::Resume),
        BulkAction::Delete => Ok(Intent::Delete(Condition::None)),
        BulkAction::Run => Ok(Intent::Run),
    }
}

/// Counts the matching tasks.
async fn preview(
    api: &ApiState,
    order: &Order,
    mut matching: Matching,
) -> Result<Json<Widened<BulkPreview, Notes>>, ApiError> {
    let began = api.clock.monotonic();
    let (mut count, mut samples, mut newest_ms) = (0, Vec::new(), 0);
    let mut has_waiting_run = false;
    while let Some(tasks) = matching.next(api).await? {
        has_waiting_run |= tasks
            .iter()
            .any(|view| view.state.ledger.is_none() && view.state.retrying().next().is_some());
        count += tasks.len() as u64;
        newest_ms = tasks.iter().map(|view| view.task.created_ms).fold(newest_ms, u64::max);
        let ids = tasks.iter().take(SAMPLES - samples.len());
        samples.extend(ids.map(|view| view.task.id.id().to_owned()));
        if api.clock.monotonic().saturating_sub(began) >= COUNT_TIME {
            break;
        }
    }
    // Every counted task is older than the dry run, even if a node with a faster clock has accepted it.
    let now_ms = api.clock.wall_ms();
    let counted_ms = newest_ms.clamp(now_ms, now_ms + CLOCKS_APART_MS);
    let preview = BulkPreview {
        action: order.action,
        count,
        more: !matching.is_over(),
        samples,
        confirm: order.token(api.cluster.id(), counted_ms),
    };

    let mut notes = Vec::new();
    if order.action == BulkAction::Run && (has_waiting_run || preview.more) {
        notes.push(SECOND_RUN_WARNING.to_owned());
    }
    Ok(Json(Widened::new(preview, Notes { notes })))
}

impl Order {
    /// The token that confirms this order. It is checked, not secret: it guards against a wrong filter, not against people.
    fn token(&self, cluster: u128, issued_ms: u64) -> String {
        let text = format!("{cluster:x} {} {} {issued_ms}", self.action.name(), self.query);
        let digest = Sha256::digest(text.as_bytes());
        let half: [u8; 8] = digest[..8].try_into().expect("a digest has 32 bytes");
        format!("{issued_ms:x}-{:016x}", u64::from_be_bytes(half))
    }

    /// Returns the time of the dry run.
    fn check(&self, token: &str, cluster: u128, now_ms: u64) -> Result<u64, ApiError> {
        let issued = token
            .split_once('-')
            .and_then(|(issued, _)| u64::from_str_radix(issued, 16).ok());
        let valid = issued.filter(|&issued_ms| {
            issued_ms.abs_diff(now_ms) <= BULK_CONFIRM_MS && self.token(cluster, issued_ms) == token
        });
        let message =
            "`confirm` must come from a dry run with the same filter and action in the last hour; repeat the dry run";
        valid.ok_or_else(|| ApiError::malformed(message))
    }
}

/// A new operation, and its path.
struct StartedOperation(operations::Operation, String);

impl Output for StartedOperation {
    fn describe(signature: &mut Signature) {
        Accepted::<operations::Operation>::describe(signature);
        signature.response_header("Location", "The path of the operation.");
    }

    fn into_response(self) -> Response {
        let mut response = Accepted(self.0).into_response();
        let path = HeaderValue::try_from(self.1).expect("plain characters");
        response.headers_mut().insert(LOCATION, path);
        response
    }
}

/// Starts the operation, and names it in `audited`.
fn start(
    api: &Arc<ApiState>,
    context: Context,
    order: Order,
    matching: Matching,
    token: &str,
    audited: &mut AuditedAction,
) -> Result<StartedOperation, ApiError> {
    let now_ms = api.clock.wall_ms();
    let counted_ms = order.check(token, api.cluster.id(), now_ms)?;
    let id = new_id(api.entropy.as_ref());
    let path = location("operations", &id.to_string(), order.namespace.as_str());
    let operation = api
        .operations
        .begin(id, order.action, order.namespace, order.filter, now_ms);
    let operation = operation
        .map_err(|too_many| ApiError::new(Code::TooManyRequests, too_many.to_string()).retry_after(RETRY_AFTER_MS))?;
    let work = Work {
        api: api.clone(),
        operation: operation.clone(),
        action: order.action,
        intent: order.intent,
        token: token.to_owned(),
        counted_ms,
        recurring_trail: RecurringTrail::current(),
    };
    audited.operation = Some(id);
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
    Ok(StartedOperation(operation.snapshot(), path))
}

/// The audit entry at the end of an operation.
fn ended(begun: AuditedAction, operation: &Job) -> AuditedAction {
    let progress = operation.snapshot();
    AuditedAction {
        result: progress.status.name().to_owned(),
        tasks: Some((progress.done, progress.refused)),
        ..begun
    }
}

/// An operation in progress.
struct Work {
    api: Arc<ApiState>,
    operation: Arc<Job>,
    action: BulkAction,
    intent: Intent,
    /// The client's confirmation. A write has the same key each time the same token is sent, so it is done once.
    token: String,
    /// The time of the dry run. Nobody has confirmed anything for tasks that were created later.
    counted_ms: u64,
    recurring_trail: Option<RecurringTrail>,
}

impl Work {
    async fn run(&self, mut matching: Matching) -> (OperationStatus, Option<String>) {
        let mut tries = 0;
        loop {
            match matching.next(&self.api).await {
                Ok(None) => return (OperationStatus::Done, None),
                Ok(Some(tasks)) => {
                    tries = 0;
                    self.act(&tasks).await;
                }
                Err(error) if tries == TRIES_MAX => return (OperationStatus::Failed, Some(error.message)),
                Err(_) => {
                    tries += 1;
                    tokio::time::sleep(TRY_PAUSE).await;
                }
            }
        }
    }

    /// Applies the action to these tasks, and retries temporary failures.
    async fn act(&self, tasks: &[TaskView]) {
        let received_ms = self.api.clock.wall_ms();
        // A task from a clock that was far ahead is not new.
        let later_ms = self.counted_ms + 1..=received_ms + CLOCKS_APART_MS;
        let counted = tasks.iter().filter(|view| !later_ms.contains(&view.task.created_ms));
        let mut requests: Vec<_> = counted.map(|view| self.request(view, received_ms)).collect();

        let recurring = tasks.iter().filter(|view| view.state.is_recurring());
        let recurring: BTreeSet<_> = recurring.map(|view| view.task.id.key()).collect();

        for tries in 0.. {
            let results = self.api.tasks.write_all(&requests).await;
            let (mut done, mut refused, mut left) = (0, Vec::new(), Vec::new());
            for (request, result) in requests.into_iter().zip(results) {
                match result {
                    Ok(_) => {
                        done += 1;
                        if let Some(trail) = &self.recurring_trail
                            && recurring.contains(&request.id.key())
                        {
                            trail.record(self.action.name(), &request.id, trail::DONE);
                        }
                    }
                    // It was deleted meanwhile.
                    Err(Failed::Rejected(Rejection::NotFound)) => {}
                    Err(Failed::NotDone(_) | Failed::Unknown) if tries < TRIES_MAX => left.push(request),
                    Err(failed) => refused.push(error(&request, failed)),
                }
            }
            self.operation.add(done, refused);
            if left.is_empty() {
                return;
            }
            requests = left;
            tokio::time::sleep(TRY_PAUSE).await;
        }
    }

    fn request(&self, view: &TaskView, received_ms: u64) -> intent::Request {
        let key = key_of(&Sha256::digest(format!("{} {}", self.token, view.task.id)));
        intent::Request {
            id: view.task.id.clone(),
            key: if matches!(self.intent, Intent::Delete(_)) {
                bulk_delete_key(key)
            } else {
                key
            },
            received_ms,
            intent: self.intent.clone(),
        }
    }
}

fn error(request: &intent::Request, failed: Failed) -> OperationError {
    let done = match request.intent {
        Intent::Pause { .. } => "paused",
        Intent::Resume => "resumed",
        Intent::Delete(_) => "deleted",
        _ => "run",
    };
    let error = error_wording(done).error(failed);
    OperationError {
        id: request.id.id().to_owned(),
        code: error.code,
        detail: error.message,
    }
}
