//! The first step of every route: checks the caller's access, and writes the audit log.

use axum::RequestExt;
use axum::extract::{Path, Request};
use axum::response::Response;
use http::{HeaderValue, Uri};
use url::form_urlencoded;

use crate::auth::access::party::Party;
use crate::auth::access::{Identified, Unidentified, admit};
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

/// Runs `next` if the caller may use the endpoint.
pub(crate) async fn pass<Fut: Future<Output = Response>>(
    endpoint: &Endpoint,
    context: &Context,
    mut request: Request,
    next: impl FnOnce(Request) -> Fut,
) -> Response {
    let (Server { audit, clock, .. }, operation) = (&*context.server, &endpoint.operation);
    if let Err(error) = admit(endpoint, &mut request) {
        let response = error.refusal(operation.path, context.id);
        let note = Box::pin(note(endpoint, context, &mut request)).await;
        audit.record_refused(&note, response.status().as_u16(), error.code.name(), clock.wall_ms());
        return response;
    }
    // Reads that need `admin` are audited too: an export contains the headers of callbacks.
    let scope = operation.scope;
    let is_audited = (operation.method != "GET" && scope > Some(Scope::Read)) || scope == Some(Scope::Admin);
    let has_entry = is_audited && audit.has_writes(scope);
    // These operations let a person override what xcron has recorded about a failed run or a period (the day, week or
    // month that a run processes). Such an override is always audited, and the handlers signal one by adding a `Change`
    // to the response.
    let may_override = [
        "runTask",
        "resolvePeriod",
        "resolveExpired",
        "resolveFires",
        "purgeLedger",
        "importLedger",
    ]
    .contains(&operation.id);
    if !is_audited && !may_override {
        return next(request).await;
    }
    if !has_entry && matches!(operation.id, "batch" | "bulk") {
        let note = Box::pin(note(endpoint, context, &mut request)).await;
        let trail = Trail::new(audit.clone(), clock.clone(), note);
        return Box::pin(RecurringTrail::provide(trail, next(request))).await;
    }
    if !has_entry && !may_override {
        let origin = Origin::of(&request);
        let (response, recurring) = recurring::watch(next(request)).await;
        let Some(task) = recurring else { return response };

        let mut note = Box::pin(note(endpoint, context, &mut origin.into_request())).await;
        note.task = Some(task.id().to_owned());
        note.namespace = Namespace::parse(task.namespace()).ok();
        return Box::pin(Trail::new(audit.clone(), clock.clone(), note).follow(trail::DONE, async { response })).await;
    }
    let success = if parameter(&request, "dry_run").is_some_and(|is| is == "true") {
        trail::DRY_RUN
    } else if operation.path.starts_with("/v1/tasks") || operation.path.starts_with("/v1/fires") {
        // The task and run routes add an audit entry for each write. So this fallback result is logged only if the
        // request wrote nothing.
        trail::NOTHING_DONE
    } else {
        trail::DONE
    };
    // Box the futures that only audited requests need. This keeps the future of this function, which is copied several
    // times, small for all other requests.
    let note = Box::pin(note(endpoint, context, &mut request)).await;
    if !has_entry {
        let (response, recurring) = Box::pin(recurring::watch(next(request))).await;
        if response.extensions().get::<Change>().is_none() && recurring.is_none() {
            return response;
        }
        return Box::pin(Trail::new(audit.clone(), clock.clone(), note).follow(trail::DONE, async { response })).await;
    }
    let trail = Trail::new(audit.clone(), clock.clone(), note);
    Box::pin(trail.follow(success, next(request))).await
}

/// The parts of a request that its audit entry needs. They are cheap to keep, while most requests get no entry.
struct Origin {
    uri: Uri,
    caller: Option<Identified>,
    person: Option<HeaderValue>,
}

impl Origin {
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
async fn note(endpoint: &Endpoint, context: &Context, request: &mut Request) -> Note {
    let Endpoint { operation, signature } = endpoint;
    let in_path = request.extract_parts::<Path<String>>().await.ok();
    let in_path = |start: &str| {
        Some(
            in_path
                .as_ref()
                .filter(|_| operation.path.starts_with(start))?
                .0
                .clone(),
        )
    };
    let unknown = Identified(Err(Unidentified::NoToken));
    let identified = request.extensions().get().unwrap_or(&unknown);
    let caller = identified.0.as_ref().ok();
    let (path, query) = (request.uri().path(), request.uri().query().unwrap_or_default());
    let party = Party::of(identified, query);
    // Log only known query parameters, because an unknown one may be a secret that was sent by mistake.
    let is_known = |pair: &&str| form_urlencoded::parse(pair.as_bytes()).any(|(name, _)| signature.has_query(&name));
    let query: Vec<&str> = query.split('&').filter(is_known).collect();
    let named = in_path("/v1/namespaces/{");
    let named = named.or_else(|| parameter(request, "namespace").filter(|_| signature.has_namespace()));
    let is_on_tasks = signature.has_namespace() && operation.scope <= Some(Scope::Write);
    let namespace = match named {
        Some(name) => Namespace::parse(&name).ok(),
        None => (caller.and_then(|caller| caller.namespace.clone())).or_else(|| is_on_tasks.then(Namespace::default)),
    };
    Note {
        who: caller.map(|caller| {
            context
                .server
                .audit
                .who(&caller.name, request.headers().get(crate::auth::audit::PERSON))
        }),
        // When the audit log is full, its largest share (per-caller partition) loses entries first. A caller's task
        // writes get a separate share, so that a flood of them cannot evict an entry such as a token's creation.
        share: format!(
            "{party}{}",
            if is_on_tasks {
                ", tasks"
            } else if operation.id == "backupLog" {
                ", backups"
            } else {
                ""
            }
        )
        .into(),
        from: context.client,
        method: operation.method,
        path: if query.is_empty() {
            path.to_owned()
        } else {
            format!("{path}?{}", query.join("&"))
        },
        request: context.id,
        namespace,
        action: action(operation),
        task: in_path("/v1/tasks/{").filter(|id| TaskId::parse(id).is_ok()),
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
