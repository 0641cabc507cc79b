//! The first step of every route: checks the caller's access, and writes the audit log.

use std::pin::pin;

use axum::RequestExt;
use axum::extract::{Path, Request};
use axum::response::Response;
use http::{HeaderValue, Uri};
use url::form_urlencoded;

use crate::auth::access::party::Party;
use crate::auth::access::{Identified, Unidentified, admit};
use crate::auth::audit::Audit;
use crate::auth::audit::Change;
use crate::auth::audit::PERSON;
use crate::auth::audit::RequestDetails;
use crate::auth::audit::recurring::{self, RecurringTrail};
use crate::auth::audit::trail::{self, Trail};
use crate::http::context::{Context, Server};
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
    EachRecurringTask,
    /// The request gets an entry if it writes a recurring task, or is one of the [`OVERRIDING_OPERATIONS`] and does
    /// override something.
    IfOverrideOrRecurringTask,
    IfRecurringTask,
}

impl AuditPolicy {
    /// Chooses which requests to `operation` get an audit entry.
    ///
    /// Operators' actions always get one. Writes to tasks can be very frequent, so by default they get one only if they
    /// change a recurring task or override a run's outcome. The setting `audit_writes` logs them all.
    fn of(operation: &Operation, audit: &Audit) -> Self {
        let scope = operation.scope;
        let needs_more_than_read_access = scope > Some(Scope::Read);
        let is_write = operation.method != "GET" && needs_more_than_read_access;
        // Reads that need `admin` are audited too, because an export contains the headers of callbacks.
        let is_auditable = is_write || scope == Some(Scope::Admin);
        let may_override_outcome = OVERRIDING_OPERATIONS.contains(&operation.id);
        if !is_auditable && !may_override_outcome {
            return Self::Never;
        }

        let is_always_logged = is_auditable && audit.logs_all_writes_for(scope);
        let writes_many_tasks = matches!(operation.id, "batch" | "bulk");
        if is_always_logged {
            Self::Always
        } else if writes_many_tasks {
            Self::EachRecurringTask
        } else if may_override_outcome {
            Self::IfOverrideOrRecurringTask
        } else {
            Self::IfRecurringTask
        }
    }
}

/// Runs the handler `next` if the caller may use the endpoint, and writes the request's audit entries.
///
/// A refusal is always passed to the audit log. For other requests, the operation's [`AuditPolicy`] decides.
pub(crate) async fn pass<Fut: Future<Output = Response>>(
    endpoint: &Endpoint,
    context: &Context,
    mut request: Request,
    next: impl FnOnce(Request) -> Fut,
) -> Response {
    let Server { audit, clock, .. } = &*context.server;
    let operation = &endpoint.operation;

    if let Err(error) = admit(endpoint, &mut request) {
        let response = error.refusal(operation.path, context.id);
        let request_details = Box::pin(describe_request(endpoint, context, &mut request)).await;
        audit.record_refused(
            &request_details,
            response.status().as_u16(),
            error.code.name(),
            clock.wall_ms(),
        );
        return response;
    }

    // The futures below are boxed, so that this function's own future stays small for requests without an entry.
    let policy = AuditPolicy::of(operation, audit);
    match policy {
        AuditPolicy::Never => next(request).await,
        AuditPolicy::Always => {
            let result_on_success = result_if_no_action_noted(operation, &request);
            let trail = Box::pin(start_trail(endpoint, context, &mut request)).await;
            Box::pin(trail.run_and_log(result_on_success, next(request))).await
        }
        AuditPolicy::EachRecurringTask => {
            // Only the handler knows which of the tasks are recurring, so it writes the entries itself.
            let trail = Box::pin(start_trail(endpoint, context, &mut request)).await;
            Box::pin(RecurringTrail::run_handler(trail, next(request))).await
        }
        AuditPolicy::IfOverrideOrRecurringTask => {
            let request_details = Box::pin(describe_request(endpoint, context, &mut request)).await;
            let (response, recurring_task) = Box::pin(recurring::run_and_detect_write(next(request))).await;

            // A handler that overrides a run's outcome, as by resolving a failure, attaches a `Change` to its response.
            let has_overridden = response.extensions().get::<Change>().is_some();
            if !has_overridden && recurring_task.is_none() {
                return response;
            }
            Box::pin(record_completed(&context.server, request_details, response)).await
        }
        AuditPolicy::IfRecurringTask => {
            // This is the busiest path and rarely needs an entry, so the request is described only afterwards, from a
            // cheap copy.
            let saved_request = SavedRequest::of(&request);
            // Pinning the handler here keeps `run_and_detect_write` from holding several copies of it.
            let (response, recurring_task) = recurring::run_and_detect_write(pin!(next(request))).await;
            let Some(task) = recurring_task else { return response };

            let mut request_details =
                Box::pin(describe_request(endpoint, context, &mut saved_request.into_request())).await;
            // A create has no task id in its path, so use the task that the handler has written.
            request_details.task = Some(task.id().to_owned());
            request_details.namespace = Namespace::parse(task.namespace()).ok();
            Box::pin(record_completed(&context.server, request_details, response)).await
        }
    }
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

/// Collects the fields that all audit entries of a request share, such as caller, path and namespace.
async fn describe_request(endpoint: &Endpoint, context: &Context, request: &mut Request) -> RequestDetails {
    let operation = &endpoint.operation;
    // Everyday work on a namespace's tasks needs at most the scope `write`. Changing its settings needs a higher one.
    let is_on_tasks = endpoint.signature.has_namespace() && operation.scope <= Some(Scope::Write);
    let named_in_url = names_in_url(endpoint, request).await;

    let anonymous = Identified(Err(Unidentified::NoToken));
    let identified = request.extensions().get().unwrap_or(&anonymous);
    let Identified(token_check) = identified;
    let caller = token_check.as_ref().ok();
    // Several people may use one token, so a sign-on proxy can name the user in a header.
    let person = request.headers().get(PERSON);
    // The log's space is divided among parties: groups of callers, such as all tokens of one namespace.
    let party = Party::of(identified, request.uri().query().unwrap_or_default());

    let token_namespace = caller.and_then(|caller| caller.namespace.as_ref());
    let namespace = match (named_in_url.namespace, token_namespace) {
        (Some(name), _) => Namespace::parse(&name).ok(),
        (None, Some(namespace)) => Some(namespace.clone()),
        (None, None) if is_on_tasks => Some(Namespace::default()),
        (None, None) => None,
    };

    RequestDetails {
        who: caller.map(|caller| context.server.audit.who(&caller.name, person)),
        share: log_partition_name(&party, operation, is_on_tasks).into(),
        from: context.client,
        method: operation.method,
        path: loggable_path(endpoint, request.uri()),
        request: context.id,
        namespace,
        action: action(operation),
        task: named_in_url.task,
    }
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

    if namespace.is_none() && endpoint.signature.has_namespace() {
        namespace = parameter(request, "namespace");
    }
    NamesInUrl { task, namespace }
}

/// Names the share (per-caller partition) of the audit log that an entry belongs to.
///
/// When the log is full, its largest share loses entries first. Frequent requests get separate shares, so that a flood
/// of them cannot evict an entry such as a token's creation.
fn log_partition_name(party: &Party, operation: &Operation, is_on_tasks: bool) -> String {
    if is_on_tasks {
        format!("{party}, tasks")
    } else if operation.id == "backupLog" {
        format!("{party}, backups")
    } else {
        party.to_string()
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
