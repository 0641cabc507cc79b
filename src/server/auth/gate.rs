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
use crate::auth::audit::Note;
use crate::auth::audit::PERSON;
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
    /// Chooses the policy for an operation. Operators' actions are always logged. Writes to tasks can be very frequent,
    /// so without the setting `audit_writes` only the rare and important ones are.
    fn of(operation: &Operation, audit: &Audit) -> Self {
        // Scopes are ordered by privilege, and `None` (no token is needed) is the lowest. Reads that need `admin` are
        // audited too: an export contains the headers of callbacks.
        let scope = operation.scope;
        let is_write = operation.method != "GET" && scope > Some(Scope::Read);
        let is_auditable = is_write || scope == Some(Scope::Admin);
        let may_override_outcome = OVERRIDING_OPERATIONS.contains(&operation.id);
        if !is_auditable && !may_override_outcome {
            return Self::Never;
        }

        // `has_writes` holds for the scopes `operate` and `admin`, and with `audit_writes` for every scope.
        let is_always_logged = is_auditable && audit.has_writes(scope);
        if is_always_logged {
            Self::Always
        } else if matches!(operation.id, "batch" | "bulk") {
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
/// A refusal is always passed to the audit log. For other requests, the operation's [`AuditPolicy`] decides. A
/// [`Trail`] collects the actions of one request, and logs each with the request's details.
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
            let request_details = Box::pin(describe_request(endpoint, context, &mut request)).await;
            let trail = Trail::new(audit.clone(), clock.clone(), request_details);
            Box::pin(trail.run_and_log(result_on_success, next(request))).await
        }
        AuditPolicy::EachRecurringTask => {
            // The handler writes these entries itself, to a trail that it finds in a task-local variable.
            let request_details = Box::pin(describe_request(endpoint, context, &mut request)).await;
            let trail = Trail::new(audit.clone(), clock.clone(), request_details);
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
            // cheap copy. The handler reports the task, because a create does not have the task's id in its path.
            let saved_request = SavedRequest::of(&request);
            // Pinning the handler here keeps `run_and_detect_write` from holding several copies of it.
            let (response, recurring_task) = recurring::run_and_detect_write(pin!(next(request))).await;
            let Some(task) = recurring_task else { return response };

            let mut request_details =
                Box::pin(describe_request(endpoint, context, &mut saved_request.into_request())).await;
            request_details.task = Some(task.id().to_owned());
            request_details.namespace = Namespace::parse(task.namespace()).ok();
            Box::pin(record_completed(&context.server, request_details, response)).await
        }
    }
}

/// Writes the audit entry of a request whose handler has already responded.
async fn record_completed(server: &Server, request_details: Note, response: Response) -> Response {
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
async fn describe_request(endpoint: &Endpoint, context: &Context, request: &mut Request) -> Note {
    let operation = &endpoint.operation;
    let takes_namespace = endpoint.signature.has_namespace();

    // Everyday work on a namespace's tasks needs at most the scope `write`. Changing its settings needs a higher one.
    let is_on_tasks = takes_namespace && operation.scope <= Some(Scope::Write);

    let mut task = None;
    let mut requested_namespace = None;
    if let Ok(Path(segment)) = request.extract_parts::<Path<String>>().await {
        if operation.path.starts_with("/v1/namespaces/{") {
            requested_namespace = Some(segment);
        } else if operation.path.starts_with("/v1/tasks/{") && TaskId::parse(&segment).is_ok() {
            task = Some(segment);
        }
    }
    if requested_namespace.is_none() && takes_namespace {
        requested_namespace = parameter(request, "namespace");
    }

    let anonymous = Identified(Err(Unidentified::NoToken));
    let identified = request.extensions().get().unwrap_or(&anonymous);
    let caller = identified.0.as_ref().ok();
    // Several people may use one token, so a sign-on proxy can name the user in a header.
    let person = request.headers().get(PERSON);
    // The log's space is divided among parties: groups of callers, such as all tokens of one namespace.
    let party = Party::of(identified, request.uri().query().unwrap_or_default());

    let token_namespace = caller.and_then(|caller| caller.namespace.as_ref());
    let namespace = match (requested_namespace, token_namespace) {
        (Some(name), _) => Namespace::parse(&name).ok(),
        (None, Some(namespace)) => Some(namespace.clone()),
        (None, None) if is_on_tasks => Some(Namespace::default()),
        (None, None) => None,
    };

    Note {
        who: caller.map(|caller| context.server.audit.who(&caller.name, person)),
        share: log_partition_name(&party, operation, is_on_tasks).into(),
        from: context.client,
        method: operation.method,
        path: loggable_path(endpoint, request.uri()),
        request: context.id,
        namespace,
        action: action(operation),
        task,
    }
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
