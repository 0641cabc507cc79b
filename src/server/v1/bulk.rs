//! `POST /v1/tasks:bulk`: pauses, resumes, deletes, runs or updates every task that matches a filter.
//!
//! A dry run counts the tasks and returns a token. A request with that token starts an operation (`server/operations.rs`), which
//! works through the pages of the list.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::response::Response;
use futures_util::{FutureExt, TryStreamExt, stream};
use hyper::StatusCode;
use hyper::header::{HeaderValue, LOCATION};
use schemars::JsonSchema;
use serde::Deserialize;
use sha2::{Digest, Sha256};
use update::Updater;

use crate::auth::access::Caller;
use crate::auth::audit::AuditedAction;
use crate::auth::audit::recurring::RecurringTrail;
use crate::auth::audit::trail::{self, Trail};
use crate::http::context::new_id;
use crate::http::headers::key_of;
use crate::http::{
    Accepted, ApiError, Context, Either, Json, JsonBytes, NoConditions, Operation, Output, Query, Routes, Signature,
};
use crate::operations::Job;
use crate::v1::actions::pause_intent;
use crate::v1::editor::{attributed, check_editor};
use crate::v1::list::Matching;
use crate::v1::writes::{error_wording, location};
use crate::{ApiState, Shared};
use xcron_cluster::router::{Consistency, Failed, NotDone};
use xcron_core::features::undelete::bulk_delete_key;
use xcron_core::intent::{self, Condition, Intent, Rejection};
use xcron_core::quota::Exceeded;
use xcron_core::task::TaskView;
use xcron_core::task::revisions::Editor;
use xcron_types::id::{FireId, Namespace, TaskId};
use xcron_types::json::{self, Invalid, malformed, must_be, one_of};
use xcron_types::limits::{BULK_CONFIRM_MS, CLOCK_OFFSET_MS_MAX};
use xcron_types::operations::{self, BulkAction, BulkPreview, BulkRequest, OperationError, OperationStatus};
use xcron_types::problem::Code;
use xcron_types::v1::PauseRequest;

mod filter;
mod update;

/// A dry run ends after this time, even if there are more tasks.
const COUNT_TIME: Duration = Duration::from_secs(1);
const CLOCKS_APART_MS: u64 = 2 * CLOCK_OFFSET_MS_MAX;
const SAMPLES: usize = 10;
/// How many pages of tasks an update writes at once. A page is from one group, and waits for that group's disks.
const UPDATED_PAGES_AT_ONCE: usize = 16;
/// How often an operation retries after a temporary failure, and the longest pause before a retry.
const TRIES_MAX: u32 = 70;
const TRY_PAUSE_MAX: Duration = Duration::from_secs(1);
const RETRY_AFTER_MS: u64 = 10_000;
const SECOND_RUN_WARNING: &str = "A task whose run is waiting for a retry gets a second run with a new webhook-id, so its work may \
                                  be done twice. To send the waiting runs instead, use `xcron task retry` or POST /v1/fires:retry.";

pub(super) fn routes() -> Routes {
    Routes::default().route(&BULK, bulk)
}

static BULK: Operation = Operation {
    id: "bulk",
    summary: "Pause, resume, delete, run or update all matching tasks",
    description: "Send the request with `dry_run` first: the response (200) counts the matching tasks. Then send it again with \
                  that response's `confirm`, which starts an operation (202).",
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

/// A checked request.
struct Order {
    namespace: Namespace,
    /// The filter as the query string of a list.
    query: String,
    /// The filter as the client wrote it.
    filter: json::RawJson,
    action: Action,
}

/// What an operation does to each task.
enum Action {
    /// Every task gets the same write.
    Uniform(BulkAction, Box<Intent>),
    Update(Box<Updater>, Editor),
}

impl Action {
    fn kind(&self) -> BulkAction {
        match self {
            Self::Uniform(action, _) => *action,
            Self::Update(..) => BulkAction::Update,
        }
    }

    fn name(&self) -> &'static str {
        self.kind().name()
    }

    /// The write for one task, or `None` if the task is left out.
    fn intent_for(&self, view: &TaskView, now_ms: u64) -> Result<Option<Intent>, Invalid> {
        match self {
            Self::Uniform(_, intent) => Ok(Some(keeping_longer_pause(intent, view))),
            Self::Update(updater, _) => updater.intent_for(view, now_ms),
        }
    }

    fn notes(&self) -> Vec<String> {
        match self {
            Self::Uniform(..) => Vec::new(),
            Self::Update(updater, _) => updater.notes(),
        }
    }
}

/// Returns `intent`, unless it is a pause that would end the task's own pause early. Then it repeats that one.
fn keeping_longer_pause(intent: &Intent, view: &TaskView) -> Intent {
    let end_ms = |until_ms: Option<u64>| until_ms.unwrap_or(u64::MAX);
    match (intent, &view.state.pause) {
        (Intent::Pause { until_ms, .. }, Some(own)) if end_ms(own.until_ms) >= end_ms(*until_ms) => Intent::Pause {
            until_ms: own.until_ms,
            note: own.note.clone(),
        },
        _ => intent.clone(),
    }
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
    _: NoConditions,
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
    let action = match request.update.take() {
        Some(update) => {
            refuse_pause_options(&request)?;
            let editor = Editor {
                note: request.note.take(),
                ..editor
            };
            check_editor(&api, &editor)?;
            let updater = Updater::new(&api, &caller, &namespace, &update, &mut filter).await?;
            Action::Update(Box::new(updater), editor)
        }
        None => Action::Uniform(request.action, Box::new(intent_of(&request)?)),
    };
    let order = Order {
        namespace: namespace.clone(),
        query,
        action,
        filter: request.filter,
    };
    let matching = Matching::new(namespace, filter)?;
    let mut audited = AuditedAction {
        action: Some(order.action.name()),
        filter: Some(order.query.clone()),
        what: match &order.action {
            Action::Update(updater, _) => Some(updater.summary().into()),
            Action::Uniform(..) => None,
        },
        ..AuditedAction::default()
    };
    let (response, success) = match confirm {
        None => (
            preview(&api, &order, matching, count_up_to).await.map(Either::Left),
            trail::DRY_RUN,
        ),
        Some(token) => (
            start(&api, context, &caller, order, matching, &token, &mut audited)
                .await
                .map(Either::Right),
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

/// Counts the matching tasks.
async fn preview(
    api: &ApiState,
    order: &Order,
    mut matching: Matching,
    count_up_to: Option<u64>,
) -> Result<Json<BulkPreview>, ApiError> {
    let began = api.clock.monotonic();
    let (mut count, mut samples, mut newest_ms) = (0, Vec::new(), 0);
    let mut has_waiting_run = false;
    while let Some(mut tasks) = matching.next(api).await? {
        // A task that will be refused counts too, so that nobody takes an unfinished update for a finished one.
        let now_ms = api.clock.wall_ms();
        tasks.retain(|view| !matches!(order.action.intent_for(view, now_ms), Ok(None)));

        has_waiting_run |= tasks
            .iter()
            .any(|view| view.state.ledger.is_none() && view.state.retrying().next().is_some());
        count += tasks.len() as u64;
        newest_ms = tasks.iter().map(|view| view.task.created_ms).fold(newest_ms, u64::max);
        let ids = tasks.iter().take(SAMPLES - samples.len());
        samples.extend(ids.map(|view| view.task.id.id().to_owned()));
        if api.clock.monotonic().saturating_sub(began) >= COUNT_TIME
            || count_up_to.is_some_and(|enough| count >= enough)
        {
            break;
        }
        tokio::task::yield_now().await;
    }
    // Every counted task is older than the dry run, even if a node with a faster clock has accepted it.
    let now_ms = api.clock.wall_ms();
    let counted_ms = newest_ms.clamp(now_ms, now_ms + CLOCKS_APART_MS);
    let mut preview = BulkPreview::new(order.action.kind(), order.token(api.cluster.id(), counted_ms));
    preview.count = count;
    preview.more = !matching.is_over();
    preview.samples = samples;

    preview.notes = order.action.notes();
    if matches!(order.action, Action::Uniform(BulkAction::Run, _)) && (has_waiting_run || preview.more) {
        preview.notes.push(SECOND_RUN_WARNING.to_owned());
    }
    Ok(Json(preview))
}

impl Order {
    /// The token that confirms this order. It is checked, not secret: it guards against a wrong filter, not against people.
    fn token(&self, cluster: u128, issued_ms: u64) -> String {
        let mut text = format!("{cluster:x} {} {} {issued_ms}", self.action.name(), self.query);
        if let Action::Update(updater, _) = &self.action {
            text += &updater.json;
        }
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
    let counted_ms = order.check(token, api.cluster.id(), now_ms)?;
    if let Action::Update(updater, _) = &order.action {
        updater.record_move(api, caller, context.timeout).await?;
    }

    let id = new_id(api.entropy.as_ref());
    let path = location("operations", &id.to_string(), order.namespace.as_str());
    let operation = api
        .operations
        .begin(id, order.action.kind(), order.namespace, order.filter, now_ms);
    let operation = operation
        .map_err(|too_many| ApiError::new(Code::TooManyRequests, too_many.to_string()).retry_after(RETRY_AFTER_MS))?;
    let work = Work {
        api: api.clone(),
        operation: operation.clone(),
        action: order.action,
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
    action: Action,
    /// The client's confirmation. A write has the same key each time the same token is sent, so it is done once.
    token: String,
    /// The time of the dry run. Nobody has confirmed anything for tasks that were created later.
    counted_ms: u64,
    recurring_trail: Option<RecurringTrail>,
}

impl Work {
    async fn run(&self, matching: Matching) -> (OperationStatus, Option<String>) {
        let result = match self.action {
            Action::Uniform(..) => self.act_on_pages(matching, 1).await,
            Action::Update(..) => self.update_groups(matching).await,
        };

        match result {
            Ok(()) => (OperationStatus::Done, None),
            Err(error) => (OperationStatus::Failed, Some(error.message)),
        }
    }

    /// Works on several groups concurrently, so that a group that is electing a leader does not hold up the others.
    async fn update_groups(&self, matching: Matching) -> Result<(), ApiError> {
        let parts = matching.split_by_group(self.api.tasks.group_count());
        let pages_per_part = (UPDATED_PAGES_AT_ONCE / parts.len().max(1)).max(1);

        stream::iter(parts.into_iter().map(Ok))
            .try_for_each_concurrent(UPDATED_PAGES_AT_ONCE, |part| self.act_on_pages(part, pages_per_part))
            .await
    }

    async fn act_on_pages(&self, matching: Matching, pages_at_once: usize) -> Result<(), ApiError> {
        stream::try_unfold(matching, |matching| self.next_page(matching))
            .try_for_each_concurrent(pages_at_once, |tasks| self.act(tasks).map(Ok))
            .await
    }

    /// Reads the next tasks, and retries temporary failures.
    async fn next_page(&self, mut matching: Matching) -> Result<Option<(Vec<TaskView>, Matching)>, ApiError> {
        // A group on this node responds without yielding.
        tokio::task::yield_now().await;

        let mut tries = 0;
        loop {
            match matching.next(&self.api).await {
                Ok(page) => return Ok(page.map(|tasks| (tasks, matching))),
                Err(error) if tries == TRIES_MAX => return Err(error),
                Err(_) => tries += 1,
            }
            tokio::time::sleep(pause_after(tries)).await;
        }
    }

    /// Applies the action to these tasks, and retries temporary failures.
    async fn act(&self, tasks: Vec<TaskView>) {
        let mut left: Vec<_> = tasks.into_iter().filter_map(|view| self.plan(view)).collect();
        for tries in 0.. {
            self.operation.set_notes(self.action.notes());
            if left.is_empty() {
                return;
            }
            if tries > 0 {
                tokio::time::sleep(pause_after(tries)).await;
            }
            left = self.write(left, tries < TRIES_MAX).await;
        }
    }

    /// Sends each write once, and returns those that must be sent next.
    async fn write(
        &self,
        writes: Vec<(intent::Request, FollowUp)>,
        may_retry: bool,
    ) -> Vec<(intent::Request, FollowUp)> {
        let (requests, follow_ups): (Vec<_>, Vec<_>) = writes.into_iter().unzip();
        let results = self.api.tasks.write_all(&requests).await;

        let mut left = Vec::new();
        for ((request, follow_up), result) in requests.into_iter().zip(follow_ups).zip(results) {
            match result {
                // The task is already counted, and its run may have ended meanwhile.
                Ok(_) | Err(Failed::Rejected(_)) if matches!(request.intent, Intent::Redrive(_)) => {}
                Ok(_) => {
                    self.operation.add(1, None);
                    if follow_up.is_audited
                        && let Some(trail) = &self.recurring_trail
                    {
                        trail.record(self.action.name(), &request.id, trail::DONE);
                    }
                    for run in follow_up.runs_to_wake {
                        left.push((
                            self.request(request.id.clone(), Intent::Redrive(run)),
                            FollowUp::default(),
                        ));
                    }
                }
                // It was deleted meanwhile.
                Err(Failed::Rejected(Rejection::NotFound | Rejection::Deleted | Rejection::Reserved { .. })) => {}
                // An update must start from the edit that someone else has made meanwhile.
                Err(Failed::Rejected(Rejection::Outdated { .. })) if may_retry => {
                    match self.api.tasks.read(request.id.clone(), Consistency::Linearizable).await {
                        Ok(view) => left.extend(self.plan(view)),
                        Err(_) => left.push((request, follow_up)),
                    }
                }
                Err(failed @ Failed::NotDone(NotDone::Quota(Exceeded::TaskBytes { .. }))) => {
                    self.refuse(&request.id, failed);
                }
                Err(Failed::NotDone(_) | Failed::Unknown) if may_retry => left.push((request, follow_up)),
                Err(failed) => self.refuse(&request.id, failed),
            }
        }
        left
    }

    /// Builds the write for one task, unless the task is left out or refused.
    fn plan(&self, view: TaskView) -> Option<(intent::Request, FollowUp)> {
        // A task from a clock that was far ahead is not new.
        let now_ms = self.api.clock.wall_ms();
        if (self.counted_ms + 1..=now_ms + CLOCKS_APART_MS).contains(&view.task.created_ms) {
            return None;
        }

        let intent = match self.action.intent_for(&view, now_ms) {
            Ok(intent) => intent?,
            Err(invalid) => {
                self.refuse(&view.task.id, Failed::Rejected(Rejection::Invalid(invalid)));
                return None;
            }
        };
        let follow_up = FollowUp {
            is_audited: view.state.is_recurring(),
            runs_to_wake: update::runs_to_wake(&view, &intent, now_ms),
        };
        let intent = match &self.action {
            Action::Update(_, editor) => attributed(&self.api, intent, editor.clone()),
            Action::Uniform(..) => intent,
        };
        Some((self.request(view.task.id, intent), follow_up))
    }

    fn request(&self, id: TaskId, intent: Intent) -> intent::Request {
        let key_for = |subject: &dyn Display| key_of(&Sha256::digest(format!("{} {subject}", self.token)));
        let key = match &intent {
            Intent::Delete(_) => bulk_delete_key(key_for(&id)),
            Intent::Redrive(run) => key_for(run),
            _ => key_for(&id),
        };
        intent::Request {
            id,
            key,
            received_ms: self.api.clock.wall_ms(),
            intent,
        }
    }

    fn refuse(&self, id: &TaskId, failed: Failed) {
        let done = match self.action {
            Action::Uniform(BulkAction::Pause, _) => "paused",
            Action::Uniform(BulkAction::Resume, _) => "resumed",
            Action::Uniform(BulkAction::Delete, _) => "deleted",
            Action::Uniform(..) => "run",
            Action::Update(..) => "updated",
        };
        let error = error_wording(done).error(failed);
        self.operation.add(
            0,
            Some(OperationError {
                id: id.id().to_owned(),
                code: error.code,
                detail: error.message,
            }),
        );
    }
}

/// The first pauses are short, because an election is.
fn pause_after(tries: u32) -> Duration {
    (Duration::from_millis(50) * tries).min(TRY_PAUSE_MAX)
}

/// What remains to be done for a task once its write has succeeded.
#[derive(Default)]
struct FollowUp {
    is_audited: bool,
    runs_to_wake: Vec<FireId>,
}
