//! The first step of every route: checks the caller's access, and writes the audit log.

use std::pin::pin;

use axum::RequestExt;
use axum::extract::{Path, Request};
use axum::response::Response;
use http::{HeaderValue, Uri};
use url::form_urlencoded;

use crate::auth::access::party::Party;
use crate::auth::access::secrets::leads_to_secrets;
use crate::auth::access::{Caller, Identified, Unidentified, admit};
use crate::auth::audit::Audit;
use crate::auth::audit::Change;
use crate::auth::audit::PERSON;
use crate::auth::audit::RequestDetails;
use crate::auth::audit::recurring::{self, RecurringTrail};
use crate::auth::audit::trail::{self, Trail};
use crate::http::context::{Context, Server};
use crate::http::error::ApiError;
use crate::http::operation::Operation;
use crate::http::signature::Endpoint;
use xcron_core::access::Scope;
use xcron_types::id::{Namespace, TaskId};

/// The operations with which a person can override what xcron has recorded about a failed run or a period. An override
/// is always audited. The handlers signal one by adding a [`Change`] to the response.
const OVERRIDING_OPERATIONS: [&str; 6] = [
    "runTask",
    "resolvePeriod",
    "resolveExpired",
    "resolveFires",
    "purgeLedger",
    "importLedger",
];

/// Selects what an admitted request adds to the audit log.
#[derive(Clone, Copy)]
enum AuditPolicy {
    Never,
    Always,
    /// The request writes many tasks, and each recurring one among them gets an entry.
    OneEntryPerRecurringTask,
    /// The request gets an entry if it writes a recurring task, or is one of the [`OVERRIDING_OPERATIONS`] and does
    /// override something.
    IfOverrideOrRecurringTask,
    IfRecurringTask,
}

impl AuditPolicy {
    /// Chooses which requests to `operation` get an audit entry, mainly by the token scope that it needs.
    fn of(operation: &Operation, audit: &Audit) -> Self {
        let is_write = operation.method != "GET";
        let writes_many_tasks = matches!(operation.id, "batch" | "bulk");

        match operation.scope {
            // Even an admin's reads are logged, because an export contains the headers of callbacks.
            Some(Scope::Admin) => Self::Always,
            Some(Scope::Operate) if is_write => Self::Always,
            Some(Scope::Write) if is_write && audit.logs_all_task_writes() => Self::Always,

            // Other writes to tasks can be very frequent. They are logged only if they override the recorded outcome of
            // a run, or change a recurring task.
            _ if OVERRIDING_OPERATIONS.contains(&operation.id) => Self::IfOverrideOrRecurringTask,
            Some(Scope::Write) if is_write && writes_many_tasks => Self::OneEntryPerRecurringTask,
            Some(Scope::Write) if is_write => Self::IfRecurringTask,

            _ => Self::Never,
        }
    }
}

/// Runs `handler` if the caller may use the endpoint, and writes the request's audit entries.
///
/// The steps that write entries are boxed, so that this future stays small for the many requests without an entry.
pub(crate) async fn authorize_and_audit<Fut: Future<Output = Response>>(
    endpoint: &Endpoint,
    context: &Context,
    mut request: Request,
    handler: impl FnOnce(Request) -> Fut,
) -> Response {
    if let Err(error) = admit(endpoint, &mut request) {
        return Box::pin(refuse_and_log(endpoint, context, &mut request, error)).await;
    }

    if leads_to_secrets(&endpoint.operation)
        && let Ok(secrets) = Caller::of(request.extensions()).map(|caller| caller.secrets.clone())
        && let Err(error) = Box::pin(secrets.require()).await
    {
        return Box::pin(refuse_and_log(endpoint, context, &mut request, error)).await;
    }

    let policy = AuditPolicy::of(&endpoint.operation, &context.server.audit);
    match policy {
        AuditPolicy::Never => handler(request).await,
        AuditPolicy::Always => Box::pin(run_and_log_always(endpoint, context, request, handler)).await,
        AuditPolicy::OneEntryPerRecurringTask => {
            Box::pin(run_and_log_each_recurring_task(endpoint, context, request, handler)).await
        }
        AuditPolicy::IfOverrideOrRecurringTask => {
            Box::pin(run_and_log_if_override_or_recurring(
                endpoint, context, request, handler,
            ))
            .await
        }
        AuditPolicy::IfRecurringTask => {
            // This is the busiest path and rarely needs an entry, so it runs the handler without a box.
            let saved_request = SavedRequest::of(&request);
            let (response, recurring_task) = recurring::run_and_detect_write(pin!(handler(request))).await;
            let Some(task) = recurring_task else { return response };
            Box::pin(log_task_write(endpoint, context, saved_request, task, response)).await
        }
    }
}

/// Returns the response for a caller who may not use the endpoint, and passes the refusal to the audit log.
async fn refuse_and_log(endpoint: &Endpoint, context: &Context, request: &mut Request, error: ApiError) -> Response {
    let response = error.refusal(endpoint.operation.path, context.id);

    let request_details = describe_request(endpoint, context, request).await;
    let Server { audit, clock, .. } = &*context.server;
    let status = response.status().as_u16();
    audit.record_refused(&request_details, status, error.code.name(), clock.wall_ms());
    response
}

/// Runs `handler`, and writes an audit entry for each action that it notes, or a single entry if it notes none.
async fn run_and_log_always<Fut: Future<Output = Response>>(
    endpoint: &Endpoint,
    context: &Context,
    mut request: Request,
    handler: impl FnOnce(Request) -> Fut,
) -> Response {
    let default_result = result_if_no_action_noted(&endpoint.operation, &request);
    let trail = start_trail(endpoint, context, &mut request).await;
    Box::pin(trail.run_and_log(default_result, handler(request))).await
}

/// Runs a handler that writes many tasks. Only the handler knows which of them are recurring, so it gets access to the
/// request's audit trail, and writes the entries itself.
async fn run_and_log_each_recurring_task<Fut: Future<Output = Response>>(
    endpoint: &Endpoint,
    context: &Context,
    mut request: Request,
    handler: impl FnOnce(Request) -> Fut,
) -> Response {
    let trail = start_trail(endpoint, context, &mut request).await;
    Box::pin(RecurringTrail::run_handler(trail, handler(request))).await
}

/// Runs `handler`, and writes an audit entry if it has overridden a run's outcome or written a recurring task.
async fn run_and_log_if_override_or_recurring<Fut: Future<Output = Response>>(
    endpoint: &Endpoint,
    context: &Context,
    mut request: Request,
    handler: impl FnOnce(Request) -> Fut,
) -> Response {
    let request_details = describe_request(endpoint, context, &mut request).await;
    let (response, recurring_task) = Box::pin(recurring::run_and_detect_write(handler(request))).await;

    // A person can override a run's outcome, for example by marking a failure as resolved. The handler signals that by
    // attaching a `Change` to its response.
    let has_overridden = response.extensions().get::<Change>().is_some();
    if !has_overridden && recurring_task.is_none() {
        return response;
    }
    record_completed(&context.server, request_details, response).await
}

/// Writes the audit entry for a finished request that has written `task`. Returns the `response` unchanged.
async fn log_task_write(
    endpoint: &Endpoint,
    context: &Context,
    saved_request: SavedRequest,
    task: TaskId,
    response: Response,
) -> Response {
    // The handler has consumed the request, so rebuild it from the parts that were saved.
    let mut request = saved_request.into_request();
    let mut request_details = describe_request(endpoint, context, &mut request).await;

    // A request that creates a task may have no id in its URL, so take the id and namespace from the written task.
    request_details.task = Some(task.id().to_owned());
    request_details.namespace = Namespace::parse(task.namespace()).ok();
    record_completed(&context.server, request_details, response).await
}

/// Creates the [`Trail`] that collects the actions of `request` for the audit log.
async fn start_trail(endpoint: &Endpoint, context: &Context, request: &mut Request) -> Trail {
    let request_details = describe_request(endpoint, context, request).await;
    let server = &context.server;
    Trail::new(server.audit.clone(), server.clock.clone(), request_details)
}

/// Writes the audit entry of a request whose handler has already responded.
async fn record_completed(server: &Server, request_details: RequestDetails, response: Response) -> Response {
    let trail = Trail::new(server.audit.clone(), server.clock.clone(), request_details);
    trail.run_and_log(trail::DONE, async { response }).await
}

/// The result to log if the handler succeeds without noting any action.
fn result_if_no_action_noted(operation: &Operation, request: &Request) -> &'static str {
    if parameter(request, "dry_run").as_deref() == Some("true") {
        trail::DRY_RUN
    } else if operation.path.starts_with("/v1/tasks") || operation.path.starts_with("/v1/fires") {
        // These routes note each write, so no action means that nothing was written.
        trail::NOTHING_DONE
    } else {
        trail::DONE
    }
}

/// The parts of a request that its audit entry needs. They are cheap to keep, while most requests get no entry.
struct SavedRequest {
    uri: Uri,
    caller: Option<Identified>,
    person: Option<HeaderValue>,
}

impl SavedRequest {
    fn of(request: &Request) -> Self {
        Self {
            uri: request.uri().clone(),
            caller: request.extensions().get().cloned(),
            person: request.headers().get(PERSON).cloned(),
        }
    }

    fn into_request(self) -> Request {
        let mut request = Request::default();
        *request.uri_mut() = self.uri;
        if let Some(caller) = self.caller {
            request.extensions_mut().insert(caller);
        }
        if let Some(person) = self.person {
            request.headers_mut().insert(PERSON, person);
        }
        request
    }
}

/// The decoded value of a query parameter.
fn parameter(request: &Request, wanted: &str) -> Option<String> {
    let mut pairs = form_urlencoded::parse(request.uri().query()?.as_bytes());
    pairs.find(|(name, _)| name == wanted).map(|(_, value)| value.into())
}

/// Collects the fields that all audit entries of a request have in common, such as caller, path and namespace.
async fn describe_request(endpoint: &Endpoint, context: &Context, request: &mut Request) -> RequestDetails {
    let named_in_url = names_in_url(endpoint, request).await;

    let identity = identity_of(request);
    let caller = identity.caller();
    // Several people may use one token, so a sign-on proxy can name the user in a header.
    let person = request.headers().get(PERSON);

    RequestDetails {
        who: caller.map(|caller| context.server.audit.caller_label(&caller.name, person)),
        // Names the part of the log's space that these entries use. Groups of callers have separate parts, so that a
        // flood of entries from one group cannot evict another's.
        share: share_of_audit_log(endpoint, identity, request.uri()).into(),
        from: context.client,
        method: endpoint.operation.method,
        path: loggable_path(endpoint, request.uri()),
        request: context.id,
        namespace: affected_namespace(endpoint, named_in_url.namespace.as_deref(), caller),
        action: action(&endpoint.operation),
        task: named_in_url.task,
    }
}

/// Returns the result of authenticating the request. A request without such a result counts as one without a token.
fn identity_of(request: &Request) -> &Identified {
    static WITHOUT_TOKEN: Identified = Identified(Err(Unidentified::NoToken));
    request.extensions().get().unwrap_or(&WITHOUT_TOKEN)
}

/// Returns the namespace that a request acts on: the one in its URL, or else the one that its token is limited to.
/// Without either, work on tasks is in the default namespace.
fn affected_namespace(endpoint: &Endpoint, named_in_url: Option<&str>, caller: Option<&Caller>) -> Option<Namespace> {
    let token_namespace = caller.and_then(|caller| caller.namespace.as_ref());
    match (named_in_url, token_namespace) {
        (Some(name), _) => Namespace::parse(name).ok(),
        (None, Some(namespace)) => Some(namespace.clone()),
        (None, None) if is_work_on_tasks(endpoint) => Some(Namespace::default()),
        (None, None) => None,
    }
}

/// Whether the endpoint is for everyday work on a namespace's tasks. Changing its settings needs a higher scope.
fn is_work_on_tasks(endpoint: &Endpoint) -> bool {
    let needs_higher_scope = matches!(endpoint.operation.scope, Some(Scope::Operate | Scope::Admin));
    endpoint.signature.has_namespace() && !needs_higher_scope
}

/// The task and the namespace that a request's URL names.
struct NamesInUrl {
    task: Option<String>,
    namespace: Option<String>,
}

/// Reads the task id from a request's path, and the namespace from its path or query string. Ignores an invalid id.
async fn names_in_url(endpoint: &Endpoint, request: &mut Request) -> NamesInUrl {
    let route = endpoint.operation.path;

    let mut task = None;
    let mut namespace = None;
    if let Ok(Path(segment)) = request.extract_parts::<Path<String>>().await {
        if route.starts_with("/v1/namespaces/{") {
            namespace = Some(segment);
        } else if route.starts_with("/v1/tasks/{") && TaskId::parse(&segment).is_ok() {
            task = Some(segment);
        }
    }

    // The query parameter counts only if this endpoint declares it.
    if namespace.is_none() && endpoint.signature.has_namespace() {
        namespace = parameter(request, "namespace");
    }
    NamesInUrl { task, namespace }
}

/// Names the share of the audit log's space that a request's entries use, such as "namespace shop, tasks".
///
/// When the log is full, its largest share loses entries first. Each group of callers has its own share. Its frequent
/// requests have separate ones, so that a flood of them cannot evict an entry such as a token's creation.
fn share_of_audit_log(endpoint: &Endpoint, identity: &Identified, uri: &Uri) -> String {
    let caller_group = Party::of(identity, uri.query().unwrap_or_default());
    if is_work_on_tasks(endpoint) {
        format!("{caller_group}, tasks")
    } else if endpoint.operation.id == "backupLog" {
        format!("{caller_group}, backups")
    } else {
        caller_group.to_string()
    }
}

/// Returns the path with only the known query parameters, because an unknown one may be a secret sent by mistake.
fn loggable_path(endpoint: &Endpoint, uri: &Uri) -> String {
    let mut known_pairs = Vec::new();
    for pair in uri.query().unwrap_or_default().split('&') {
        // Decode the pair to compare its name, but log it as it was sent.
        let mut decoded = form_urlencoded::parse(pair.as_bytes());
        if decoded.any(|(name, _)| endpoint.signature.has_query(&name)) {
            known_pairs.push(pair);
        }
    }

    if known_pairs.is_empty() {
        uri.path().to_owned()
    } else {
        format!("{}?{}", uri.path(), known_pairs.join("&"))
    }
}

/// Returns an operation's action name for the audit log. Equivalent routes of the original API and of `/v1` get the
/// same name.
fn action(operation: &Operation) -> &'static str {
    match operation.id {
        "postTask" => "create",
        "dropTask" => "delete",
        id => id.strip_suffix("Task").unwrap_or(id),
    }
}
